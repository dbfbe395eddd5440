//! The addresses of the hosts, and a socket to one of them.

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, TcpKeepalive, Type};

use crate::cli::relay::postgres::connection::{Error, RESPONSE_WITHIN};
use crate::cli::relay::postgres::settings::{Host, Settings, Tcp};

/// Where Debian's and PostgreSQL's own builds have their sockets.
const SOCKET_FOLDERS: [&str; 2] = ["/var/run/postgresql", "/tmp"];
/// Keepalives let the kernel notice a vanished server while the relay only waits.
const KEEPALIVE_EVERY_SECONDS: u32 = 10;

/// One address of one host, or a Unix socket.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::cli::relay::postgres) struct Target {
    /// The host or the socket's folder, as the user has written it. It is empty if there is only `hostaddr`.
    pub(super) name: String,
    pub(super) port: u16,
    /// None for a Unix socket.
    pub(super) address: Option<SocketAddr>,
    /// The host that a line of the password file must name.
    pub(super) in_passfile: String,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) if self.name.is_empty() => address.fmt(f),
            Some(_) if self.name.contains(':') => write!(f, "[{}]:{}", self.name, self.port),
            _ => write!(f, "{}:{}", self.name, self.port),
        }
    }
}

/// Resolves the hosts now, and returns their addresses in libpq's order. An error names a host that has none.
pub(in crate::cli::relay::postgres) fn targets(settings: &Settings) -> Vec<Result<Target, String>> {
    let mut all = Vec::new();
    for host in &settings.hosts {
        match resolve(host) {
            Ok(targets) => all.extend(targets.into_iter().map(Ok)),
            Err(why) => all.push(Err(why)),
        }
    }
    if settings.shuffles_hosts {
        all.sort_by_cached_key(|_| getrandom::u32().unwrap_or_default());
    }
    all
}

fn resolve(&Host { ref name, address, port }: &Host) -> Result<Vec<Target>, String> {
    let target = |name: &str, address, in_passfile: &str| Target {
        name: name.into(),
        port,
        address,
        in_passfile: in_passfile.into(),
    };
    if let Some(address) = address {
        let in_passfile = if name.is_empty() { &address.to_string() } else { name };
        return Ok(vec![target(name, Some((address, port).into()), in_passfile)]);
    }
    let in_passfile = if name.is_empty() || name == SOCKET_FOLDERS[0] { "localhost" } else { name };
    let has_socket = |folder: &&str| Path::new(&socket_path(folder, port)).exists();
    let name = if name.is_empty() { SOCKET_FOLDERS.into_iter().find(has_socket).unwrap_or("localhost") } else { name };
    if name.starts_with(['/', '@']) {
        return Ok(vec![target(name, None, in_passfile)]);
    }
    let addresses = (name, port).to_socket_addrs().map_err(|error| format!("{name}:{port}: {error}"))?;
    Ok(addresses.map(|address| target(name, Some(address), in_passfile)).collect())
}

/// A leading `@` stands for Linux's abstract namespace.
fn socket_path(folder: &str, port: u16) -> String {
    let folder = folder.strip_prefix('@').map_or_else(|| folder.to_owned(), |name| format!("\0{name}"));
    format!("{folder}/.s.PGSQL.{port}")
}

impl Target {
    /// Returns a connected socket.
    pub(super) fn dial(&self, settings: &Settings, within: Duration) -> Result<Socket, Error> {
        let socket = if let Some(address) = &self.address {
            let socket = Socket::from(TcpStream::connect_timeout(address, within)?);
            tune(&socket, &settings.tcp).map_err(|error| Error::Other(format!("setting the keepalives: {error}")))?;
            socket
        } else {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.set_write_timeout(Some(within))?;
            socket.connect(&SockAddr::unix(socket_path(&self.name, self.port))?)?;
            if settings.peer.is_some() && peer(&socket) != settings.peer {
                return Err(Error::Login("the server does not run as the user that requirepeer names".to_owned()));
            }
            socket
        };
        socket.set_write_timeout(Some(RESPONSE_WITHIN))?;
        Ok(socket)
    }
}

fn tune(socket: &Socket, tcp: &Tcp) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    if tcp.has_keepalives {
        let seconds = |given: Option<u32>| {
            given.or(Some(KEEPALIVE_EVERY_SECONDS)).filter(|it| *it > 0).map(|it| Duration::from_secs(it.into()))
        };
        let keepalive = seconds(tcp.idle_seconds).into_iter().fold(TcpKeepalive::new(), TcpKeepalive::with_time);
        let keepalive = seconds(tcp.interval_seconds).into_iter().fold(keepalive, TcpKeepalive::with_interval);
        let keepalive = tcp.count.filter(|it| *it > 0).into_iter().fold(keepalive, TcpKeepalive::with_retries);
        socket.set_tcp_keepalive(&keepalive)?;
    }
    // Linux ignores the count of keepalives while this timeout is set.
    let usual = tcp.count.is_none().then_some(RESPONSE_WITHIN);
    let _timeout = tcp.user_timeout_ms.map(|it| Duration::from_millis(it.into())).or(usual);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(_timeout)?;
    Ok(())
}

/// Returns the system's user at the other end of a Unix socket.
fn peer(socket: &Socket) -> Option<String> {
    #[cfg(target_os = "linux")]
    let user = rustix::net::sockopt::socket_peercred(socket).ok()?.uid.as_raw().into();
    #[cfg(not(target_os = "linux"))]
    let user = nix::unistd::getpeereid(socket).ok()?.0;
    Some(nix::unistd::User::from_uid(user).ok()??.name)
}
