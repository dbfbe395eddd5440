//! Parses `host:port`, with an optional listener name in front as Redpanda writes it: `internal://host:port`.

/// Where to listen or to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Host name or IP address; IPv6 without brackets.
    pub host: String,
    /// Port; 0 lets the system choose (tests).
    pub port: u16,
}

impl Address {
    /// Parses one address.
    ///
    /// # Errors
    /// A description of the expected form.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        Self::parse_or(text, None)
    }

    /// Parses one address, using `port` if the text has none.
    ///
    /// # Errors
    /// A description of the expected form.
    pub fn parse_or(text: &str, port: Option<u16>) -> Result<Self, &'static str> {
        const EXPECTED: &str = "one host:port (a name:// in front is accepted)";
        let bare = text.split_once("://").map_or(text, |(_, rest)| rest);
        let (host, port) = match (bare.rsplit_once(':'), port) {
            (Some((host, port)), _) if !port.ends_with(']') => (host, port.parse().map_err(|_| EXPECTED)?),
            (_, Some(port)) => (bare, port),
            (_, None) => return Err(EXPECTED),
        };
        let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        // Commas separate the addresses in a list, so a host cannot contain one.
        if host.is_empty() || host.contains(',') {
            return Err(EXPECTED);
        }
        Ok(Self { host: host.into(), port })
    }

    /// Returns whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Returns whether the host means "all interfaces". One can listen on such an address, but not connect to it.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_listener_name_prefix_or_ipv6_brackets() {
        for (text, host, port) in [
            ("127.0.0.1:9092", "127.0.0.1", 9092),
            ("internal://broker:19092", "broker", 19092),
            ("[::1]:9092", "::1", 9092),
        ] {
            let address = Address::parse(text).expect(text);
            assert_eq!((address.host.as_str(), address.port), (host, port));
        }
        assert_eq!(Address::parse("[::1]:1").expect("valid").to_string(), "[::1]:1");
    }

    #[test]
    fn a_malformed_address_is_refused() {
        for text in ["", "host", ":9092", "host:port", "host:70000", "a:1,b:2"] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_address_without_a_port_gets_the_default_port() {
        for (text, host, port) in
            [("a", "a", 7), ("x://a", "a", 7), ("a:1", "a", 1), ("[::1]", "::1", 7), ("[::1]:1", "::1", 1)]
        {
            let address = Address::parse_or(text, Some(7)).expect(text);
            assert_eq!((address.host.as_str(), address.port), (host, port));
        }
        assert!(Address::parse_or("", Some(7)).is_err());
        assert!(Address::parse_or("a:port", Some(7)).is_err());
    }
}
