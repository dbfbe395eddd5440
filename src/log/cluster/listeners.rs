//! Encodes a node's additional listeners in its membership record, so that every node can advertise them to clients.
//!
//! A [`Node`](crate::log::entry::Node) holds one host and one port, those of the first listener. The other listeners
//! are appended to the host, in the syntax of the command line:
//!
//! ```text
//! host "broker-1,external://localhost:19092"   port 9092
//! ```
//!
//! Entries, checkpoints and peer messages therefore have one format for any number of listeners. A build that predates
//! multiple listeners advertises the whole string as the host, so upgrade all nodes before adding listeners.

use std::collections::BTreeMap;

use crate::config::address::Address;
use crate::types::trees::CollectTree;

/// All listeners except the first, by name.
pub type Listeners = BTreeMap<String, Address>;

/// Returns the first listener's host with the other listeners appended.
pub fn pack(host: &str, others: &Listeners) -> String {
    let others = others.iter().map(|(name, address)| format!(",{name}://{address}"));
    std::iter::once(host.to_owned()).chain(others).collect()
}

/// Splits what [`pack`] joined. Skips parts that cannot be parsed, which a later build may have written.
pub fn unpack(packed: &str) -> (String, Listeners) {
    let mut parts = packed.split(',');
    let host = parts.next().unwrap_or_default().to_owned();
    let other = |part: &str| Some((part.split_once("://")?.0.to_owned(), Address::parse(part).ok()?));
    (host, parts.filter_map(other).collect_tree())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_listener_addresses_round_trip() {
        let at = |host: &str, port| Address { host: host.into(), port };
        let others = Listeners::from([("out".into(), at("localhost", 19092)), ("v6".into(), at("::1", 3))]);
        let packed = pack("broker", &others);
        assert_eq!(packed, "broker,out://localhost:19092,v6://[::1]:3");
        assert_eq!(unpack(&packed), ("broker".into(), others));
        assert_eq!(pack("::1", &Listeners::new()), "::1", "one listener is what it was");
        assert_eq!(unpack("::1"), ("::1".into(), Listeners::new()));
        assert_eq!(unpack("a,?,b://c,d://e:1"), ("a".into(), Listeners::from([("d".into(), at("e", 1))])));
    }
}
