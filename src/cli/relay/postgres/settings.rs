//! Where PostgreSQL is and how to log in, from a URL and libpq's variables. No error repeats a value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use url::Url;

use crate::config::security::client::ClientTls;
use crate::tls::lenient::Verification;

const PORT: u16 = 5432;
/// Where Debian's and PostgreSQL's own builds have their sockets.
const SOCKET_FOLDERS: [&str; 2] = ["/var/run/postgresql", "/tmp"];
/// The URL's parameters, each with its variable.
const PARAMETERS: [(&str, &str); 10] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("dbname", "PGDATABASE"),
    ("options", "PGOPTIONS"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
];
/// With these, libpq would choose another server or protect the connection differently.
const UNSUPPORTED_VARIABLES: [&str; 6] =
    ["PGSERVICE", "PGHOSTADDR", "PGPASSFILE", "PGCHANNELBINDING", "PGREQUIREAUTH", "PGSSLCRL"];

/// How a connection uses TLS.
pub(super) struct Tls {
    pub is_required: bool,
    pub verification: Verification,
    pub files: ClientTls,
}

/// See the module. It is not `Debug`, because it has the password.
pub(in crate::cli::relay) struct Settings {
    /// Each host, or folder of a socket, with its port.
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) user: String,
    pub(super) password: Option<String>,
    pub(super) database: String,
    pub(super) options: Option<String>,
    pub(super) tls: Option<Tls>,
}

type Given = BTreeMap<&'static str, String>;

impl Settings {
    /// The URL's values take precedence over the variables.
    pub fn read(url: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        if let Some(name) = UNSUPPORTED_VARIABLES.into_iter().find(|name| variable(name).is_some()) {
            return Err(format!("the relay does not support {name}; unset it"));
        }
        let mut given = Given::from_iter(PARAMETERS.iter().filter_map(|(name, it)| Some((*name, variable(it)?))));
        if let Some(url) = url.map(str::trim).filter(|url| !url.is_empty()) {
            given.extend(of_url(url).map_err(|why| format!("--postgres: {why}"))?);
        }
        let user = given.remove("user").or_else(|| variable("USER"));
        let user =
            user.ok_or("no user for PostgreSQL: give --postgres postgresql://USER@HOST/DATABASE, or set PGUSER")?;
        Ok(Self {
            hosts: hosts(&given)?,
            tls: tls(&given)?,
            password: given.remove("password"),
            database: given.remove("dbname").unwrap_or_else(|| user.clone()),
            options: given.remove("options"),
            user,
        })
    }
}

fn of_url(text: &str) -> Result<Given, String> {
    const FORM: &str = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with %-escapes for special characters. \
                        For several hosts, add ?host=A,B";
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "postgres" | "postgresql"));
    // A password with `/`, `?` or `#` would otherwise be shown as a part of the host or the database.
    let is_plain = |url: &Url| url.has_authority() && url.fragment().is_none() && !url.path().contains('@');
    let url = url.filter(is_plain).ok_or(FORM)?;
    let port = url.port().map(|port| port.to_string()).unwrap_or_default();
    let mut parts = vec![
        ("host", url.host_str().unwrap_or("").trim_matches(['[', ']'])),
        ("port", &port),
        ("user", url.username()),
        ("password", url.password().unwrap_or("")),
        ("dbname", url.path().trim_start_matches('/')),
    ];
    // Unlike in a form, `+` is no space here.
    for pair in url.query().into_iter().flat_map(|query| query.split_terminator('&')) {
        let (name, value) = pair.split_once('=').ok_or(FORM)?;
        let names = PARAMETERS.map(|(name, _)| name);
        let known = names.into_iter().find(|known| *known == name);
        parts.push((known.ok_or_else(|| format!("the only parameters are {}", names.join(", ")))?, value));
    }
    let decoded = |(name, value)| Ok((name, percent_decode_str(value).decode_utf8().map_err(|_| FORM)?.into_owned()));
    parts.into_iter().filter(|(_, value)| !value.is_empty()).map(decoded).collect()
}

