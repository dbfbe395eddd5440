//! Unfit nodes and overload, as health, the status and the page show them.

use serde_json::{Value, json};

use crate::log::fitness::Cause;
use crate::log::peers::store_report::StoreReport;

/// Returns a cause with its description, or null. A client need not know the causes of later builds.
pub(super) fn cause(cause: Option<Cause>) -> Value {
    cause.map_or(Value::Null, |cause| json!({ "cause": cause.label(), "message": cause.describe() }))
}

/// Returns why a node is unfit, or null.
pub(super) fn of_node(report: &StoreReport, node_id: u64) -> Value {
    cause(report.unfit.iter().find(|node| node.node_id == node_id).map(|node| node.cause))
}

/// Returns the unfit nodes with their causes.
pub(super) fn unfit_nodes(report: &StoreReport) -> Value {
    let with_id = |node_id| {
        let mut node = of_node(report, node_id);
        node["node_id"] = json!(node_id);
        node
    };
    report.unfit.iter().map(|node| with_id(node.node_id)).collect()
}

/// Returns the reasons for the health overview.
pub(super) fn reasons(report: &StoreReport) -> impl Iterator<Item = &'static str> {
    let unfit = (!report.unfit.is_empty()).then_some("nodes_unfit");
    unfit.into_iter().chain(report.overloaded.map(|_| "cluster_overloaded"))
}
