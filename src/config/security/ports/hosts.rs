//! The host names under which the HTTP ports serve anonymous requests.
//!
//! A web page whose name begins to lead to this node is its own origin there, and its GET has no `Origin`. But its
//! `Host` still has that name, which public DNS must have served.

use std::net::IpAddr;

use super::super::http::HttpListener;
use crate::config::Config;

/// The ends of names that public DNS cannot serve.
const PRIVATE: [&str; 4] = [".svc", ".local", ".localhost", ".internal"];

/// The node's own names and those of `katomic.page.hosts`, in lower case and without a final dot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hosts(Vec<String>);

fn normalized(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns the name or the address in `host[:port]`, if that is well-formed.
fn name_in(authority: &[u8]) -> Option<String> {
    let text = str::from_utf8(authority).ok()?;
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|it| it.is_ascii_digit());
    let host = text.rsplit_once(':').filter(has_port).map_or(text, |(host, _)| host);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        // An address may name its interface.
        Some(inner) => inner.split('%').next()?.parse::<IpAddr>().ok().map(|ip| ip.to_string()),
        None => host.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it)).then(|| normalized(host)),
    }
}

impl Hosts {
    pub(super) fn of(config: &Config, http: &[HttpListener]) -> Self {
        let of_kafka = config.listeners.iter().flat_map(|it| [&it.address, &it.advertised]);
        let of_http = http.iter().flat_map(|it| it.advertised.iter().chain([&it.address]));
        let own = of_kafka.chain(of_http).chain([&config.admin_addr, &config.rpc_addr, &config.advertise_rpc_addr]);
        let listed = config.settings.page_hosts.split([',', ' ']).filter_map(|host| {
            let url = if host.contains("://") { host.to_owned() } else { format!("http://{host}") };
            Some(normalized(url::Url::parse(&url).ok()?.host_str()?))
        });
        Self(own.map(|address| normalized(&address.host)).chain(listed).collect())
    }

    /// Returns whether another site may own one of the hosts that a request names, in its target or its headers.
    /// `is_certified` says whether the port's own certificate is for a name.
    pub fn is_any_foreign<'a>(
        &self,
        named: impl IntoIterator<Item = &'a [u8]>,
        is_certified: impl Fn(&str) -> bool,
    ) -> bool {
        let is_own = |name: String| {
            !name.contains('.')
                || name.parse::<IpAddr>().is_ok()
                || PRIVATE.iter().any(|end| name.ends_with(end))
                || self.0.contains(&name)
                || is_certified(&name)
        };
        !named.into_iter().all(|authority| name_in(authority).is_some_and(is_own))
    }
}
