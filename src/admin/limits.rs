//! Bounds what one admin request can cost, and explains the routes that do not exist.

use axum::Json;
use axum::extract::Request;
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::cluster::refused;

pub(super) const BODY_BYTES_MAX: usize = 1 << 20;
/// A group's id may have 32 KiB, but only the status page asks for one.
const TARGET_BYTES_MAX: usize = 8 << 10;
/// Requests that compute or wait to.
const COMPUTING_MAX: usize = 16;

/// The starts of Redpanda's paths for what Katomic lacks, and why it does.
const MISSING: [(&str, &str); 5] = [
    (
        "/v1/cluster/partition /v1/cluster/cancel_ /v1/partitions/",
        "every node stores every partition, so none is moved or balanced",
    ),
    (
        "/v1/cloud_storage/ /v1/topics/",
        "`katomic cluster status` shows the object store, and `katomic restore` reads it",
    ),
    ("/v1/features", "Katomic needs no licence, and `katomic cluster status` shows its feature level"),
    ("/v1/security/", "there are no roles; ACLs name users"),
    ("/v1/brokers/", "a node is removed at once, and `katomic cluster add` adds it again"),
];

/// Refuses a request whose head shows that it is too large.
pub(super) async fn refuse_large(request: Request, next: Next) -> Response {
    let length = request.headers().get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    if length > Some(BODY_BYTES_MAX) {
        // A client that is still sending would see a reset instead of the reason.
        let mut rest = request.into_body().into_data_stream();
        let drain = async move { while let Some(Ok(_)) = futures_util::StreamExt::next(&mut rest).await {} };
        tokio::spawn(tokio::time::timeout(std::time::Duration::from_secs(1), drain));
        refused(StatusCode::PAYLOAD_TOO_LARGE, "a request's body may have 1 MiB").into_response()
    } else if target.len() > TARGET_BYTES_MAX && !target.starts_with("/v1/overview") {
        refused(StatusCode::URI_TOO_LONG, "a request's path and query may have 8 KiB").into_response()
    } else {
        next.run(request).await
    }
}

/// Runs work that grows with a request on another thread, one at a time.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, (StatusCode, Json<Value>)> {
    static PLACES: Semaphore = Semaphore::const_new(COMPUTING_MAX);
    static TURN: Semaphore = Semaphore::const_new(1);
    let busy = || refused(StatusCode::SERVICE_UNAVAILABLE, "too many admin requests are waiting; try again");
    let permits = (PLACES.try_acquire().map_err(|_| busy())?, TURN.acquire().await);
    let run = move || {
        let _held = permits;
        work()
    };
    tokio::task::spawn_blocking(run)
        .await
        .map_err(|panic| refused(StatusCode::INTERNAL_SERVER_ERROR, &panic.to_string()))
}

pub(super) async fn no_such_route(uri: Uri) -> (StatusCode, Json<Value>) {
    refused(StatusCode::NOT_FOUND, &why_missing(uri.path()))
}

fn why_missing(path: &str) -> String {
    let trimmed = path.trim_end_matches('/');
    let is_offsets = path.starts_with("/v1/groups/") && trimmed.ends_with("/offsets");
    if trimmed == "/v1/atomic" || path.starts_with("/v1/queues/") || is_offsets {
        return "this is the admin port; send this request to the port of --http-proxy-addr, usually 8082".to_owned();
    }
    let known = MISSING.iter().find(|(starts, _)| starts.split(' ').any(|start| path.starts_with(start)));
    let why = known.map_or("docs/reference/cli.md lists the routes", |(_, why)| why);
    format!("not supported by Katomic: {why}")
}

#[cfg(test)]
mod tests {
    use super::why_missing;

    #[test]
    fn a_missing_route_names_the_right_port_or_the_list_of_routes() {
        for path in ["/v1/atomic", "/v1/atomic/", "/v1/groups/shipping/offsets", "/v1/queues/mailers"] {
            assert!(why_missing(path).contains("--http-proxy-addr"), "{path}");
        }
        for path in ["/v1/atomics", "/v1/groups/shipping"] {
            assert!(why_missing(path).contains("docs/reference/cli.md"), "{path}");
        }
    }
}
