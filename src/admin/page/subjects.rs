//! The subjects of the schema registry, on a node that serves it. Schemas are records, so their text is not shown.

use std::sync::Arc;

use axum::extract::Query;
use axum::http::StatusCode;
use axum::{Extension, Json};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::names::Search;
use super::{Named, Params, Reply, list, params};
use crate::admin::cluster::refused;
use crate::registry::{Name, View};

/// This node's view of the registry, if it has one.
pub(crate) type Schemas = watch::Receiver<Option<Arc<View>>>;

/// Returns the subjects whose names match, in their order.
pub(super) fn search(view: &View, search: &Search) -> Value {
    let found: Vec<_> = view.subjects().iter().filter(|(name, live)| **live > 0 && search.matches(name)).collect();
    list(found, 0, |(name, live)| {
        let latest = view.live(name).next_back();
        json!({
            "subject": name, "versions": live, "compatibility": view.config(&Some(name.clone())).level,
            "format": latest.map(|it| it.content.format.name()), "latest_id": latest.map(|it| it.id),
        })
    })
}

/// `GET /v1/overview/subject`
pub(super) async fn subject(Extension(schemas): Extension<Schemas>, query: Params<Named>) -> Result<Reply, Reply> {
    let Query(Named { name, skip }) = params(query)?;
    let (name, view) = (Name::from(name), schemas.borrow().clone());
    let view = view.filter(|view| view.subjects().contains_key(&name));
    let view = view.ok_or_else(|| refused(StatusCode::NOT_FOUND, "this node serves no such subject"))?;
    let versions = list(view.versions(&name).rev().collect::<Vec<_>>(), skip, |it| {
        json!({
            "version": it.number, "id": it.id, "format": it.content.format.name(), "bytes": it.content.text.len(),
            "references": it.content.references.len(), "is_deleted": it.is_deleted,
        })
    });
    let scope = Some(name);
    let (level, mode) = (view.config(&scope).level, view.mode(&scope));
    Ok((StatusCode::OK, Json(json!({ "subject": scope, "compatibility": level, "mode": mode, "versions": versions }))))
}
