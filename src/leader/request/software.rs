//! Recognises a client's library and its version by the software name and version of ApiVersions (KIP-511).
//!
//! Every rule that depends on the client's library asks this module, so that they all agree on a wrapper.

/// A Kafka client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Library {
    Java,
    /// It, or one of its wrappers.
    Librdkafka,
    FranzGo,
    Sarama,
    KafkaPython,
    KafkaJs,
    /// Another name. It may still be librdkafka or franz-go, because applications can rename those.
    Unrecognised,
    /// The client has sent no name.
    Unnamed,
}

impl Library {
    pub(crate) fn of(name: &str, version: &str) -> Self {
        match name {
            "" => Self::Unnamed,
            "apache-kafka-java" => Self::Java,
            "kgo" => Self::FranzGo,
            "sarama" => Self::Sarama,
            "kafka-python" => Self::KafkaPython,
            "kafkajs" => Self::KafkaJs,
            _ if name.contains("rdkafka") || name.starts_with("confluent-kafka-") => Self::Librdkafka,
            // Karafka names the library only here.
            _ if version.contains("rdkafka-") => Self::Librdkafka,
            _ => Self::Unrecognised,
        }
    }

    /// Returns the library's own major, minor and patch version. What cannot be read is 0, and so counts as old.
    pub(crate) fn version(self, sent: &str) -> [u32; 3] {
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
