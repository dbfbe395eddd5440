//! The table of who may use a port, row by row.

use super::*;
use crate::config::{Choices, Origin, SettingValue};

const SASL: &str = "listener.security.protocol.map=SASL_PLAINTEXT";
const ACLS: &str = "authorizer.class.name=StandardAuthorizer";
const MUTUAL: &str = "listener.security.protocol.map=SSL,admin:SSL ssl.keystore.location=a ssl.truststore.location=b \
                      listener.name.default.ssl.client.auth=required";

/// Resolves `key=value` words over the image's defaults. The word `redpanda` makes them Redpanda's file.
fn config(words: &str) -> Config {
    let all = |port: &str| Some(format!("0.0.0.0:{port}"));
    let (kafka_addr, rpc_addr, admin_addr) = (all("1"), all("2"), all("3"));
    let image = Choices { kafka_addr, rpc_addr, admin_addr, origin: Origin::Image, ..Choices::default() };
    let mut own = Choices { advertise_kafka_addr: Some("Broker.example.com".into()), ..Choices::default() };
    for word in words.split_whitespace() {
        match word.split_once('=') {
            Some(("kafka", value)) => own.kafka_addr = Some(value.into()),
            Some(("rpc", value)) => own.rpc_addr = Some(value.into()),
            Some(("advertise-rpc", value)) => own.advertise_rpc_addr = Some(value.into()),
            Some(("seeds", value)) => own.seeds = Some(value.into()),
            Some((key, value)) => drop(own.set.insert(key.into(), SettingValue::Text(value.into()))),
            None if word == "redpanda" => own.origin = Origin::Redpanda,
            None => panic!("{word}"),
        }
    }
    Config::resolve(&[image, own]).unwrap()
}

/// Returns a letter for the verdict. `facts` describe the caller, and what has changed at run time.
fn decide(settings: &str, port: Port, facts: &str) -> char {
    let (config, has) = (config(settings), |fact: &str| facts.split(' ').any(|it| it == fact));
    let security = Security::of(&config).unwrap();
    let places = [("loopback", Place::Loopback), ("own", Place::OwnAddress), ("proxied", Place::Proxied)];
    let place = places.into_iter().find(|(name, _)| has(name)).map_or(Place::Elsewhere, |(_, place)| place);
    let caller = Caller { place, has_certificate: has("certificate"), has_foreign_host: has("foreign") };
    let at_start = security.at_start();
    let now = Now {
        are_logins_on: has("logins"),
        has_superuser_password: has("password"),
        is_only_member: !has("cluster"),
        ..at_start
    };
    match Ports::of(&config, &security).decide(port, caller, now) {
        Verdict::Open => 'o',
        Verdict::OpenForFirstUser => 'f',
        Verdict::Users(_) => 'U',
        Verdict::Superusers(_) => 'S',
        Verdict::Forbidden(_) => 'X',
        Verdict::Closed(_) => 'C',
    }
}

#[test]
fn the_admin_port_is_no_easier_way_in_than_the_kafka_listeners() {
    let two = "kafka=a://0.0.0.0:1,b://127.0.0.1:4 listener.security.protocol.map";
    let requests = "listener.name.admin.ssl.client.auth=requested";
    let requires = "listener.name.admin.ssl.client.auth=required";
    let with_sasl = MUTUAL.replace("=SSL", "=SASL_SSL");
    // The verdicts are those for records, the rest of the page, users, and all other routes.
    for (settings, facts, expected) in [
        ("", "", "oooo"),
        ("", "password", "ooSo"),
        ("katomic.admin.users.open=true", "password", "oooo"),
        ("", "foreign", "XXXX"),
        ("", "foreign loopback", "XXXX"),
        ("", "logins", "UUSS"),
        ("katomic.sasl.exempt=true", "logins", "oooo"),
        ("kafka=127.0.0.1:1", "", "UUSS"),
        ("kafka=127.0.0.1:1", "proxied", "oooo"),
        (SASL, "", "UUSS"),
        (SASL, "foreign", "UUSS"),
        (SASL, "own", "UUSS"),
        (SASL, "proxied", "UUSS"),
        (SASL, "loopback", "oooo"),
        (SASL, "loopback password", "ooSo"),
        (&format!("{SASL} {ACLS}"), "", "USSS"),
        (&format!("{SASL} katomic.admin.users.open=true"), "", "UUSS"),
        (&format!("{SASL} katomic.admin.require.auth=false"), "", "UUSS"),
        (&format!("{SASL} katomic.unsecured.ports=admin"), "", "oooo"),
        (&format!("{SASL} katomic.unsecured.ports=admin"), "foreign", "XXXX"),
        (&format!("{SASL} katomic.admin.require.auth=true super.users=User:a"), "loopback", "SSSS"),
        (&format!("{two}=a:SASL_PLAINTEXT,b:PLAINTEXT"), "", "UUSS"),
        (&format!("{two}=a:PLAINTEXT,b:SASL_PLAINTEXT"), "", "oooo"),
        (ACLS, "", "USSS"),
        (&format!("{ACLS} katomic.acl.audit=true"), "", "oooo"),
        (&format!("{ACLS} super.users=User:ANONYMOUS"), "", "oooo"),
        (MUTUAL, "", "UUSS"),
        (&format!("{MUTUAL} {requests}"), "certificate foreign", "oooo"),
        (&format!("{MUTUAL} {requests} {ACLS}"), "certificate", "oSSS"),
        (&format!("{with_sasl} {requests}"), "certificate", "UUSS"),
        (&format!("{MUTUAL} {requires} {ACLS}"), "certificate", "oSSS"),
        (&format!("{MUTUAL} {requires} {ACLS} listener.name.admin.ssl.truststore.location=c"), "certificate", "oooo"),
        (&format!("{MUTUAL} ssl.client.auth=required {ACLS}"), "certificate loopback", "SSSS"),
        (&format!("redpanda {SASL} {ACLS}"), "", "ffff"),
        (&format!("redpanda {SASL} {ACLS}"), "foreign", "XXXX"),
        (&format!("redpanda {SASL} {ACLS}"), "password", "USSS"),
        (&format!("redpanda {SASL} {ACLS}"), "password own", "ooSo"),
        (&format!("redpanda {SASL} {ACLS} katomic.admin.require.auth=false"), "password", "ooSo"),
        (&format!("redpanda {MUTUAL}"), "", "UUSS"),
    ] {
        let routes = [Route::Records, Route::Page, Route::Users, Route::Other];
        let found: String = routes.map(|route| decide(settings, Port::Admin(route), facts)).iter().collect();
        assert_eq!(found, expected, "{settings}: {facts}");
        assert_eq!(decide(settings, Port::Probe, facts), 'o');
    }
}

