//! Where PostgreSQL is and how to log in, by libpq's rules (docs/reference/relay-connection.md). No error repeats a
//! password.

mod given;
mod grammar;
mod password;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{Uid, User};
use rustls::version::{TLS12, TLS13};

use crate::cli::output::warn;
use crate::config::security::Secret;
use crate::tls::lenient::{self, Verification};
use crate::types::RELAY_SOFTWARE;
use given::{Given, named};
use password::Password;

const PORT: u16 = 5432;
/// The words of `require_auth`.
const METHODS: [&str; 7] = ["password", "md5", "gss", "sspi", "scram-sha-256", "oauth", "none"];

/// One server of the user's list.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Host {
    /// A name, an address, or the folder of a socket. It is empty if `host` does not say.
    pub name: String,
    /// `hostaddr`, which saves the look-up of the name.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// How much a protection is wanted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wish {
    Disable,
    /// Only if it does not work without.
    Allow,
    Prefer,
    Require,
}

/// `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Wanted {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
}

/// The options of a TCP socket. None leaves the relay's default, and 0 takes the system's.
pub(super) struct Tcp {
    pub has_keepalives: bool,
    pub idle_seconds: Option<u32>,
    pub interval_seconds: Option<u32>,
    pub count: Option<u32>,
    pub user_timeout_ms: Option<u32>,
}

/// See the module. It is not `Debug`, because it has the password.
pub(in crate::cli::relay) struct Settings {
    pub(super) hosts: Vec<Host>,
    pub(super) shuffles_hosts: bool,
    pub(super) wanted: Wanted,
    /// The deadline of a whole login at one address.
    pub(super) connect_within: Option<Duration>,
    pub(super) tcp: Tcp,
    pub(super) user: String,
    pub(super) password: Password,
    pub(super) database: String,
    pub(super) options: Option<String>,
    pub(super) application: String,
    /// Whether the protocol must be 3.2 instead of 3.0.
    pub(super) needs_new_protocol: bool,
    pub(super) encryption: Wish,
    pub(super) tls: lenient::Options,
    /// Whether the server must ask for the client's certificate.
    pub(super) needs_certificate: bool,
    pub(super) binding: Wish,
    /// The ways in which the server may authenticate the relay, in the words of `require_auth`.
    pub(super) methods: Vec<&'static str>,
    /// The system's user that must own the other end of a Unix socket.
    pub(super) peer: Option<String>,
}

impl Settings {
    /// Reads a connection string, the service that it names, and the variables. `password_file` holds only a password.
    pub fn read(
        text: Option<&str>,
        password_file: Option<PathBuf>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut given = grammar::parse(text.unwrap_or("")).map_err(|why| format!("--postgres: {why}"))?;
        let (account, filled) = (|| User::from_uid(Uid::effective()).ok().flatten(), |it: &String| !it.is_empty());
        let home = variable("HOME").filter(filled).map(PathBuf::from).or_else(|| Some(account()?.dir));
        given.complete(home.as_deref(), &variable)?;
        refuse_unsupported(&given)?;
        let owned = |name| given.text(name).map(str::to_owned);
        let user = owned("user").or_else(|| Some(account()?.name)).or_else(|| variable("USER").filter(filled));
        let user =
            user.ok_or("no user for PostgreSQL: give --postgres postgresql://USER@HOST/DATABASE, or set PGUSER")?;
        let (encryption, tls) = tls(&given, home.as_deref())?;
        let bindings = [("disable", Wish::Disable), ("prefer", Wish::Prefer), ("require", Wish::Require)];
        let application = owned("application_name").or_else(|| owned("fallback_application_name"));
        Ok(Self {
            hosts: hosts(&given)?,
            shuffles_hosts: given.choice("load_balance_hosts", &[("disable", false), ("random", true)])? == Some(true),
            wanted: wanted(&given)?,
            connect_within: given
                .number("connect_timeout")?
                .filter(|it| *it > 0)
                .map(|it| Duration::from_secs(it.into())),
            tcp: Tcp {
                has_keepalives: given.number("keepalives")? != Some(0),
                idle_seconds: given.number("keepalives_idle")?,
                interval_seconds: given.number("keepalives_interval")?,
                count: given.number("keepalives_count")?,
                user_timeout_ms: given.number("tcp_user_timeout")?,
            },
            password: password(&given, password_file, home.as_deref())?,
            database: owned("dbname").unwrap_or_else(|| user.clone()),
            user,
            options: owned("options"),
            application: application.unwrap_or_else(|| RELAY_SOFTWARE.to_owned()),
            needs_new_protocol: needs_new_protocol(&given)?,
            encryption,
            tls,
            needs_certificate: given.raw("sslcertmode") == Some("require"),
            binding: given.choice("channel_binding", &bindings)?.unwrap_or(Wish::Prefer),
            methods: methods(&given)?,
            peer: owned("requirepeer"),
        })
    }

