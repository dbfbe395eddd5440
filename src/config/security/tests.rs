//! Tests of the security settings: what they turn on, and which mistakes stop the start.

use super::*;
use crate::config::{Choices, SettingValue};

const TWO: &str = "inside://127.0.0.1:1,OUTSIDE://127.0.0.1:2";

/// Resolves settings, given as `key=value` and separated by spaces, on top of `choices`.
fn resolve(choices: Choices, settings: &str) -> Result<Security, String> {
    let pairs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
    let set = pairs.map(|(key, value)| (key.to_owned(), SettingValue::Text(value.to_owned()))).collect();
    let config = Config::resolve(&[Choices { set, ..choices }]).map_err(|error| error.to_string())?;
    Ok(Security::of(&config).unwrap())
}

fn on(listeners: &str, settings: &str) -> Result<Security, String> {
    resolve(Choices { kafka_addr: Some(listeners.into()), ..Choices::default() }, settings)
}

#[test]
fn each_listener_gets_its_protocol_and_its_own_settings() {
    assert!(!on(TWO, "").unwrap().is_on());
    let security = on(
        TWO,
        "listener.security.protocol.map=inside:sasl_plaintext,Outside:SASL_SSL,CONTROLLER:PLAINTEXT,SSL:SSL \
         ssl.keystore.location=all.pem listener.name.OUTSIDE.sasl.enabled.mechanisms=plain",
    );
    let [inside, outside] = &security.unwrap().listeners[..] else { panic!("there are two") };
    assert!(inside.tls.is_none() && inside.sasl.as_ref().unwrap().mechanisms.len() == 2);
    assert_eq!(outside.sasl.as_ref().unwrap().mechanisms, [Mechanism::Plain]);
    assert_eq!(outside.tls.as_ref().unwrap().key, std::path::Path::new("all.pem"));
    assert!(on("SASL_PLAINTEXT://127.0.0.1:1", "").unwrap().listeners[0].sasl.is_some());
}

#[test]
fn a_setting_that_would_protect_nothing_stops_the_start() {
    for (settings, named) in [
        ("ssl.keystore.location=a.pem", "ssl.keystore.location"),
        ("sasl.enabled.mechanisms=PLAIN", "sasl.enabled.mechanisms"),
        ("katomic.acl.audit=true", "katomic.acl.audit"),
        ("ssl.keystore.password=secret", "no such security setting"),
        ("listener.security.protocol.map=inside:SASL_PLAINTEXT", "includes the listener outside"),
        ("listener.security.protocol.map=PLAINTEXT,outsde:SASL_PLAINTEXT", "not outsde"),
        ("listener.security.protocol.map=SSL", "ssl.keystore.location"),
        ("listener.security.protocol.map=SSL ssl.keystore.location=a ssl.keystore.type=JKS", "PEM"),
        ("listener.security.protocol.map=SSL ssl.keystore.location=a ssl.client.auth=required", "truststore"),
        ("listener.security.protocol.map=SSL ssl.keystore.location=a listener.name.x.ssl.client.auth=required", ".x."),
        ("listener.security.protocol.map=SASL_PLAINTEXT sasl.enabled.mechanisms=PLAIN", "unencrypted"),
        ("listener.security.protocol.map=SASL_PLAINTEXT sasl.enabled.mechanisms=GSSAPI", "SCRAM-SHA-256 or"),
        ("listener.security.protocol.map=SASL_PLAINTEXT sasl.enabled.mechanisms=OAUTHBEARER", "jwks"),
        ("authorizer.class.name=com.example.Own", "StandardAuthorizer"),
        ("super.users=User:ann,User:bob", "User:ann;User:bob"),
        ("katomic.admin.require.auth=true", "super.users"),
        ("katomic.rpc.tls=require ssl.keystore.location=a ssl.truststore.location=b", "katomic.rpc.principals"),
    ] {
        let error = on(TWO, settings).map(drop).unwrap_err();
        assert!(error.contains(named) && !error.contains("secret"), "{settings}: {error}");
    }
}

#[test]
fn production_refuses_acls_beside_an_open_port() {
    let exposed = |mode, more: &str| {
        let (admin_addr, rpc_addr) = (Some("0.0.0.0:1".into()), Some("10.0.0.1:2".into()));
        let choices = Choices { admin_addr, rpc_addr, mode: Some(mode), ..Choices::default() };
        resolve(choices, &format!("authorizer.class.name=StandardAuthorizer super.users=User:a {more}")).map(drop)
    };
    assert!(exposed(Mode::Production, "").unwrap_err().contains("katomic.admin.require.auth=true"));
    assert!(exposed(Mode::Production, "katomic.admin.require.auth=true").unwrap_err().contains("katomic.rpc.tls"));
    assert_eq!(exposed(Mode::Production, "katomic.admin.require.auth=true katomic.unsecured.ports=rpc"), Ok(()));
    assert_eq!(exposed(Mode::Production, "katomic.acl.audit=true"), Ok(()));
    assert_eq!(exposed(Mode::Dev, ""), Ok(()));
}

#[test]
fn the_manual_describes_every_setting() {
    let page = include_str!("../../../docs/security-settings.md");
    for name in given::OF_LISTENERS.iter().chain(given::OF_NODE) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}
