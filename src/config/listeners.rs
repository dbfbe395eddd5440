//! Kafka listeners: the addresses that a node listens on, and those that it advertises to clients.
//!
//! A client gets the advertised addresses of the listener that it connected to. With these flags, which match
//! Redpanda's, a client inside a container network is sent to `broker:9092`, and one outside it to `localhost:19092`:
//!
//! ```text
//! --kafka-addr           internal://0.0.0.0:9092,external://0.0.0.0:19092
//! --advertise-kafka-addr internal://broker:9092,external://localhost:19092
//! ```
//!
//! Without security settings, nodes use the first listener to forward client requests to each other.

use super::address::Address;
use super::{ConfigError, Mode};

/// Kafka's port.
const PORT: u16 = 9092;

/// One listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its name; empty where it has none.
    pub name: String,
    /// Where it listens.
    pub address: Address,
    /// The address advertised to its clients. Port 0 means the port that it listens on.
    pub advertised: Address,
}

/// An address and the name in front of it.
type Named = (String, Address);

impl Listener {
    /// Matches listening and advertised addresses by name. An advertised address without a name applies to every
    /// listener that has none of its own. A listener without any advertises its listening address.
    ///
    /// # Errors
    /// The first invalid address.
    pub fn all(listening: &str, advertised: &str, mode: Mode) -> Result<Vec<Self>, ConfigError> {
        let given = named("kafka_addr", listening, PORT)?;
        let announced = named("advertise_kafka_addr", advertised, 0)?;
        if given.is_empty() {
            return Err(ConfigError::bad("kafka_addr", listening, "at least one host:port"));
        }
        let single = given.len() == 1 && announced.len() == 1;
        let of = |name: &str| {
            let own = announced.iter().find(|(other, _)| other == name);
            own.or_else(|| announced.iter().find(|(other, _)| single || other.is_empty()))
                .map(|(_, address)| address.clone())
        };
        let stray =
            announced.iter().find(|(name, _)| !single && !name.is_empty() && given.iter().all(|(own, _)| own != name));
        if let Some((name, address)) = stray {
            let expected = "of a listener that --kafka-addr names too";
            return Err(ConfigError::bad("advertise_kafka_addr", &format!("{name}://{address}"), expected));
        }
        let listener = |(name, address): &Named| {
            let advertised = reachable(of(name).unwrap_or_else(|| address.clone()), mode)?;
            Ok(Self { name: name.clone(), address: address.clone(), advertised })
        };
        given.iter().map(listener).collect()
    }
}

/// Checks that an advertised address is usable. A client that is sent to 0.0.0.0 bootstraps and then cannot connect.
/// `dev-container` mode advertises 127.0.0.1 instead, where the container's ports are published.
fn reachable(address: Address, mode: Mode) -> Result<Address, ConfigError> {
    match mode {
        _ if !address.is_unspecified() => Ok(address),
        Mode::DevContainer => Ok(Address { host: "127.0.0.1".into(), ..address }),
        Mode::Dev | Mode::Production => {
            let expected = "an address that clients can connect to; 0.0.0.0 is none";
            Err(ConfigError::bad("advertise_kafka_addr", &address.to_string(), expected))
        }
    }
}

/// Parses a list of addresses with their names.
pub(super) fn named(key: &str, list: &str, port: u16) -> Result<Vec<Named>, ConfigError> {
    let mut all: Vec<Named> = Vec::new();
    for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
        let address = Address::parse_or(text, Some(port)).map_err(|expected| ConfigError::bad(key, text, expected))?;
        let name = text.split_once("://").map_or("", |(name, _)| name);
        if all.iter().any(|(other, _)| other == name) {
            return Err(ConfigError::bad(key, text, "under a name:// of its own, as there are several"));
        }
        all.push((name.to_owned(), address));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(listening: &str, advertised: &str) -> Result<Vec<String>, String> {
        let listeners = Listener::all(listening, advertised, Mode::Dev).map_err(|error| error.to_string())?;
        Ok(listeners.iter().map(|one| format!("{} {} {}", one.name, one.address, one.advertised)).collect())
    }

    #[test]
    fn listeners_are_matched_to_advertised_addresses_by_name() {
        let both = all("in://0.0.0.0:9092,out://0.0.0.0:19092", "out://localhost:19092, in://broker:9092");
        assert_eq!(both.expect("two"), ["in 0.0.0.0:9092 broker:9092", "out 0.0.0.0:19092 localhost:19092"]);
        assert_eq!(all("a:1", "").expect("itself"), [" a:1 a:1"]);
        assert_eq!(all("in://a:1", "other://b:2").expect("one of each"), ["in a:1 b:2"]);
        assert_eq!(all("in://a:1,out://a:2", "b").expect("one for both"), ["in a:1 b:0", "out a:2 b:0"]);
        assert_eq!(all("a", "b").expect("the usual port"), [" a:9092 b:0"]);
    }

    #[test]
    fn inconsistent_listeners_are_refused_with_the_reason() {
        let refused = |listening, advertised| all(listening, advertised).expect_err("refused");
        assert!(refused("a:1,b:2", "").contains("kafka_addr=b:2: must be under a name:// of its own"));
        assert!(refused("in://a:1,out://a:2", "out://b:2,far://c:3").contains("far://c:3: must be of a listener"));
        assert!(refused("in://a:1,out://0.0.0.0:2", "in://b:1").contains("0.0.0.0:2: must be an address that clients"));
        assert!(refused("in://a:port", "").contains("kafka_addr=in://a:port"));
        assert!(refused("", "").contains("at least one"));
    }

    #[test]
    fn a_wildcard_listener_advertises_loopback_in_dev_container_mode() {
        let listeners = Listener::all("0.0.0.0:9092", "", Mode::DevContainer).expect("127.0.0.1");
        assert_eq!(listeners[0].advertised.to_string(), "127.0.0.1:9092");
        let named = Listener::all("0.0.0.0:9092", "broker", Mode::DevContainer).expect("as it says");
        assert_eq!(named[0].advertised.to_string(), "broker:0");
    }
}
