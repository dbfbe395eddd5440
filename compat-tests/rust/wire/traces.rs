//! Request traces as a collector receives them: OTLP over HTTP, decoded with OpenTelemetry's own types.
//!
//! Tracing is configured through the node's environment, so these tests return early if `BOOTSTRAP` is set.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, RecordBatchDecoder};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;

use super::client::{NO_PID, batch, encode};
use super::harness::{Broker, Node, found, port, until};
use super::producing::produce;
use super::transactions::{Producer, transactional_id};

/// Takes whatever is sent until the test ends.
struct Collector {
    addr: String,
    taken: Arc<Mutex<Vec<ExportTraceServiceRequest>>>,
}

impl Collector {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (addr, taken) = (listener.local_addr().unwrap().to_string(), Arc::<Mutex<Vec<_>>>::default());
        let takes = Arc::clone(&taken);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                takes.lock().unwrap().push(take(stream.unwrap()));
            }
        });
        Self { addr, taken }
    }

    /// The spans of the request that is found by this, itself first; waits for them.
    fn trace(&self, what: &str, is_it: impl Fn(&Span) -> bool) -> Vec<Span> {
        let found = found(what, || {
            let taken = self.taken.lock().unwrap();
            let spans = taken.iter().flat_map(|taken| &taken.resource_spans).flat_map(|of| &of.scope_spans);
            let spans: Vec<&Span> = spans.flat_map(|of| &of.spans).collect();
            let root = spans.iter().find(|span| span.parent_span_id.is_empty() && is_it(span))?;
            let of_trace = spans.iter().filter(|span| span.trace_id == root.trace_id);
            Some(of_trace.copied().cloned().collect::<Vec<_>>())
        });
        assert!(found[0].parent_span_id.is_empty(), "the request comes first: {found:?}");
        found
    }
}

/// Starts a node that traces this share of its requests, and all that take over a millisecond.
fn start_traced(collector: &str, share: &str) -> Option<Broker> {
    Node::serve()
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{collector}"))
        .env("OTEL_SERVICE_NAME", "wire")
        .env("OTEL_TRACES_SAMPLER_ARG", share)
        .settings(&["katomic.slow.request.ms=1"])
        .start_own()
}

/// One POST, answered.
fn take(stream: TcpStream) -> ExportTraceServiceRequest {
    answer(stream, "200 OK").1
}

/// Reads one POST and replies with this status line and headers. Returns the request's head in lower case, and its
/// decoded body.
fn answer(mut stream: TcpStream, status: &str) -> (Vec<String>, ExportTraceServiceRequest) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        match line.trim() {
            "" => break,
            line => head.push(line.to_ascii_lowercase()),
        }
    }
    assert_eq!(head[0], "post /v1/traces http/1.1");
    assert!(head.iter().any(|line| line == "content-type: application/x-protobuf"), "{head:?}");
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).expect("it has a length");
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    stream.write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes()).unwrap();
    (head, ExportTraceServiceRequest::decode(&*body).expect("it is such a message"))
}

/// An attribute as text; empty if there is none.
fn told(attributes: &[KeyValue], name: &str) -> String {
    let pair = attributes.iter().find(|pair| pair.key == name);
    match pair.and_then(|pair| pair.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        Some(other) => format!("{other:?}"),
        None => String::new(),
    }
}

/// Checks that the stages of a write are there, below each other and one after the other.
fn assert_stages(spans: &[Span]) {
    let named =
        |name: &str| spans.iter().find(|span| span.name == name).unwrap_or_else(|| panic!("no {name}: {spans:?}"));
    let (root, commit, append) = (&spans[0], named("commit"), named("append"));
    let mut at = root.start_time_unix_nano;
    for name in ["decide", "commit", "apply", "answer"] {
        let stage = named(name);
        assert_eq!(stage.parent_span_id, root.span_id, "{name}");
        assert!(
            stage.start_time_unix_nano >= at && stage.end_time_unix_nano >= stage.start_time_unix_nano,
            "{spans:?}"
        );
        at = stage.end_time_unix_nano;
    }
    assert_eq!(at, root.end_time_unix_nano);
    assert_eq!(append.parent_span_id, commit.span_id);
    assert!(append.start_time_unix_nano >= commit.start_time_unix_nano, "{spans:?}");
    assert!(append.end_time_unix_nano > append.start_time_unix_nano, "an fsync takes its time");
}