    /// Returns how many hosts the user has listed.
    pub fn host_count(&self) -> usize {
        self.hosts.len()
    }
}

fn refuse_unsupported(given: &Given) -> Result<(), String> {
    if given.choice("gssencmode", &[("disable", false), ("prefer", false), ("require", true)])? == Some(true) {
        return Err(format!("{} is require, but the relay has no GSSAPI; use sslmode instead", named("gssencmode")));
    }
    let key = ["scram_client_key", "scram_server_key"].into_iter().find(|it| given.raw(it).is_some());
    key.map_or(Ok(()), |name| Err(format!("the relay does not support {name}; give the password")))
}

fn hosts(given: &Given) -> Result<Vec<Host>, String> {
    let (names, addresses, ports) = (given.list("host"), given.list("hostaddr"), given.list("port"));
    if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
        return Err(format!("give one {} for each {}", named("hostaddr"), named("host")));
    }
    let count = names.len().max(addresses.len()).max(1);
    if ports.len() > 1 && ports.len() != count {
        return Err("give one port for PostgreSQL, or one for each host".to_owned());
    }
    let host = |at: usize| {
        let address = addresses.get(at).filter(|it| !it.is_empty()).map(|it| it.parse()).transpose();
        let port = ports.get(at).or(ports.first()).filter(|it| !it.is_empty()).map_or(Some(PORT), |it| it.parse().ok());
        Ok(Host {
            name: names.get(at).copied().unwrap_or_default().to_owned(),
            address: address.map_err(|_| format!("{} must be an IP address", named("hostaddr")))?,
            port: port.filter(|it| *it > 0).ok_or("PostgreSQL's port is no number from 1 to 65535")?,
        })
    };
    (0..count).map(host).collect()
}

fn wanted(given: &Given) -> Result<Wanted, String> {
    let words = [
        ("any", Wanted::Any),
        ("read-write", Wanted::ReadWrite),
        ("read-only", Wanted::ReadOnly),
        ("primary", Wanted::Primary),
        ("standby", Wanted::Standby),
        ("prefer-standby", Wanted::Any),
    ];
    Ok(given.choice("target_session_attrs", &words)?.unwrap_or(Wanted::Any))
}

fn password(given: &Given, file: Option<PathBuf>, home: Option<&Path>) -> Result<Password, String> {
    if let Some(path) = file {
        path.metadata().map_err(|error| format!("the password file {}: {error}", path.display()))?;
        return Ok(Password::File(path));
    }
    let table = || given.text("passfile").map(PathBuf::from).or_else(|| Some(home?.join(".pgpass")));
    let password = given.text("password").map(|it| Password::Given(it.to_owned().into()));
    Ok(password.or_else(|| table().map(Password::Table)).unwrap_or(Password::None))
}

fn needs_new_protocol(given: &Given) -> Result<bool, String> {
    let is_new = |name| given.choice(name, &[("3.0", false), ("3.2", true), ("latest", true)]);
    match (is_new("min_protocol_version")?, is_new("max_protocol_version")?) {
        (Some(true), Some(false)) => Err("min_protocol_version is above max_protocol_version".to_owned()),
        (least, _) => Ok(least == Some(true)),
    }
}

