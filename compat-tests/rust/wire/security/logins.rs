//! What a connection can do before, during and after its login, and where secrets must not appear.

use std::io::Read;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::*;
use crate::client::framed;

#[test]
fn only_api_versions_and_sasl_are_answered_before_a_login() {
    let node = Secured::start(&[]);
    let apis = node.connect().ask(&m::ApiVersionsRequest::default(), 0).unwrap().api_keys;
    for api in apis.iter().filter(|api| ![17, 18].contains(&api.api_key)) {
        let mut client = node.connect();
        client.send_raw(api.api_key, api.max_version, &[0; 64]);
        assert!(client.is_closed(), "{api:?}");
    }
    let mut large = node.connect();
    large.write(&(513_i32 << 10).to_be_bytes());
    assert!(large.is_closed());

    // A request behind the login's last one waits for its result.
    for (password, served) in [(PASSWORD, true), ("wrong", false)] {
        let mut client = node.connect();
        client.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1).unwrap();
        let token = format!("\0admin\0{password}");
        let login = framed(36, 0, 7, &[&(token.len() as i32).to_be_bytes()[..], token.as_bytes()].concat());
        client.write(&[login, framed(3, 0, 8, &[0; 4])].concat());
        assert_eq!(client.receive_raw().is_some_and(|_| client.receive_raw().is_some()), served);
    }
}

