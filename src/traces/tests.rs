//! Tests that turn synthetic request traces into spans, and decode the OTLP bytes with OpenTelemetry's own types.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as AnyValue;
use prost::Message;

use super::spans::{self, Value};
use super::*;

fn answered(moments: &[(Moment, u64)], took_ms: u64) -> Answered {
    let received = Instant::now();
    let trail = RequestTrace { received, sampled: true, moments: Default::default(), about: Mutex::default() };
    for (moment, ms) in moments {
        trail.reached(*moment, received + Duration::from_millis(*ms));
    }
    Answered {
        trail: Arc::new(trail),
        api: "EndTxn",
        correlation_id: -3,
        client_id: "c".into(),
        peer: ([127, 0, 0, 1], 9).into(),
        took: Duration::from_millis(took_ms),
        error: None,
    }
}

/// (name, name of the parent, from, to) in milliseconds since the request was received.
fn shown(request: &Answered) -> Vec<(&'static str, &'static str, u64, u64)> {
    let spans = spans::of(request, SystemTime::now());
    let ms = |at: u64| (at - spans[0].began) / 1_000_000;
    let parent = |span: &spans::Span| spans.iter().find(|other| Some(other.id) == span.parent).map_or("", |of| of.name);
    spans.iter().map(|span| (span.name, parent(span), ms(span.began), ms(span.ended))).collect()
}

#[test]
fn a_request_span_has_consecutive_child_spans_for_its_phases() {
    use Moment::{Admitted, Appended, Applied, Committed, Durable, Proposed};
    let moments = [(Admitted, 2), (Proposed, 3), (Appended, 4), (Durable, 7), (Committed, 8), (Applied, 9)];
    let expected = [
        ("EndTxn", "", 0, 10),
        ("admission", "EndTxn", 0, 2),
        ("decide", "EndTxn", 2, 3),
        ("commit", "EndTxn", 3, 8),
        ("append", "commit", 4, 7),
        ("apply", "EndTxn", 8, 9),
        ("answer", "EndTxn", 9, 10),
    ];
    assert_eq!(shown(&answered(&moments, 10)), expected);
    assert_eq!(shown(&answered(&[], 10)), [("EndTxn", "", 0, 10)]);
}

#[test]
fn the_trace_of_an_abandoned_request_ends_in_the_phase_where_it_hung() {
    let request = answered(&[(Moment::Proposed, 1), (Moment::Appended, 2)], 50);
    let expected = [("EndTxn", "", 0, 50), ("decide", "EndTxn", 0, 1), ("commit", "EndTxn", 1, 50)];
    assert_eq!(shown(&request), expected);
    // What comes later does not reach beyond the answer.
    request.trail.reached(Moment::Committed, request.trail.received + Duration::from_secs(9));
    request.trail.reached(Moment::Applied, request.trail.received + Duration::from_secs(9));
    assert!(shown(&request).iter().all(|span| span.2 <= span.3 && span.3 <= 50), "{:?}", shown(&request));
}

#[test]
fn a_trace_over_several_entries_spans_the_first_proposal_to_the_last_apply() {
    let moments = [(Moment::Proposed, 5), (Moment::Proposed, 6), (Moment::Applied, 9), (Moment::Applied, 8)];
    let request = answered(&moments, 10);
    let ms = |moment| request.trail.at(moment).map(|nanos| nanos / 1_000_000);
    assert_eq!((ms(Moment::Proposed), ms(Moment::Applied), ms(Moment::Durable)), (Some(5), Some(9), None));
}

#[test]
fn exported_spans_decode_as_opentelemetry_protobuf() {
    let mut request = answered(&[(Moment::Proposed, 1)], 300);
    request.error = Some("NotCoordinator".to_owned());
    let cause = Cause::parse(b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    assert!(cause.is_some());
    request.trail.note(|about| (about.cause, about.error) = (cause, 16));
    let spans = spans::of(&request, SystemTime::now());
    let bytes = otlp::encode(&[("service.name", Value::Text("s".repeat(200)))], &spans);
    let read = ExportTraceServiceRequest::decode(&*bytes).expect("it is such a message");
    let [of_resource] = &read.resource_spans[..] else { panic!("{read:?}") };
    let service = &of_resource.resource.as_ref().expect("a resource").attributes[0];
    assert_eq!(service.value.clone().expect("a value").value, Some(AnyValue::StringValue("s".repeat(200))));
    let [of_scope] = &of_resource.scope_spans[..] else { panic!("{read:?}") };
    let root = &of_scope.spans[0];
    assert_eq!(of_scope.spans.len(), spans.len());
    assert_eq!((root.start_time_unix_nano, root.end_time_unix_nano), (spans[0].began, spans[0].ended));
    assert_eq!((root.kind, root.status.as_ref().map(|status| status.code)), (2, Some(2)), "a server's, and an error");
    assert_eq!((root.links[0].trace_id[0], root.links[0].span_id[7]), (0x0a, 0x31));
    let number = root.attributes.iter().find(|pair| pair.key == "kafka.correlation_id").expect("it has one");
    assert_eq!(number.value.clone().expect("a value").value, Some(AnyValue::IntValue(-3)));
    assert_eq!((of_scope.spans[1].kind, &of_scope.spans[1].parent_span_id), (1, &root.span_id));
}

#[test]
fn an_invalid_traceparent_is_ignored() {
    for wrong in [
        "",
        "00-0af7651916cd43dd8448eb211c80319c",
        "00-00000000000000000000000000000000-b7ad6b7169203331-01",
        "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
        "00-0af7651916cd43dd8448eb211c80319c-+7ad6b7169203331-01",
        "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    ] {
        assert_eq!(Cause::parse(wrong.as_bytes()), None, "{wrong}");
    }
}

#[tokio::test]
async fn requests_are_sampled_at_the_configured_ratio() {
    let collector = crate::config::address::Address { host: "127.0.0.1".into(), port: 1 };
    let (path, service) = ("/".to_owned(), String::new());
    let tracer = Tracer::start(TraceSettings { collector, path, service, share: 0.25 }, Default::default(), 1);
    let chosen = (0..40_000).filter(|_| tracer.follow(Instant::now()).is_sampled()).count();
    // Eleven standard deviations to either side.
    assert!((9_000..11_000).contains(&chosen), "{chosen} of 40,000");
}
