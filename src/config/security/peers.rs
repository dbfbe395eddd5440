//! The security of the peer port, from Katomic's settings or from those for Kafka's traffic between brokers.

use std::collections::BTreeSet;

use super::given::Reader;
use super::mapping::Mapping;
use super::tls::{CLIENT_AUTH, ClientAuth, RULES, TlsSettings};
use super::{PROTOCOL_MAP, PROTOCOLS, ProtocolMap, RPC, principals};
use crate::config::Config;

const STEP: &str = "katomic.rpc.tls";
const PRINCIPALS: &str = "katomic.rpc.principals";
const INTER_BROKER: &str = "security.inter.broker.protocol";

/// `katomic.rpc.tls`: how far the connections between nodes use TLS. Neighbouring steps work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerTls {
    /// Accepts both kinds of connection, and connects without TLS.
    Accept,
    /// Accepts both kinds, and connects with TLS.
    Use,
    /// Only TLS.
    Require,
}

/// The security of the peer port.
#[derive(Clone, Debug)]
pub(crate) struct PeerSettings {
    pub step: PeerTls,
    pub tls: TlsSettings,
    /// The principals of the nodes' certificates.
    pub principals: BTreeSet<String>,
    /// This node's own principal is admitted too.
    pub admits_self: bool,
    /// So are the certificates for these hosts.
    pub hosts: Vec<String>,
    /// The mapping rules of all listeners, which Katomic 0.1 applied to peers too. They hold only for the subjects
    /// that members have recorded.
    pub shared_mapping: Option<Mapping>,
}

/// Reads the settings. Also returns whether the port must stay closed, because it cannot be protected as asked.
pub(super) fn read(
    from: Reader<'_>,
    config: &Config,
    map: &ProtocolMap,
    controller: &str,
) -> (Option<PeerSettings>, bool) {
    use PeerTls::{Accept, Require, Use};
    let from = from.on(RPC).like(controller);
    let asks = [
        (PROTOCOL_MAP, map.get(controller).copied().unwrap_or_default()),
        (INTER_BROKER, from.one_of(INTER_BROKER, &PROTOCOLS)),
    ];
    let asked = asks.into_iter().filter(|(_, uses)| *uses != (false, false)).max_by_key(|(_, uses)| *uses);
    let steps = [("off", None), ("accept", Some(Accept)), ("use", Some(Use)), ("require", Some(Require))];
    let (mut step, mut is_closed) = (from.one_of(STEP, &steps), false);
    if let Some((name, (has_tls, _))) = asked.filter(|_| from.text(STEP).is_none()) {
        let trusts =
            ["ssl.truststore.location", "ssl.truststore.certificates"].iter().any(|it| from.text(it).is_some());
        if has_tls && (trusts || config.has_other_seeds()) {
            step = Some(Require);
        } else if config.has_other_seeds() {
            let expected = format!("without SASL_PLAINTEXT between nodes, which log in only by TLS; or set {STEP}");
            from.refuse(name, &expected);
        } else {
            is_closed = true;
            from.warn(name, &format!("nodes need mutual TLS for this, so the peer port stays closed; {STEP} opens it"));
        }
    }
    let named = from.text("inter.broker.listener.name").map(str::to_ascii_lowercase);
    let by_name = named.and_then(|name| super::protocol(map, &name)).filter(|uses| *uses != (false, false));
    let unmet = asked.map(|(name, _)| name).or(by_name.map(|_| "inter.broker.listener.name"));
    if let Some(name) = unmet.filter(|_| step != Some(Require) && !is_closed) {
        from.warn(name, &format!("records cross between nodes without TLS or a login until {STEP} is require"));
    }
    if asked.is_some() {
        // Peers always need a certificate.
        from.all(&format!("listener.name.{controller}.{CLIENT_AUTH}"));
    }
    (step.map(|step| settings(from, config, step, asked.is_some())), is_closed)
}

fn settings(from: Reader<'_>, config: &Config, step: PeerTls, is_by_kafka: bool) -> PeerSettings {
    let mut tls = TlsSettings { is_between_nodes: true, ..TlsSettings::read(from, ClientAuth::Required) };
    let is_shared = !from.is_own(RULES) && !tls.mapping.is_default();
    let shared_mapping = is_shared.then(|| std::mem::take(&mut tls.mapping));
    if is_shared {
        let reason =
            format!("it holds for the present members, but not for new nodes; those take listener.name.rpc.{RULES}");
        from.warn(RULES, &reason);
    }
    let own =
        PeerSettings { step, tls, principals: BTreeSet::new(), admits_self: true, hosts: Vec::new(), shared_mapping };
    match from.text(PRINCIPALS) {
        Some(text) if text.eq_ignore_ascii_case("self") => own,
        Some(_) => PeerSettings { principals: principals(from, PRINCIPALS), admits_self: false, ..own },
        // With an authorizer, Kafka's brokers are superusers. Without one, only their host names are checked.
        None if is_by_kafka && from.text("authorizer.class.name").is_some() => {
            PeerSettings { principals: principals(from, "super.users"), ..own }
        }
        None if is_by_kafka => {
            PeerSettings { hosts: config.seeds.iter().map(|seed| seed.host.clone()).collect(), ..own }
        }
        None => {
            from.refuse(PRINCIPALS, "self, or the subjects of the nodes' certificates, such as User:CN=a;User:CN=b");
            own
        }
    }
}
