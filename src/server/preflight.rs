//! Finds what is sure to stop a valid configuration's start on this machine, without writing or listening.
//!
//! It may run beside the node, or before the node's name resolves. So a port or a directory that is in use is no
//! problem, and a host name is looked up only to compare two addresses with the same port.

use std::io;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::Access;

use super::protections::{Protections, Sources};
use super::{ServerError, options, upkeep};
use crate::config::Config;
use crate::config::address::Address;
use crate::config::security::Security;
use crate::disk::{Disk, RealDisk};
use crate::tls::PeerTransport;

/// Returns the problems of the addresses, the data directory and the store.
pub(crate) fn problems(config: &Config, sources: &Sources) -> Vec<String> {
    let (security, _) = Security::examine(config);
    let mut problems = of_addresses(config, &security);
    match usable_dir(&config.data_dir) {
        Err(source) => problems.push(ServerError::DataDir { path: config.data_dir.clone(), source }.to_string()),
        Ok(dir) => {
            let disk: Arc<dyn Disk> = Arc::new(RealDisk::default());
            let node_id = config.is_node_id_given.then_some(config.node_id);
            problems.extend(crate::log::start::check_directory(&disk, &dir, node_id).err().map(|it| it.to_string()));
            problems.extend(upkeep::recall_subjects(&PeerTransport::default(), &dir).err().map(|it| it.to_string()));
            problems.extend(Protections::of(config, &security, sources).check_copy(&dir).err());
            problems.extend(options::archiving(&config.settings.store, &dir).err());
        }
    }
    problems
}

/// Returns the absolute path of a directory that this user can write to, or create.
fn usable_dir(dir: &Path) -> io::Result<PathBuf> {
    let dir = std::path::absolute(dir)?;
    let is_missing = |path: &Path| path.symlink_metadata().is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
    let nearest = dir.ancestors().find(|path| !is_missing(path)).unwrap_or(&dir);
    let mut found = nearest.canonicalize()?;
    if !found.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    // `access` tells root that these can be written.
    if found.starts_with("/proc") || found.starts_with("/sys") {
        return Err(io::ErrorKind::ReadOnlyFilesystem.into());
    }
    rustix::fs::access(&found, Access::WRITE_OK | Access::EXEC_OK)?;
    found.extend(dir.components().skip(nearest.components().count()));
    Ok(found)
}

/// A port that the node would have opened. Its IP address is unknown if its name does not resolve.
struct Bound<'a> {
    what: &'static str,
    address: &'a Address,
    ip: Option<IpAddr>,
}

impl Bound<'_> {
    fn covers(&self, other: &Self) -> bool {
        let has_host = match self.ip.zip(other.ip) {
            Some((own, other)) => own == other || (own.is_unspecified() && (own.is_ipv6() || other.is_ipv4())),
            None => self.address.is_unspecified() || self.address.host.eq_ignore_ascii_case(&other.address.host),
        };
        has_host && self.address.port == other.address.port
    }
}

/// Goes through the addresses in the order in which the node binds them.
fn of_addresses(config: &Config, security: &Security) -> Vec<String> {
    let mut all = vec![("admin", &config.admin_addr)];
    all.extend(config.listeners.iter().map(|listener| ("kafka", &listener.address)));
    all.extend(config.listens_for_peers.then_some(("rpc", &config.rpc_addr)));
    let first_http = all.len();
    all.extend(security.http.iter().filter(|it| !it.is_closed).map(|it| (it.service.name, &it.address)));
    let (mut bound, mut problems) = (Vec::new(), Vec::new());
    for (at, &(what, address)) in all.iter().enumerate() {
        let is_shared = address.port != 0 && all.iter().filter(|(_, it)| it.port == address.port).count() > 1;
        let checked =
            check_host(address).and_then(|()| if is_shared { take(what, address, &mut bound) } else { Ok(()) });
        match checked.map_err(|source| ServerError::Listen { what, address: address.to_string(), source }) {
            Ok(()) => {}
            Err(error) if at >= first_http && config.is_redpanda_start => {
                tracing::warn!(%error, "an HTTP listener stays closed");
            }
            Err(error) => problems.push(error.to_string()),
        }
    }
    problems
}

/// Fails unless this machine has the address.
fn check_ip(ip: IpAddr) -> io::Result<()> {
    UdpSocket::bind((ip, 0)).map(drop)
}

fn check_host(Address { host, .. }: &Address) -> io::Result<()> {
    // An IPv6 address may name its interface.
    let is_scoped = host.split_once('%').is_some_and(|(ip, _)| ip.parse::<IpAddr>().is_ok());
    let is_name = host.chars().all(|it| it.is_alphanumeric() || "._-".contains(it));
    let numbers: Option<Vec<u32>> = host.split('.').map(|part| part.parse().ok()).collect();
    let is_mistyped = numbers.is_some_and(|all| all.len() > 4 || (all.len() == 4 && all.iter().any(|it| *it > 255)));
    match host.parse() {
        Ok(ip) => check_ip(ip),
        Err(_) if is_scoped || (is_name && !is_mistyped) => Ok(()),
        Err(_) => Err(io::Error::other("it has neither a host name nor an IP address")),
    }
}

/// Adds the first of a host's IP addresses that is still free, as binding does.
fn take<'a>(what: &'static str, address: &'a Address, bound: &mut Vec<Bound<'a>>) -> io::Result<()> {
    let resolved = (address.host.as_str(), address.port).to_socket_addrs().into_iter().flatten();
    let mut ips = resolved.map(|it| it.ip()).filter(|ip| check_ip(*ip).is_ok());
    let mut own = Bound { what, address, ip: ips.next() };
    while let Some(other) = bound.iter().find(|it| it.covers(&own) || own.covers(it)) {
        let taken = || io::Error::other(format!("the {} address {} has that port too", other.what, other.address));
        own.ip = Some(ips.next().ok_or_else(taken)?);
    }
    bound.push(own);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_can_never_resolve_is_refused() {
        let is_valid = |host: &str| check_host(&Address { host: host.to_owned(), port: 1 }).is_ok();
        assert_eq!(["pod-0.my_service", "0", "fe80::1%eth0"].map(is_valid), [true; 3]);
        assert_eq!(["${POD_IP}", "10.0.0.256", "0.0.0.0.0"].map(is_valid), [false; 3]);
    }
}