fn hosts(given: &Given) -> Result<Vec<(String, u16)>, String> {
    let ports = given.get("port").map_or(Ok(vec![PORT]), |it| it.split(',').map(|it| it.trim().parse()).collect());
    let ports = ports.map_err(|_| "PostgreSQL's port is no number from 0 to 65535")?;
    let has_socket = |folder: &&str| Path::new(&format!("{folder}/.s.PGSQL.{}", ports[0])).exists();
    let local = || SOCKET_FOLDERS.into_iter().find(has_socket).unwrap_or("localhost");
    let names = Vec::from_iter(given.get("host").map_or_else(local, String::as_str).split(',').map(str::trim));
    if ports.len() > 1 && ports.len() != names.len() {
        return Err("give one port for PostgreSQL, or one for each host".to_owned());
    }
    Ok(names.into_iter().map(str::to_owned).zip(ports.iter().copied().cycle()).collect())
}

fn tls(given: &Given) -> Result<Option<Tls>, String> {
    let path = |name| given.get(name).map(PathBuf::from);
    let trusts_system = given.get("sslrootcert").is_some_and(|it| it == "system");
    let truststore = path("sslrootcert").filter(|_| !trusts_system);
    let mode = given.get("sslmode").map_or(if trusts_system { "verify-full" } else { "prefer" }, String::as_str);
    let verification = match mode {
        "verify-full" => Verification::Full,
        _ if trusts_system => return Err("sslrootcert=system needs sslmode=verify-full".to_owned()),
        "disable" => return Ok(None),
        "allow" | "prefer" | "require" if truststore.is_none() => Verification::None,
        "allow" | "prefer" | "require" | "verify-ca" if truststore.is_some() => Verification::Chain,
        "verify-ca" => return Err("sslmode=verify-ca needs sslrootcert".to_owned()),
        _ => return Err("sslmode is one of disable, allow, prefer, require, verify-ca and verify-full".to_owned()),
    };
    let identity = match (path("sslcert"), path("sslkey")) {
        (None, None) => None,
        (chain, key) => Some(chain.zip(key).ok_or("give both sslcert and sslkey")?),
    };
    let files = ClientTls { truststore, identity, ..ClientTls::default() };
    Ok(Some(Tls { is_required: !matches!(mode, "allow" | "prefer"), verification, files }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(url: &str) -> Result<Settings, String> {
        let variables = BTreeMap::from([("PGUSER", "app"), ("PGHOST", "a, b"), ("PGPORT", "1,2"), ("PGSSLMODE", "")]);
        Settings::read(Some(url), |name| variables.get(name).map(|it| (*it).to_owned()))
    }

    #[test]
    fn the_url_takes_precedence_over_the_variables() {
        let plain = read("").unwrap();
        assert_eq!((plain.hosts, &*plain.database), (vec![("a".into(), 1), ("b".into(), 2)], "app"));
        assert!(!plain.tls.unwrap().is_required);
        let given = read("postgres://u%40x:p%2Fq+@[::1]:7/my%20db?sslmode=require&sslrootcert=/a+b.pem\n").unwrap();
        assert_eq!((&*given.user, given.password.as_deref(), &*given.database), ("u@x", Some("p/q+"), "my db"));
        assert_eq!(given.hosts, [("::1".into(), 7)]);
        let tls = given.tls.unwrap();
        assert_eq!((tls.verification, tls.files.truststore), (Verification::Chain, Some("/a+b.pem".into())));
    }

    #[test]
    fn no_error_shows_the_password() {
        for url in [
            "mysql://u:secret@h/d",
            "host=h password=secret",
            "postgres://u:secret@h:99999/d",
            "postgres://u:1/secret@h/d",
            "postgres://u:1#secret@h/d",
            "postgres://u:1?secret=@h/d",
            "postgres://u@h:1/d?sslmode=secret",
            "postgres://u:secret@h:1/d?sslcert=a",
        ] {
            assert!(read(url).err().is_some_and(|error| !error.contains("secret")), "{url}");
        }
    }
}
