//! Requests that are misdirected, too large, too slow or abandoned.

use std::time::Instant;

use kafka_protocol::messages::ProduceRequest;
use serde_json::json;

use super::*;

/// Opens a connection, and sends the headers of a body of this size.
fn announce(node: &Endpoint, bytes: usize) -> TcpStream {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    let head = format!("POST /v1/atomic HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {bytes}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

#[test]
fn the_http_listener_refuses_browser_writes_and_unknown_routes_with_json_errors() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[]);
    let body = json!({ "records": [{ "topic": topic }] }).to_string();
    for (line, headers, status) in [
        ("POST /v1/atomic", &["Content-Type: text/plain"][..], 415),
        ("POST /v1/atomic", &[], 415),
        ("POST /v1/atomic", &["Content-Type: application/json", "Origin: http://page.example"], 403),
        ("OPTIONS /v1/atomic", &[], 405),
        ("GET /v3/clusters", &[], 404),
    ] {
        let reply = send(&node.http, line, headers, &body).unwrap();
        assert!(reply.status == status && reply.body["error_code"] == status, "{line} {headers:?}: {reply:?}");
        assert!(!reply.head.contains("access-control"), "{reply:?}");
    }
    assert!(node.records(&topic, 0).is_empty());
    send(&node.http, "POST /v1/atomic/", &["Content-Type: application/json; charset=UTF-8"], &body).unwrap().ok();
}

#[test]
fn an_atomic_write_over_a_size_limit_is_refused_and_one_at_the_limit_is_stored() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[]);
    let too_large = (413, "MESSAGE_TOO_LARGE");
    assert_eq!(Reply::read(announce(&node, (16 << 20) + 1)).unwrap().error(), too_large);
    let condition = json!({ "topic": topic, "partition": 0, "end_offset": 0 });
    let body = |records: usize, conditions: usize| json!({ "records": vec![json!({ "topic": topic }); records], "conditions": vec![&condition; conditions] });
    assert_eq!(node.post(&body(10_001, 0)).error(), too_large);
    assert_eq!(node.post(&body(1, 1_001)).error(), too_large);
    assert_eq!(node.post(&body(10_000, 1_000)).ok()["records"][9_999]["offset"], 9_999);
    let deep = format!(r#"{{"records": [{{"topic": "{topic}", "value_json": {}}}]}}"#, "[".repeat(1 << 20));
    assert_eq!(post(&node.http, &[], &deep).unwrap().status, 400);
}

#[test]
fn stalled_http_uploads_take_bounded_memory_and_delay_no_small_atomic_write() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let body = json!({ "records": [{ "topic": node.topic(1, &[]) }] });
    node.post(&body).ok();
    let (before, megabyte) = (node.broker.resident_bytes().unwrap(), vec![b' '; 1 << 20]);
    let stall = |_| {
        let mut stream = announce(&node, 16 << 20);
        stream.set_write_timeout(Some(Duration::from_millis(30))).unwrap();
        (0..15).try_for_each(|_| stream.write_all(&megabyte)).unwrap_or_default();
        stream
    };
    let stalled: Vec<TcpStream> = (0..30).map(stall).collect();
    node.post(&body).ok();
    let grown = node.broker.resident_bytes().unwrap().saturating_sub(before);
    assert!(grown < 128 << 20, "{} MiB", grown >> 20);
    drop(stalled);
    // The abandoned requests have given their memory back.
    post(&node.http, &[], &format!("{body}{}", " ".repeat(15 << 20))).unwrap().ok();
    until("the connections are closed", || node.broker.metric("katomic_http_connections") == Some(0.0));
}

#[test]
fn an_http_connection_that_stalls_in_its_headers_is_closed() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let (mut stream, began) = (TcpStream::connect(&node.http).unwrap(), Instant::now());
    stream.write_all(b"POST /v1/atomic HTTP/1.1\r\nHo").unwrap();
    assert!(Reply::read(stream).is_none());
    assert!((10..50).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[test]
fn a_kafka_client_that_sends_a_damaged_atomic_request_writes_nothing() {
    const TAG: i32 = 0x4b42;
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[]);
    let send = |field: &[u8]| {
        let request = ProduceRequest::default().with_acks(-1).with_unknown_tagged_field(TAG, field.to_vec().into());
        node.broker.connect().ask(&request, 9).is_some()
    };
    // No key, one record with these encoded headers, no offsets and no conditions.
    let request = |headers: &[u8]| {
        let record = [&[topic.len() as u8], topic.as_bytes(), &[0, 0, 0, 0, headers.len() as u8], headers].concat();
        [&[0, 1], &record[..], &[0, 0]].concat()
    };
    let whole = request(&[0]);
    // What cannot be decoded closes the connection, and a malformed record is refused.
    assert!((0..whole.len()).all(|length| !send(&whole[..length])) && !send(&[0, 0xff, 0xff, 0xff, 0xff, 0x0f]));
    assert!([request(&[]), request(&[2]), request(&[0, 0])].iter().all(|field| send(field)));
    assert!(node.records(&topic, 0).is_empty());
    assert!(send(&whole));
    assert_eq!(node.records(&topic, 0).len(), 1);
}
