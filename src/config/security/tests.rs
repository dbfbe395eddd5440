//! Tests of the security settings: what they turn on, and which mistakes stop the start.

use super::*;
use crate::config::{Choices, Mode, SettingValue};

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
fn each_listener_gets_its_own_security_protocol_and_settings() {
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
fn a_security_setting_that_would_have_no_effect_fails_startup() {
    for (settings, named) in [
        ("ssl.keystore.location=a.pem", "ssl.keystore.location"),
        ("sasl.enabled.mechanisms=PLAIN", "sasl.enabled.mechanisms"),
        ("katomic.acl.audit=true", "katomic.acl.audit"),
        ("ssl.keystore.password=secret", "it has no effect"),
        ("listener.security.protocol.map=inside:SASL_PLAINTEXT", "includes the listener outside"),
        ("listener.security.protocol.map=PLAINTEXT,outsde:SASL_PLAINTEXT", "not outsde"),
        ("listener.security.protocol.map=SSL", "ssl.keystore.location"),
        ("listener.security.protocol.map=SSL ssl.keystore.location=a ssl.keystore.type=PKCS11", "PEM"),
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
fn production_mode_refuses_acls_with_an_unsecured_peer_port() {
    let exposed = |mode, more: &str| {
        let (admin_addr, rpc_addr) = (Some("0.0.0.0:1".into()), Some("10.0.0.1:2".into()));
        let choices = Choices { admin_addr, rpc_addr, mode: Some(mode), ..Choices::default() };
        resolve(choices, &format!("authorizer.class.name=StandardAuthorizer super.users=User:a {more}")).map(drop)
    };
    assert!(exposed(Mode::Production, "").unwrap_err().contains("katomic.rpc.tls"));
    assert_eq!(exposed(Mode::Production, "katomic.unsecured.ports=rpc"), Ok(()));
    assert_eq!(exposed(Mode::Production, "katomic.acl.audit=true"), Ok(()));
    assert_eq!(exposed(Mode::Dev, ""), Ok(()));
}

#[test]
fn the_manual_describes_every_security_setting() {
    let page = include_str!("../../../docs/reference/security-settings.md");
    for name in given::OF_LISTENERS.iter().chain(given::OF_NODE) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

const TLS: &str = "ssl.keystore.location=a ssl.truststore.location=b";

fn warns(security: &Security, setting: &str) -> bool {
    security.warnings.iter().any(|(name, _)| name == setting)
}

#[test]
fn kafka_security_settings_are_accepted_unless_that_would_weaken_security() {
    let with = |more: &str| on(TWO, &format!("listener.security.protocol.map=SASL_SSL {TLS} {more}"));
    let (package, own) = ("org.apache.kafka.common.security", "listener.name.inside.oauthbearer.sasl");
    let security = with(&format!(
        "ssl.protocol=TLS ssl.endpoint.identification.algorithm=https ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1 \
         sasl.mechanism.inter.broker.protocol=PLAIN authorizer.class.name=kafka.security.auth.SimpleAclAuthorizer \
         principal.builder.class={package}.authenticator.DefaultKafkaPrincipalBuilder \
         listener.name.inside.sasl.enabled.mechanisms=OAUTHBEARER {own}.oauthbearer.jwks.endpoint.url=file:k \
         {own}.oauthbearer.expected.issuer=i {own}.oauthbearer.expected.audience=a \
         {own}.server.callback.handler.class={package}.oauthbearer.OAuthBearerValidatorCallbackHandler"
    ))
    .unwrap();
    let ListenerSettings { tls: Some(tls), sasl: Some(sasl), .. } = &security.listeners[0] else { panic!("SASL_SSL") };
    assert!(tls.tls12 && !tls.tls13 && security.policy.is_some() && warns(&security, "ssl.enabled.protocols"));
    assert_eq!(sasl.oauth.as_ref().unwrap().keys, KeySource::File("k".into()));
    let bad = ["principal.builder.class", "sasl.server.callback.handler.class", "sasl.jaas.config", "ssl.client.auth"];
    let error = with(&bad.map(|name| format!("{name}=com.example.Own")).join(" ")).unwrap_err();
    assert!(bad.iter().all(|name| error.contains(name)), "{error}");
}

#[test]
fn kafka_inter_broker_security_settings_enable_peer_tls_or_warn() {
    let in_cluster = |settings: &str| {
        let choices = Choices { kafka_addr: Some(TWO.into()), seeds: Some("a,b".into()), ..Choices::default() };
        resolve(choices, &format!("{TLS} listener.security.protocol.map={settings}"))
    };
    for settings in ["SSL,CONTROLLER:SSL", "SSL security.inter.broker.protocol=SSL"] {
        assert_eq!(in_cluster(settings).unwrap().peers.unwrap().step, PeerTls::Require);
    }
    assert!(in_cluster("SSL,CONTROLLER:SASL_PLAINTEXT").unwrap_err().contains("katomic.rpc.tls"));
    assert!(warns(&in_cluster("SSL inter.broker.listener.name=INSIDE").unwrap(), "inter.broker.listener.name"));
}

#[test]
fn tokens_and_admin_passwords_without_tls_get_a_warning() {
    let settings = "listener.security.protocol.map=SASL_PLAINTEXT sasl.enabled.mechanisms=OAUTHBEARER \
                    sasl.oauthbearer.jwks.endpoint.url=file:k sasl.oauthbearer.expected.issuer=i \
                    sasl.oauthbearer.expected.audience=a katomic.admin.require.auth=true super.users=User:a";
    let security = on(TWO, settings).unwrap();
    assert!(warns(&security, "sasl.enabled.mechanisms") && warns(&security, "katomic.admin.require.auth"));
}

#[test]
fn a_jaas_configuration_may_have_the_backslashes_of_a_properties_file() {
    for options in ["\\\n username=\"a\" \\\n user_a=\"b\"", r#"\ user_a="b" "#, r#"user_a=\"b\""#] {
        let mut given = Given::default();
        given.set(
            jaas::SETTING,
            &format!("org.apache.kafka.common.security.plain.PlainLoginModule required {options};"),
        );
        let users = jaas::plain_users(Reader::new(&given, &RefCell::default()));
        assert_eq!(users, [("a".to_owned(), Secret("b".to_owned()))].into(), "{options}");
    }
}