#[test]
fn an_http_listener_takes_anonymous_requests_only_without_logins_and_under_its_own_names() {
    for (has_login, is_exempt, facts, expected) in [
        (false, false, "", 'o'),
        (false, false, "foreign loopback", 'X'),
        (false, false, "foreign certificate", 'o'),
        (false, false, "logins", 'U'),
        (false, true, "logins", 'o'),
        (true, true, "foreign loopback", 'U'),
    ] {
        assert_eq!(decide("", Port::Http { has_login, is_exempt }, facts), expected, "{facts}");
    }
}

#[test]
fn a_default_peer_port_is_closed_on_a_secured_node_that_is_alone() {
    let tls = "ssl.keystore.location=a ssl.truststore.location=b katomic.rpc.principals=self katomic.rpc.tls=require";
    for (settings, facts, expected) in [
        ("", "", 'o'),
        ("", "logins", 'C'),
        (SASL, "", 'C'),
        (ACLS, "", 'C'),
        (SASL, "cluster", 'o'),
        (&format!("{SASL} advertise-rpc=a:2"), "", 'C'),
        (&format!("{SASL} advertise-rpc=a:2 seeds=b:2"), "", 'o'),
        (&format!("{SASL} rpc=0.0.0.0:2"), "", 'o'),
        (&format!("{SASL} katomic.unsecured.ports=rpc"), "", 'o'),
        (&format!("{SASL} {tls}"), "", 'o'),
        (&format!("redpanda {SASL} rpc=0.0.0.0:2"), "", 'C'),
        (&format!("redpanda {SASL} rpc=0.0.0.0:2 advertise-rpc=a:2"), "", 'o'),
    ] {
        assert_eq!(decide(settings, Port::Peer, facts), expected, "{settings}: {facts}");
    }
}

#[test]
fn a_listeners_host_name_may_lead_to_loopback() {
    let config = config("kafka=broker:1");
    let ports = Ports::of(&config, &Security::of(&config).unwrap());
    let is_open = |ip: &str| {
        let bound = ports.clone().bound_to([ip.parse().unwrap()]);
        bound.decide(Port::Admin(Route::Other), Caller::default(), Now::default()) == Verdict::Open
    };
    assert_eq!(["10.0.0.1", "127.0.1.1", "::ffff:127.0.0.1"].map(is_open), [true, false, false]);
}

#[test]
fn only_a_direct_connection_counts_as_one_from_this_machine() {
    for (client, header, expected) in [
        ("127.0.0.2", "host", Place::Loopback),
        ("::1", "host", Place::Loopback),
        ("::ffff:127.0.0.1", "host", Place::Loopback),
        ("10.0.0.1", "host", Place::OwnAddress),
        ("10.0.0.2", "host", Place::Elsewhere),
        ("::ffff:10.0.0.2", "host", Place::Elsewhere),
        ("10.0.0.2", "x-forwarded-for", Place::Elsewhere),
        ("10.0.0.1", "x-real-ip", Place::Proxied),
        ("127.0.0.6", "x-forwarded-proto", Place::Proxied),
        ("127.0.0.1", "forwarded", Place::Proxied),
    ] {
        assert_eq!(Place::of(client.parse().unwrap(), "10.0.0.1".parse().ok(), [header].into_iter()), expected);
    }
}

#[test]
fn a_host_is_foreign_if_public_dns_could_serve_it_for_another_site() {
    let config = config(
        "katomic.page.hosts=one.example,https://Two.example:8443/ katomic.http.proxy.addr=0.0.0.0:5 \
         katomic.http.proxy.advertised.addr=proxy.example:5",
    );
    let hosts = Ports::of(&config, &Security::of(&config).unwrap()).hosts;
    let is_foreign = |all: &[&str]| hosts.is_any_foreign(all.iter().map(|it| it.as_bytes()), |it| it == "tls.example");
    let own = "10.0.0.1 10.0.0.1:80 [::1] [::ffff:10.0.0.1]:1 [fe80::1%25eth0]:1 localhost LOCALHOST.:1 my_service:1 \
               a.b.svc a.b.svc.cluster.local.:1 a.localhost host.docker.Internal broker.example.COM:1 ONE.example. \
               two.example:1 proxy.example tls.example:1";
    own.split(' ').for_each(|host| assert!(!is_foreign(&[host]), "{host}"));
    let foreign = "other.example other.example.:1 localhost.other.example 127.0.0.1.other.example a.svc.example \
                   a.notlocal a.one.example other.example@localhost [other.example] other.example:x a.local.. \
                   other%2eexample";
    foreign.split(' ').for_each(|host| assert!(is_foreign(&[host]), "{host}"));
    assert!(!is_foreign(&[]) && is_foreign(&["localhost", "other.example"]));
}
