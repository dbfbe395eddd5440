//! libpq's parameters as text, from the connection string, a service file and the variables, in that order.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Each parameter of libpq 18, with its variable.
pub(super) const PARAMETERS: [(&str, &str); 50] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("fallback_application_name", ""),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("keepalives", ""),
    ("keepalives_count", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION"),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("scram_client_key", ""),
    ("scram_server_key", ""),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslpassword", ""),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("tcp_user_timeout", ""),
    ("user", "PGUSER"),
    // The rest has no effect: the relay sets these two itself,
    ("client_encoding", "PGCLIENTENCODING"),
    ("replication", ""),
    // compresses nothing, writes no keys to a file,
    ("sslcompression", "PGSSLCOMPRESSION"),
    ("sslkeylogfile", ""),
    // and refuses a server that asks for GSSAPI or OAuth.
    ("gssdelegation", "PGGSSDELEGATION"),
    ("gsslib", "PGGSSLIB"),
    ("krbsrvname", "PGKRBSRVNAME"),
    ("oauth_client_id", ""),
    ("oauth_client_secret", ""),
    ("oauth_issuer", ""),
    ("oauth_scope", ""),
];
/// The parameters whose values are secret.
pub(super) const SECRETS: [&str; 5] =
    ["password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key"];
/// Where Debian's libpq has the system's service file.
const SYSTEM_FOLDER: &str = "/etc/postgresql-common";

/// Returns the name if it is that of a parameter.
pub(super) fn parameter(name: &str) -> Option<&'static str> {
    PARAMETERS.into_iter().map(|(known, _)| known).find(|known| *known == name)
}

/// Returns a parameter's name for an error, with its variable.
pub(super) fn named(name: &str) -> String {
    let variable = PARAMETERS.iter().find(|(known, variable)| *known == name && !variable.is_empty());
    variable.map_or_else(|| name.to_owned(), |(_, variable)| format!("{name} ({variable})"))
}

/// See the module. An empty value hides those of later sources. It is not `Debug`, because it has the password.
#[derive(Default)]
pub(super) struct Given(BTreeMap<&'static str, String>);

impl Given {
    pub fn set(&mut self, name: &'static str, value: &str) {
        self.0.insert(name, value.to_owned());
    }

    /// Adds what the service and the variables say about the parameters that are not yet set.
    pub fn complete(&mut self, home: Option<&Path>, variable: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
        if let Some(service) = self.0.get("service").cloned().or_else(|| variable("PGSERVICE")) {
            let system = Path::new(&variable("PGSYSCONFDIR").unwrap_or(SYSTEM_FOLDER.into())).join("pg_service.conf");
            let usual = home.map(|it| it.join(".pg_service.conf")).filter(|it| it.exists());
            let own = variable("PGSERVICEFILE").map(PathBuf::from).or(usual);
            let mut files = own.into_iter().chain(Some(system).filter(|it| it.exists()));
            let missing = || format!("no service file has the {}", named("service"));
            while !self.add_service(&files.next().ok_or_else(missing)?, &service)? {}
        }
        for (name, from) in PARAMETERS.into_iter().filter(|(_, from)| !from.is_empty()) {
            if let Some(value) = variable(from) {
                self.0.entry(name).or_insert(value);
            }
        }
        if variable("PGREQUIRESSL").is_some_and(|it| it.starts_with('1')) {
            self.0.entry("sslmode").or_insert_with(|| "require".to_owned());
        }
        // After `user= password=…`, for example, the server's error would show the password as the user.
        let has_spilled = |(name, value): &(&&str, &String)| match **name {
            "host" | "user" | "dbname" => value.contains("://") || value.to_lowercase().contains("password="),
            name => !SECRETS.contains(&name) && SECRETS.iter().any(|it| value.starts_with(&format!("{it}="))),
        };
        let spilled = self.0.iter().find(has_spilled).map(|(name, _)| named(name));
        spilled
            .map_or(Ok(()), |name| Err(format!("{name} seems to hold a URL or a password; write an empty value as ''")))
    }

    /// Returns whether the file has the service.
    fn add_service(&mut self, path: &Path, service: &str) -> Result<bool, String> {
        let bytes = std::fs::read(path).map_err(|error| format!("the service file {}: {error}", path.display()))?;
        let (text, heading) = (String::from_utf8_lossy(&bytes), format!("[{service}]"));
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_ascii).zip(1..);
        let mut lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let is_found = lines.any(|(line, _)| line.starts_with(&heading));
        for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
            let pair = line.split_once('=').and_then(|(name, value)| Some((parameter(name)?, value)));
            let why = if line.starts_with("ldap") { "LDAP is not supported" } else { "expected PARAMETER=VALUE" };
            let wrong = || format!("{}, line {number}: {why}", path.display());
            let (name, value) = pair.filter(|(name, _)| *name != "service").ok_or_else(wrong)?;
            self.0.entry(name).or_insert_with(|| value.to_owned());
        }
        Ok(is_found)
    }

    /// Returns a value, even an empty one.
    pub fn raw(&self, name: &str) -> Option<&str> {
        debug_assert!(parameter(name).is_some(), "{name}");
        self.0.get(name).map(String::as_str)
    }

    /// Returns a value that is not empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|it| !it.is_empty())
    }

    /// Returns the items of a list with commas.
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.text(name).into_iter().flat_map(|it| it.split(',')).map(str::trim).collect()
    }

    /// Returns the meaning of a value that must be one of some words.
    pub fn choice<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<Option<T>, String> {
        let Some(value) = self.raw(name) else { return Ok(None) };
        let all = || Vec::from_iter(words.iter().map(|(word, _)| *word)).join(", ");
        let found = words.iter().find(|(word, _)| *word == value);
        found.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| format!("{} must be one of {}", named(name), all()))
    }

    /// Returns an integer. A negative one counts as 0.
    pub fn number(&self, name: &str) -> Result<Option<u32>, String> {
        let number = self.raw(name).map(|it| it.trim().parse::<i32>()).transpose();
        Ok(number.map_err(|_| format!("{} must be an integer", named(name)))?.map(|it| it.max(0).unsigned_abs()))
    }
}