fn methods(given: &Given) -> Result<Vec<&'static str>, String> {
    let Some(list) = given.text("require_auth") else { return Ok(METHODS.to_vec()) };
    let (is_negated, words) = (list.starts_with('!'), Vec::from_iter(list.split(',')));
    let is_listed = |method: &&str| words.contains(&&*format!("{}{method}", if is_negated { "!" } else { "" }));
    if METHODS.into_iter().filter(is_listed).count() != words.len() {
        let (name, all) = (named("require_auth"), METHODS.join(", "));
        return Err(format!("{name} must list some of {all}, each once, and either all or none with a leading !"));
    }
    Ok(METHODS.into_iter().filter(|it| is_listed(it) != is_negated).collect())
}

fn tls(given: &Given, home: Option<&Path>) -> Result<(Wish, lenient::Options), String> {
    let modes = [
        ("disable", (Wish::Disable, Verification::IfPossible)),
        ("allow", (Wish::Allow, Verification::IfPossible)),
        ("prefer", (Wish::Prefer, Verification::IfPossible)),
        ("require", (Wish::Require, Verification::IfPossible)),
        ("verify-ca", (Wish::Require, Verification::Chain)),
        ("verify-full", (Wish::Require, Verification::Full)),
    ];
    let is_system = given.text("sslrootcert") == Some("system");
    let usual = if is_system { (Wish::Require, Verification::Full) } else { (Wish::Prefer, Verification::IfPossible) };
    let (wish, verification) = given.choice("sslmode", &modes)?.unwrap_or(usual);
    if is_system && verification != Verification::Full {
        return Err("sslrootcert=system needs sslmode=verify-full".to_owned());
    }
    let is_direct = given.choice("sslnegotiation", &[("postgres", false), ("direct", true)])? == Some(true);
    if is_direct && wish != Wish::Require {
        return Err("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full".to_owned());
    }
    let sends = given.choice("sslcertmode", &[("disable", false), ("allow", true), ("require", true)])? != Some(false);
    let path = |name: &str| given.text(name).map(PathBuf::from);
    let at_home = |file| Some(home?.join(".postgresql").join(file));
    let has_own_lists = is_system || path("sslcrldir").is_some();
    let options = lenient::Options {
        verification,
        authorities: path("sslrootcert").or_else(|| at_home("root.crt")).filter(|_| !is_system),
        trusts_system: is_system || verification == Verification::Full && path("sslrootcert").is_none(),
        revocations: path("sslcrl").or_else(|| at_home("root.crl").filter(|_| !has_own_lists)),
        revocations_folder: path("sslcrldir"),
        certificate: path("sslcert").or_else(|| at_home("postgresql.crt")).filter(|_| sends),
        key: path("sslkey").or_else(|| at_home("postgresql.key")),
        key_password: given.text("sslpassword").map(|it| Secret(it.to_owned())),
        versions: tls_versions(given)?,
        sends_name: given.raw("sslsni").is_none_or(|it| it.starts_with('1')),
        is_direct,
    };
    // libpq goes on without these files, and says nothing.
    let is_missing = |name: &&str| path(name).is_some_and(|it| !it.exists());
    let optional =
        ["sslcrl", "sslcert"].into_iter().chain((verification == Verification::IfPossible).then_some("sslrootcert"));
    for name in optional.filter(|_| wish != Wish::Disable).filter(is_missing) {
        warn(&format!("the file of {} does not exist, so the relay goes on without it", named(name)));
    }
    Ok((wish, options))
}

fn tls_versions(given: &Given) -> Result<Vec<&'static rustls::SupportedProtocolVersion>, String> {
    const NAMES: [&str; 4] = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
    let minor = |name, usual| {
        let position = |value| NAMES.iter().position(|it| it.eq_ignore_ascii_case(value));
        let wrong = || format!("{} must be one of {}", named(name), NAMES.join(", "));
        given.text(name).map_or(Some(usual), position).ok_or_else(wrong)
    };
    let range = minor("ssl_min_protocol_version", 2)?..=minor("ssl_max_protocol_version", 3)?;
    let versions = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| range.contains(minor));
    let versions = Some(Vec::from_iter(versions.map(|(_, version)| version))).filter(|it| !it.is_empty());
    Ok(versions.ok_or("ssl_min_protocol_version and ssl_max_protocol_version must allow TLSv1.2 or TLSv1.3")?)
}

#[cfg(test)]
mod tests;
