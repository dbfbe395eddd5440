//! Sends traces to the collector as OTLP over HTTP, in one POST for the requests of about one second.
//!
//! A message that still fails after its retries is dropped and counted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use metrics::{counter, describe_counter};
use tokio::sync::mpsc;

use super::http::Endpoint;
use super::spans::{self, Span, Value};
use super::{Answered, otlp};
use crate::config::limits::TRACES_PER_MESSAGE_MAX;
use crate::config::traces::{ExportSettings, TraceSettings};

/// How long a request waits for others to be sent with it.
const GATHER: Duration = Duration::from_secs(1);
/// Minimum time between two warnings about failed sends.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Sends queued requests until the queue is closed.
pub(super) async fn send(
    settings: TraceSettings,
    export: ExportSettings,
    node_id: u64,
    mut queued: mpsc::Receiver<(Answered, SystemTime)>,
) {
    let (sent, dropped) =
        (counter!("katomic_traces_sent_total"), counter!("katomic_traces_dropped_total", "reason" => "not_taken"));
    let mut resource = BTreeMap::from([
        ("service.name", settings.service.clone()),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("service.instance.id", node_id.to_string()),
    ]);
    resource.extend(export.resource.iter().map(|(name, value)| (name.as_str(), value.clone())));
    let resource: Vec<_> = resource.into_iter().map(|(name, value)| (name, Value::Text(value))).collect();
    let endpoint = Endpoint::new(&settings, export.headers);
    let (mut warned, mut lost) = (None::<Instant>, 0u64);
    while let Some(first) = queued.recv().await {
        let mut requests = vec![first];
        let gather = async {
            while requests.len() < TRACES_PER_MESSAGE_MAX
                && let Some(next) = queued.recv().await
            {
                requests.push(next);
            }
        };
        // A timeout is the normal way for gathering to end.
        let _ = tokio::time::timeout(GATHER, gather).await;
        let count = requests.len() as u64;
        let spans: Vec<Span> = requests.iter().flat_map(|(request, at)| spans::of(request, *at)).collect();
        let body = otlp::encode(&resource, &spans);
        match endpoint.send(body.into()).await {
            Ok(()) => {
                sent.increment(count);
                if warned.take().is_some() {
                    let dropped = std::mem::take(&mut lost);
                    tracing::info!(collector = %settings.collector, dropped, "traces are sent again");
                }
            }
            Err(error) => {
                dropped.increment(count);
                lost += count;
                if warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
                    warned = Some(Instant::now());
                    let dropped = std::mem::take(&mut lost);
                    tracing::warn!(collector = %settings.collector, %error, dropped, "traces cannot be sent");
                }
            }
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_traces_sent_total", "Request traces that the OpenTelemetry collector accepted");
    describe_counter!("katomic_traces_dropped_total", "Request traces not delivered to the collector, by reason");
}
