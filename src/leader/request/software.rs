//! Recognises a client's library and its version by the software name and version of ApiVersions (KIP-511).
//!
//! Only the table in `habits` asks for the library, so that all rules agree on a wrapper.

use std::sync::Arc;

use crate::types::{BENCH_SOFTWARE, COMMAND_SOFTWARE, RELAY_SOFTWARE};

/// What a client has said of itself in ApiVersions v3 or later. The default is a client that has said nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Software(Option<Arc<Named>>);

#[derive(Debug, PartialEq, Eq)]
struct Named {
    sent: [Box<str>; 2],
    library: Library,
    version: [u32; 3],
}

impl Software {
    /// Recognises the library.
    pub fn new(name: &str, version: &str) -> Self {
        let library = Library::of(name, version);
        // During an upgrade, a follower of 0.6 passes on the version 2 for every client, and marks older ones so.
        let own = if name.ends_with("-before-2") { [0; 3] } else { library.version(version) };
        let named = || Arc::new(Named { sent: [name.into(), version.into()], library, version: own });
        Self((!name.is_empty()).then(named))
    }

    /// Returns the name and the version as the client has sent them.
    pub fn sent(&self) -> Option<[&str; 2]> {
        self.0.as_ref().map(|named| named.sent.each_ref().map(|word| &**word))
    }

    /// Returns the library and its own version.
    pub(super) fn release(&self) -> (Library, [u32; 3]) {
        self.0.as_ref().map_or((Library::Unnamed, [0; 3]), |named| (named.library, named.version))
    }
}

/// The newest version of this name, for tests.
#[cfg(any(test, feature = "simulation"))]
impl From<&str> for Software {
    fn from(name: &str) -> Self {
        Self::new(name, "99")
    }
}

/// A Kafka client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Library {
    Java,
    /// It, or one of its wrappers.
    Librdkafka,
    FranzGo,
    Sarama,
    KafkaPython,
    /// `katomic bench` and `katomic relay`.
    KatomicProducer,
    /// The other commands of `katomic`.
    KatomicCommand,
    /// Another name. It may still be librdkafka or franz-go, because applications can rename those.
    Unrecognised,
    /// The client has sent no name. KafkaJS is one: it stops at ApiVersions v2.
    Unnamed,
}

impl Library {
    fn of(name: &str, version: &str) -> Self {
        match name {
            "apache-kafka-java" => Self::Java,
            "kgo" => Self::FranzGo,
            "sarama" => Self::Sarama,
            "kafka-python" => Self::KafkaPython,
            BENCH_SOFTWARE | RELAY_SOFTWARE => Self::KatomicProducer,
            COMMAND_SOFTWARE => Self::KatomicCommand,
            _ if name.contains("rdkafka") || name.starts_with("confluent-kafka-") => Self::Librdkafka,
            // Karafka names the library only here.
            _ if version.contains("rdkafka-") => Self::Librdkafka,
            _ => Self::Unrecognised,
        }
    }

    /// Returns the library's own major, minor and patch version. What cannot be read is 0, and so counts as old.
    fn version(self, sent: &str) -> [u32; 3] {
        // Wrappers send `1.2.0-librdkafka-2.8.0`, with their own version first.
        let own = sent.rsplit("rdkafka-").next().unwrap_or(sent).trim_start_matches('v');
        let mut numbers = own.split(['.', '-']).map_while(|part| part.parse::<u32>().ok()).fuse();
        let [major, minor, patch] = [(); 3].map(|()| numbers.next().unwrap_or(0));
        // Confluent's 7.4 is Apache Kafka's 3.4.
        let is_confluents = self == Self::Java && (own.ends_with("-ccs") || own.ends_with("-ce"));
        [if is_confluents { major.saturating_sub(4) } else { major }, minor, patch]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapper_has_the_library_and_the_version_of_what_it_wraps() {
        for (name, sent, library, version) in [
            ("karafka", "v2.5.0-rdkafka-ruby-v0.21.0-librdkafka-v2.11.0", Library::Librdkafka, [2, 11, 0]),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", Library::Librdkafka, [2, 8, 0]),
            ("confluent-kafka-go", "2.6.1-RC2", Library::Librdkafka, [2, 6, 1]),
            ("librdkafka", "devel-9", Library::Librdkafka, [0, 0, 0]),
            ("apache-kafka-java", "7.6.1-ccs", Library::Java, [3, 6, 1]),
            ("kgo", "v1.22", Library::FranzGo, [1, 22, 0]),
            ("karafka", "v2.5.0", Library::Unrecognised, [2, 5, 0]),
        ] {
            assert_eq!((Library::of(name, sent), library.version(sent)), (library, version), "{name} {sent}");
        }
    }
}
