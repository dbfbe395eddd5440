//! Tests of the login, against servers that misbehave. compat-tests/relay/test_relay_psql.py has real ones.

use std::net::TcpListener;

use super::*;

fn settings(text: &str) -> Settings {
    Settings::read(Some(text), None, |name| (name == "HOME").then(|| "/nonexistent".to_owned())).unwrap()
}

fn request(code: u8, data: &[u8]) -> Vec<u8> {
    [&[b'R', 0, 0, 0, 8 + data.len() as u8, 0, 0, 0, code], data].concat()
}

/// Logs in at a server without TLS that sends these bytes. Returns the error, and all that the server has received.
fn refusal(text: &str, answer: &[u8]) -> (Error, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let settings = settings(&format!("host=127.0.0.1 port={port} user=u password=secret sslmode=disable {text}"));
    std::thread::scope(|scope| {
        let server = scope.spawn(|| {
            let (mut socket, mut received) = (listener.accept().unwrap().0, Vec::new());
            socket.write_all(answer).unwrap();
            let _ = socket.read_to_end(&mut received);
            String::from_utf8_lossy(&received).into_owned()
        });
        let error = open(&settings, &targets(&settings).remove(0).unwrap(), false).err().unwrap();
        (error, server.join().unwrap())
    })
}

#[test]
fn a_forbidden_method_gets_no_password() {
    for (text, answer) in [
        ("channel_binding=require", request(3, b"")),
        ("require_auth=scram-sha-256", request(3, b"")),
        ("require_auth=!md5", request(5, b"salt")),
        ("sslcertmode=require", request(3, b"")),
        ("", request(10, b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0")),
        ("", request(10, b"OAUTHBEARER\0\0")),
        ("", request(7, b"")),
    ] {
        let (error, received) = refusal(text, &answer);
        assert!(matches!(error, Error::Login(_)) && received.ends_with("\0\0X\0\0\0\x04"), "{text}: {received:?}");
    }
}

#[test]
fn a_server_cannot_skip_its_proof_in_scram() {
    let answer = [&request(10, b"SCRAM-SHA-256\0\0")[..], &request(0, b""), b"Z\0\0\0\x05I"].concat();
    assert!(refusal("", &answer).0.to_string().contains("unexpected"));
}

#[test]
fn a_silent_server_is_a_passing_failure() {
    assert!(matches!(refusal("connect_timeout=1", b"").0, Error::Other(_)));
}

#[test]
fn two_tries_are_final_only_if_both_are() {
    let server = |state: &str| Error::Server {
        state: state.to_owned(),
        message: format!("error {state}"),
        context: String::new(),
    };
    let state = |first, second| both(server(first), "without", server(second)).state().to_owned();
    assert_eq!([state("28P01", "28000"), state("53300", "28000"), state("28000", "53300")], ["28000", "", "53300"]);
}

#[test]
fn targets_keep_the_order_and_the_names_of_the_hosts() {
    let settings = settings("user=u host=db,,::1,/run/a hostaddr=127.0.0.1,::1,, port=1,2,3,4");
    let shown = Vec::from_iter(targets(&settings).into_iter().map(|it| it.unwrap().to_string()));
    assert_eq!(shown, ["db:1", "[::1]:2", "[::1]:3", "/run/a:4"]);
    assert_eq!(settings.host_count(), 4);
}

#[test]
fn target_session_attrs_chooses_among_a_primary_a_read_only_one_and_a_standby() {
    for (word, expected) in [
        ("prefer-standby", [true, true, true]),
        ("read-write", [true, false, false]),
        ("read-only", [false, true, true]),
        ("primary", [true, true, false]),
        ("standby", [false, false, true]),
    ] {
        let settings = settings(&format!("user=u target_session_attrs={word}"));
        let is_wanted = |(is_standby, is_read_only)| unwanted(&settings, is_standby, is_read_only).is_none();
        assert_eq!([(false, false), (false, true), (true, true)].map(is_wanted), expected, "{word}");
    }
}
