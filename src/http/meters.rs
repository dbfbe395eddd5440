//! The metrics of each HTTP service under Redpanda's names, which its alert rules query.

use std::time::Duration;

use hyper::StatusCode;
use metrics::{Counter, Histogram, Unit, counter, describe_counter, describe_histogram, histogram};

use crate::config::security::http::{REGISTRY, Service};

/// The handles of one service. Its series exist from the start, so that `increase` sees the first error.
pub(super) struct Meters {
    latency: Histogram,
    /// By the first digit of the status, from 3 on.
    errors: [Counter; 3],
}

impl Meters {
    pub fn of(service: Service) -> Self {
        let prefix = if service == REGISTRY { "redpanda_schema_registry" } else { "redpanda_rest_proxy" };
        let errors =
            |class: &'static str| counter!(format!("{prefix}_request_errors_total"), "redpanda_status" => class);
        Self {
            latency: histogram!(format!("{prefix}_request_latency_seconds")),
            errors: ["3xx", "4xx", "5xx"].map(errors),
        }
    }

    pub fn record(&self, status: StatusCode, took: Duration) {
        self.latency.record(took);
        if let Some(errors) = usize::from(status.as_u16() / 100).checked_sub(3).and_then(|at| self.errors.get(at)) {
            errors.increment(1);
        }
    }
}

pub(super) fn describe_metrics() {
    describe_counter!("redpanda_rest_proxy_request_errors_total", "Errors at the HTTP proxy's port, by status class");
    describe_counter!(
        "redpanda_schema_registry_request_errors_total",
        "Errors of the schema registry, by status class"
    );
    describe_histogram!(
        "redpanda_rest_proxy_request_latency_seconds",
        Unit::Seconds,
        "Time to answer a request at the HTTP proxy's port, with a fetch's wait for records"
    );
    describe_histogram!(
        "redpanda_schema_registry_request_latency_seconds",
        Unit::Seconds,
        "Time to answer a request to the schema registry"
    );
}