/// The batch with a header in its first record.
fn with_traceparent(batch: Bytes, compression: Compression) -> Bytes {
    let mut records = RecordBatchDecoder::decode_all(&mut batch.clone()).unwrap().remove(0).records;
    let parent = Bytes::from_static(b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    records[0].headers.insert(StrBytes::from_static_str("traceparent"), Some(parent));
    encode(records, compression)
}

#[test]
fn traces_of_produce_and_end_txn_have_a_span_for_each_processing_phase() {
    let collector = Collector::start();
    let Some(broker) = start_traced(&collector.addr, "1") else { return };
    let topic = broker.topic(1);
    let mut client = broker.connect().named("orders");
    let records = with_traceparent(batch(NO_PID, -1, &["a", "b"]), Compression::Zstd);
    assert_eq!(client.produce(&topic, records).error_code, 0);
    let spans = collector.trace("the produce", |span| span.name == "Produce");
    assert_stages(&spans);
    let attributes = &spans[0].attributes;
    for (name, value) in [
        ("messaging.system", "kafka"),
        ("messaging.operation.name", "Produce"),
        ("messaging.client.id", "orders"),
        ("messaging.destination.name", &**topic),
        ("messaging.batch.message_count", "2"),
        ("network.peer.address", "127.0.0.1"),
        ("kafka.api_version", "9"),
        ("kafka.correlation_id", "1"),
        ("kafka.transactional_id", ""),
        ("error.type", ""),
    ] {
        assert_eq!(told(attributes, name), value, "{name}");
    }
    assert_eq!(spans[0].links[0].span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());

    let mut producer = Producer::new(&broker, "apache-kafka-java", &transactional_id());
    assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &["c"]), 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    let spans = collector.trace("the commit", |span| span.name == "EndTxn");
    assert_stages(&spans);
    assert_eq!(told(&spans[0].attributes, "kafka.transactional_id"), **producer.id);

    let resource = collector.taken.lock().unwrap()[0].resource_spans[0].resource.clone().expect("a resource");
    assert_eq!(told(&resource.attributes, "service.name"), "wire");
    assert_eq!(told(&resource.attributes, "service.instance.id"), "0");
}

#[test]
fn trace_export_sends_headers_and_attributes_and_retries_only_transient_errors() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::serve()
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", listener.local_addr().unwrap()))
        .env("OTEL_TRACES_SAMPLER_ARG", "1")
        .env("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret%20key")
        .env("OTEL_RESOURCE_ATTRIBUTES", "service.name=orders,zone=a%2Cb")
        .env("KATOMIC_LOG", "trace,openraft=error");
    let Some(broker) = node.start_own() else { return };
    let (sender, posts) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let statuses = ["429 Too Many\r\nRetry-After: 1", "503 Unavailable", "200 OK", "400 Bad Request", "200 OK"];
        for (status, stream) in statuses.into_iter().zip(listener.incoming()) {
            sender.send((Instant::now(), answer(stream.unwrap(), status))).unwrap();
        }
    });
    let next = || posts.recv_timeout(Duration::from_secs(60)).expect("a POST");
    let [(throttled_at, (head, message)), (retried_at, second), (_, third)] = [next(), next(), next()];
    assert!(head.contains(&"api-key: secret key".to_owned()), "{head:?}");
    let resource = message.resource_spans[0].resource.clone().expect("a resource").attributes;
    let attributes = ["service.name", "zone", "service.instance.id"].map(|name| told(&resource, name));
    assert_eq!(attributes, ["orders", "a,b", "0"]);
    assert!(second.1 == message && third.1 == message, "the same message is retried");
    assert!(retried_at - throttled_at >= Duration::from_secs(1), "Retry-After is honoured");
    let [refused, later] = [(); 2].map(|()| {
        broker.topic(1);
        next().1.1
    });
    assert!(refused != message && later != refused, "a 400 is not retried");
    let log = broker.log();
    assert!(log.contains("it answers 400") && !log.contains("secret") && !log.contains("ureq"), "{log}");
}

#[test]
fn a_trace_records_the_error_returned_to_the_client() {
    let collector = Collector::start();
    let Some(broker) = start_traced(&collector.addr, "1") else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    assert_eq!(produce(&mut client, &topic, vec![(7, batch(NO_PID, -1, &["a"]))], 9)[0].error_code, 3);
    assert_eq!(client.produce(&topic, batch(NO_PID, -1, &["a"])).error_code, 0);
    let id = |span: &Span| told(&span.attributes, "kafka.correlation_id");
    let refused = collector.trace("the refused one", |span| span.name == "Produce" && id(span) == "1").remove(0);
    assert_eq!(told(&refused.attributes, "error.type"), "UnknownTopicOrPartition");
    assert_eq!(told(&refused.attributes, "kafka.error_code"), "3");
    assert_eq!(refused.status.expect("it failed").code, 2);
    let good = collector.trace("the good one", |span| span.name == "Produce" && id(span) == "2").remove(0);
    assert_eq!((told(&good.attributes, "error.type"), good.status), (String::new(), None));
}

#[test]
fn a_slow_request_is_traced_even_if_not_sampled() {
    let collector = Collector::start();
    let Some(broker) = start_traced(&collector.addr, "0") else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    // The slow-request threshold is 1 ms, which a large batch and its fsync eventually exceed.
    let value = "x".repeat(900_000);
    until("a produce took longer than a millisecond and was traced", || {
        assert_eq!(client.produce(&topic, batch(NO_PID, -1, &[&value])).error_code, 0);
        !collector.taken.lock().unwrap().is_empty()
    });
    let root = collector.trace("a slow one", |_| true).remove(0);
    assert!(root.end_time_unix_nano - root.start_time_unix_nano > 1_000_000, "{root:?}");
}

#[test]
fn an_unreachable_collector_is_logged_and_counted_without_failing_requests() {
    let Some(broker) = start_traced(&port(), "1") else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let dropped = "katomic_traces_dropped_total{reason=\"not_taken\"}";
    until("traces were dropped", || {
        assert_eq!(client.produce(&topic, batch(NO_PID, -1, &["a"])).error_code, 0);
        broker.metric(dropped).is_some_and(|dropped| dropped > 0.0)
    });
    assert_eq!(broker.metric("katomic_traces_sent_total"), Some(0.0));
    until("the log tells", || broker.log().contains("traces cannot be sent"));
}
