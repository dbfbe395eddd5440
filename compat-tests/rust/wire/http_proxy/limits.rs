//! Requests that are wrong, too large, too many, or not read.

use kafka_protocol::records::Compression;

use super::*;
use crate::client::{NO_PID, batch_of, now_ms};

#[test]
fn a_wrong_request_gets_its_code_and_reason_and_writes_nothing() {
    let Some((_broker, proxy)) = start(&["num.partitions=1"]) else { return };
    proxy.produce("t", json!([]));
    let commit = format!("POST {}/offsets", proxy.consumer("t", json!({})));
    let too_many = json!({ "records": values(0..10_001) }).to_string();
    let overflowing = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": i64::MAX }] }).to_string();
    for (line, kind, body, code, reason) in [
        ("POST /topics/t", V2, r#"{"records": [{}]}"#, 415, BINARY),
        ("POST /topics/t", BINARY, r#"{"records": [{}, {"value": "?"}]}"#, 422, "records[1].value: not base64"),
        ("POST /topics/t", BINARY, r#"{"records": [{"key": 1}]}"#, 422, "records[0].key"),
        ("POST /topics/t", JSON, r#"{"records": [{"vaule": 1}]}"#, 422, "vaule"),
        ("POST /topics/t", JSON, r#"{"records": [{}"#, 422, "EOF"),
        ("POST /topics/t", JSON, &too_many, 413, "10000"),
        ("POST /topics/%FF", JSON, "{}", 40002, "UTF-8"),
        ("GET /topics", "text/html", "", 406, V2),
        ("DELETE /topics/t", V2, "", 405, "POST"),
        ("GET /topics/t/partitions/0/records?offset=0", V2, "", 406, BINARY),
        ("GET /topics/t/partitions/0/records", JSON, "", 40002, "offset"),
        ("GET /topics/t/partitions/0/records?offset=0&timeout=1s", JSON, "", 40002, "timeout"),
        ("GET /topics/t/partitions/0/records?offset=1", JSON, "", 40002, "out of range"),
        ("GET /topics/t/partitions/1/records?offset=0", JSON, "", 40402, "t-1"),
        ("GET /topics/u/partitions/0/records?offset=0", JSON, "", 40402, "u-0"),
        ("POST /consumers/g", V2, r#"{"format": "avro"}"#, 40002, "format"),
        ("POST /consumers/g", V2, r#"{"auto.commit.enable": "true"}"#, 40002, "auto.commit.enable"),
        ("POST /consumers/g", V2, r#"{"fetch.min.bytes": "many"}"#, 40002, "fetch.min.bytes"),
        ("POST /consumers/g", "text/plain", "{}", 415, "Content-Type"),
        (&commit, V2, r#"{"partition": []}"#, 422, "unknown field"),
        (&commit, V2, &overflowing, 422, "not an offset"),
    ] {
        let error = proxy.send(line, kind, body).body;
        assert!(error["error_code"] == code && error["message"].as_str().unwrap().contains(reason), "{line}: {error}");
    }
    assert_eq!(proxy.produce("t", values(0..10_000))[9_999]["offset"], 9_999);
}

#[test]
fn unread_responses_from_a_highly_compressed_batch_take_bounded_memory_and_delay_no_small_request() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let (large, small, megabyte) = (broker.topic(1), broker.topic(1), format!("\"{}\"", "x".repeat(1 << 20)));
    let records = batch_of(NO_PID, -1, &[megabyte.as_str(); 40], Compression::Zstd, now_ms());
    assert_eq!(broker.connect().produce(&large, records).error_code, 0);
    let line = format!("GET /topics/{}/partitions/0/records?offset=0&max_bytes=999999999", large.as_str());
    let before = broker.resident_bytes().unwrap();
    // Responses get shorter as the memory runs out, until they fit into the sockets' buffers or must wait.
    let unread = [(); 24].map(|()| proxy.begin(&line, JSON, ""));
    let answered = r#"katomic_http_requests_total{route="fetch",status="200"}"#;
    until("the memory is taken", || broker.metric(answered) >= Some(8.0));
    proxy.produce(&small, values(0..1));
    assert_eq!(proxy.fetch(&small, "offset=0", JSON).ok()[0]["value"], 0);
    // Without a limit, the other responses would be built in this time.
    std::thread::sleep(Duration::from_secs(2));
    let grown = broker.resident_bytes().unwrap().saturating_sub(before);
    assert!(grown < 256 << 20, "{} MiB", grown >> 20);
    drop(unread);
    until("the connections are closed", || broker.metric("katomic_http_connections") == Some(0.0));
    assert_eq!(proxy.send(&line, JSON, "").ok().as_array().unwrap().len(), 15, "a response has at most 16 MiB");
}

#[test]
fn a_node_refuses_an_instance_beyond_its_limit_until_one_is_deleted() {
    let Some((_broker, proxy)) = start(&[]) else { return };
    let create = |name: i32| proxy.post("/consumers/g", json!({ "name": name.to_string() }));
    (0..1_000).for_each(|name| drop(create(name).ok()));
    assert_eq!(create(1_000).error(), (503, "UNAVAILABLE"));
    proxy.change("DELETE /consumers/g/instances/7");
    create(1_000).ok();
}