#[test]
fn a_failed_login_is_delayed_and_looks_the_same_for_known_and_unknown_users() {
    let node = Secured::start(&[]);
    let [known, unknown] = ["admin", "nobody"].map(|user| {
        let (mut client, began) = (node.connect(), Instant::now());
        let response = plain(&mut client, user, "wrong").unwrap();
        assert!(began.elapsed() >= Duration::from_millis(100) && client.is_closed());
        response
    });
    assert!(known == unknown && known.error_code == 58, "{known:?}");
    assert!(node.metrics().contains(r#"katomic_logins_total{mechanism="PLAIN",result="failed"} 2"#));
}

#[test]
fn a_sasl_session_expires_with_either_handshake_version_unless_reauthenticated() {
    let node = Secured::start(&["connections.max.reauth.ms=3000"]);
    let mut socket = TcpStream::connect(&node.nodes[0].kafka).unwrap();
    let mut old = Client::over(socket.try_clone().unwrap());
    assert_eq!(old.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 0).unwrap().error_code, 0);
    let (token, mut length) = (format!("\0admin\0{PASSWORD}"), [1; 4]);
    old.write(&[&(token.len() as i32).to_be_bytes()[..], token.as_bytes()].concat());
    socket.read_exact(&mut length).unwrap();
    assert!(length == [0; 4] && is_served(&mut old));

    let (mut idle, mut renewing) = (node.log_in("admin"), node.log_in("admin"));
    for _ in 0..9 {
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(plain(&mut renewing, "admin", PASSWORD).unwrap().session_lifetime_ms, 3_000);
    }
    assert!(is_served(&mut renewing) && old.is_closed() && idle.is_closed());
}

#[test]
fn a_reauthentication_finishes_although_the_session_expires_during_it() {
    let node = Secured::start(&["connections.max.reauth.ms=3000"]);
    let (mut slow, mut idle) = (node.log_in("admin"), node.log_in("admin"));
    assert_eq!(slow.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN")), 1).unwrap().error_code, 0);
    std::thread::sleep(Duration::from_millis(4_500));
    assert!(idle.is_closed());
    let token = m::SaslAuthenticateRequest::default().with_auth_bytes(format!("\0admin\0{PASSWORD}").into());
    assert_eq!(slow.ask(&token, 1).unwrap().error_code, 0);
    assert!(is_served(&mut slow));
}

#[test]
fn users_survive_a_restart_and_a_deleted_one_is_disconnected() {
    let mut node = Secured::start(&[]);
    node.run("user create ann; user create bob; acl create --allow-principal ann --operation read --topic t");
    let (mut ann, mut bob) = (node.log_in("ann"), node.log_in("bob"));
    node.run("user delete bob; user update ann --new-password other --mechanism scram-sha-256");
    assert!(bob.is_closed() && is_served(&mut ann));
    node.variables[0].1 = "mallory:x".to_owned();
    node.restart();
    let users = node.run("user list");
    assert_eq!(
        users.split_whitespace().skip(2).collect::<Vec<_>>(),
        ["admin", "SCRAM-SHA-256,SCRAM-SHA-512", "ann", "SCRAM-SHA-256"]
    );
    assert!(node.run("acl list").contains("User:ann"));
    assert!(node.try_run("topic list -X user=ann -X pass=other", "").is_ok());
    assert!(node.try_run("topic list --user ann", "").unwrap_err().contains("SaslAuthenticationFailed"));
}

#[test]
fn no_secret_appears_in_logs_traces_metrics_dumps_or_files() {
    const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJzZWNyZXQiOiJ0b2tlbiJ9.c2lnbmF0dXJl";
    const SALTED: &str = "salted-password-of-32-bytes-here";
    let (collector, traces) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Mutex::new(Vec::new())));
    let url = format!("http://{}", collector.local_addr().unwrap());
    let collected = traces.clone();
    // It also stands for a token issuer that has no keys.
    std::thread::spawn(move || {
        for mut stream in collector.incoming().flatten() {
            stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            let _ = stream.read_to_end(&mut collected.lock().unwrap());
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    });
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url={url}");
    let oauth = [
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
        &keys,
        "sasl.oauthbearer.expected.issuer=i",
        "sasl.oauthbearer.expected.audience=a",
    ];
    let mut node = Secured::new(1, &oauth);
    node.variables.extend([
        ("KATOMIC_LOG", "trace".into()),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", url),
        ("OTEL_TRACES_SAMPLER_ARG", "1".into()),
    ]);
    node.restart();
    node.run("user create ann");
    let upsertion = m::alter_user_scram_credentials_request::ScramCredentialUpsertion::default()
        .with_name(text("bob"))
        .with_mechanism(1)
        .with_iterations(4_096)
        .with_salt("salt".into())
        .with_salted_password(SALTED.into());
    let request = m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
    assert_eq!(node.log_in("admin").ask(&request, 0).unwrap().results[0].error_code, 0);
    assert_eq!(plain(&mut node.connect(), "nobody", PASSWORD).unwrap().error_code, 58);
    let user = format!(r#"{{"username":"c","password":"{PASSWORD}"}}"#);
    assert_eq!(ports::http(&node, 0, "POST /v1/security/users", Some("admin"), &user).0, 200);
    let mut client = node.connect();
    client.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER")), 1).unwrap();
    let bearer =
        m::SaslAuthenticateRequest::default().with_auth_bytes(format!("n,,\x01auth=Bearer {TOKEN}\x01\x01").into());
    assert!(client.ask(&bearer, 2).is_none(), "without the issuer's keys the node cannot tell");
    let seen = || String::from_utf8_lossy(&traces.lock().unwrap()).into_owned();
    until("the change of users is traced", || seen().contains("AlterUserScramCredentials"));

    let mut texts = vec![node.log(), node.metrics(), seen()];
    for file in std::fs::read_dir(node.path("data-0/log")).unwrap().map(|entry| entry.unwrap().path()) {
        texts.push(String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned());
        texts.push(node.try_run(&format!("dump {}", file.display()), "").unwrap_or_else(|error| error));
    }
    assert!(texts[3..].iter().any(|text| text.contains("bob")), "the log file was read");
    for secret in [PASSWORD, SALTED, TOKEN.split('.').nth(1).unwrap(), "stored_key"] {
        let as_bytes = format!("{:?}", secret.as_bytes()).replace(['[', ']'], "");
        assert_eq!(texts.iter().position(|text| text.contains(secret) || text.contains(&as_bytes)), None, "{secret}");
    }
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(node.path("data-0")).unwrap());
    assert_eq!(mode & 0o777, 0o700);
}
