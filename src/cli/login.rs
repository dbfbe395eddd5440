//! The login and TLS flags of the commands that talk to a node. They hold for the whole process.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::{ArgMatches, Args, FromArgMatches};

use crate::config::security::client::{ClientTls, Credentials, SaslLogin};
use crate::config::security::{Mechanism, Secret};
use crate::config::{blanks, boolean, file};
use crate::tls::client::ClientFiles;

/// The commands that use a Kafka port.
const KAFKA_COMMANDS: [&str; 8] = ["topic", "group", "txn", "bench", "relay", "user", "acl", "quota"];
/// The only subcommand of its command that uses a Kafka port.
const KAFKA_SUBCOMMAND: (&str, &str) = ("backup", "resume");
/// The commands that use the admin port, whose TLS has variables of its own.
const ADMIN_COMMANDS: [&str; 4] = ["cluster", "health", "link", "top"];
const ADMIN_VARIABLES: [(&str, &str); 4] = [
    ("tls", "KATOMIC_ADMIN_TLS"),
    ("tls_ca", "KATOMIC_ADMIN_TLS_CA"),
    ("tls_cert", "KATOMIC_ADMIN_TLS_CERT"),
    ("tls_key", "KATOMIC_ADMIN_TLS_KEY"),
];

static LOGIN: OnceLock<Login> = OnceLock::new();

// A doc comment here would replace the help text of each command.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Login and TLS")]
pub(super) struct Login {
    /// Log in as this user.
    #[arg(long, global = true, env = "KATOMIC_USER")]
    pub user: Option<String>,
    /// The user's password, or the token for OAUTHBEARER. Other users of this machine can see a flag, but not the
    /// variable.
    #[arg(long, global = true, env = "KATOMIC_PASSWORD", hide_env_values = true, allow_hyphen_values = true)]
    password: Option<String>,
    /// A file whose first line is the password or token. It is read again for each new login.
    #[arg(long, global = true, env = "KATOMIC_PASSWORD_FILE", value_name = "FILE", value_parser = parse_path)]
    password_file: Option<PathBuf>,
    /// SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER [default: SCRAM-SHA-256]
    #[arg(long, global = true, env = "KATOMIC_SASL_MECHANISM", value_name = "NAME")]
    sasl_mechanism: Option<String>,
    /// Use TLS. Implied by --tls-ca, --tls-cert and --tls-key.
    #[arg(long, global = true, env = "KATOMIC_TLS", value_parser = parse_flag, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_name = "true|false")]
    tls: Option<bool>,
    /// PEM file of the CA certificates to trust [default: the system's]
    #[arg(long, global = true, env = "KATOMIC_TLS_CA", value_name = "FILE", value_parser = parse_path)]
    tls_ca: Option<PathBuf>,
    /// PEM file of this client's certificate chain, for mutual TLS.
    #[arg(long, global = true, env = "KATOMIC_TLS_CERT", value_name = "FILE", value_parser = parse_path)]
    tls_cert: Option<PathBuf>,
    /// PEM file of this client's private key [default: --tls-cert]
    #[arg(long, global = true, env = "KATOMIC_TLS_KEY", value_name = "FILE", value_parser = parse_path)]
    tls_key: Option<PathBuf>,
    /// Sets an option by its rpk name: user, pass, sasl.mechanism, tls.enabled, tls.ca, tls.cert, tls.key; admin.tls.…
    /// for the admin port.
    #[arg(short = 'X', global = true, value_name = "KEY=VALUE")]
    options: Vec<String>,
}

/// Accepts the empty path of a variable that is set to nothing.
fn parse_path(value: &str) -> Result<PathBuf, std::convert::Infallible> {
    Ok(value.into())
}

fn read_password(path: &Path) -> Result<String, String> {
    let failed = |why: &dyn std::fmt::Display| format!("the password file {}: {why}", path.display());
    let text = file::read_text(path).map_err(|error| failed(&error))?;
    blanks::check_utf8(&text).map_err(|why| failed(&why))?;
    let first = text.split(['\r', '\n']).next().filter(|line| !line.is_empty());
    first.map(str::to_owned).ok_or_else(|| failed(&"its first line is empty"))
}

fn parse_flag(value: &str) -> Result<bool, &'static str> {
    if value.trim().is_empty() { Ok(false) } else { boolean::parse(value).ok_or("expected true or false") }
}

/// Adds the flags to the commands that talk to a node.
pub(super) fn add_flags(mut line: clap::Command) -> clap::Command {
    for name in KAFKA_COMMANDS {
        line = line.mut_subcommand(name, Login::augment_args);
    }
    line = line.mut_subcommand(KAFKA_SUBCOMMAND.0, |it| it.mut_subcommand(KAFKA_SUBCOMMAND.1, Login::augment_args));
    for name in ADMIN_COMMANDS {
        let own_variable = |command: clap::Command, (flag, variable)| command.mut_arg(flag, |flag| flag.env(variable));
        line = line.mut_subcommand(name, |command| {
            ADMIN_VARIABLES.into_iter().fold(Login::augment_args(command), own_variable)
        });
    }
    line
}

/// Takes the flags of the command that runs.
pub(super) fn install(matches: &ArgMatches) -> Result<(), String> {
    parse(matches)?.map_or(Ok(()), set)
}

/// Makes a login that of this process.
pub(super) fn set(login: Login) -> Result<(), String> {
    LOGIN.set(login).map_err(|_| "the login flags were read twice".to_owned())
}

/// Returns the flags of a command, if it talks to a node.
pub(super) fn parse(matches: &ArgMatches) -> Result<Option<Login>, String> {
    let Some((name, matches)) = matches.subcommand() else { return Ok(None) };
    let is_admin = ADMIN_COMMANDS.contains(&name);
    let matches = match matches.subcommand() {
        Some((below, matches)) if (name, below) == KAFKA_SUBCOMMAND => matches,
        _ if is_admin || KAFKA_COMMANDS.contains(&name) => matches,
        _ => return Ok(None),
    };
    let mut login = Login::from_arg_matches(matches).map_err(|error| error.to_string())?;
    for option in std::mem::take(&mut login.options) {
        login.apply(&option, is_admin)?;
    }
    if !is_admin && matches.get_one::<String>("bootstrap").is_some_and(|addresses| asks_for_tls(addresses)) {
        login.tls.get_or_insert(true);
    }
    // A secret from a file ends in a line break, which a node drops from its first user's password.
    if let (Some(user), Some(password)) = (&login.user, &mut login.password)
        && std::env::var("RP_BOOTSTRAP_USER").is_ok_and(|first| first == format!("{user}:{password}"))
    {
        password.truncate(password.trim_end_matches(['\r', '\n']).len());
    }
    login.finished().map(Some)
}

/// Returns whether an address in the list has one of Kafka's protocols with TLS in front.
fn asks_for_tls(addresses: &str) -> bool {
    let mut schemes = addresses.split(',').filter_map(|address| Some(address.trim().split_once("://")?.0));
    schemes.any(|scheme| ["SSL", "SASL_SSL"].iter().any(|secure| scheme.eq_ignore_ascii_case(secure)))
}

/// Returns the flags of this process.
pub(super) fn get() -> &'static Login {
    LOGIN.get_or_init(Login::default)
}

impl Login {
    /// Drops empty values, and checks the rest.
    fn finished(mut self) -> Result<Self, String> {
        for text in [&mut self.user, &mut self.password, &mut self.sasl_mechanism] {
            text.take_if(|text| text.is_empty());
        }
        for path in [&mut self.password_file, &mut self.tls_ca, &mut self.tls_cert, &mut self.tls_key] {
            path.take_if(|path| path.as_os_str().is_empty());
        }
        if self.tls_key.is_some() && self.tls_cert.is_none() {
            return Err("--tls-key needs --tls-cert".to_owned());
        }
        if self.password.is_some() && self.password_file.is_some() {
            return Err("give either a password (--password, KATOMIC_PASSWORD) or its file (--password-file, \
                        KATOMIC_PASSWORD_FILE), not both"
                .to_owned());
        }
        self.mechanism()?;
        // A pipe can be read only once.
        if let Some(pipe) = self.password_file.take_if(|path| path.exists() && !path.is_file()) {
            self.password = Some(read_password(&pipe)?);
        }
        Ok(self)
    }

    /// Returns this login for the Kafka port at `addresses`, changed by `options` in the form of `-X`.
    pub fn for_other_broker(&self, addresses: &str, options: &[String]) -> Result<Self, String> {
        let mut login = self.clone();
        if asks_for_tls(addresses) {
            login.tls = Some(true);
        }
        login.password_file.take_if(|_| options.iter().any(|option| option.starts_with("pass=")));
        for option in options {
            login.apply(option, false).map_err(|error| error.replacen("-X", "--vs-option", 1))?;
        }
        login.finished()
    }

    /// Applies one of rpk's options. As in rpk, `tls.…` is for the Kafka port and `admin.tls.…` for the admin port.
    fn apply(&mut self, option: &str, is_admin: bool) -> Result<(), String> {
        let (key, value) = option.split_once('=').ok_or("-X takes KEY=VALUE")?;
        let is_for_this_port = key.starts_with("admin.") == is_admin;
        match key.strip_prefix("admin.").filter(|rest| rest.starts_with("tls.")).unwrap_or(key) {
            "user" => self.user = Some(value.into()),
            "pass" => self.password = Some(value.into()),
            "sasl.mechanism" => self.sasl_mechanism = Some(value.into()),
            "tls.enabled" | "tls.ca" | "tls.cert" | "tls.key" if !is_for_this_port => {}
            "tls.enabled" => self.tls = Some(parse_flag(value).map_err(|expected| format!("-X {key}: {expected}"))?),
            "tls.ca" => self.tls_ca = Some(value.into()),
            "tls.cert" => self.tls_cert = Some(value.into()),
            "tls.key" => self.tls_key = Some(value.into()),
            "brokers" | "bootstrap.servers" => return Err(format!("-X {key} is not supported; use --brokers")),
            _ => return Err(format!("-X {key} is not supported; see --help")),
        }
        Ok(())
    }

    /// Returns this user's login for another port, which has TLS if `is_on` or if a file is given.
    pub fn with_tls(&self, is_on: bool, [tls_ca, tls_cert, tls_key]: [Option<PathBuf>; 3]) -> Self {
        Self { tls: is_on.then_some(true), tls_ca, tls_cert, tls_key, ..self.clone() }
    }

    /// Returns the SASL mechanism, or `None` if the flags ask for no login.
    pub fn mechanism(&self) -> Result<Option<Mechanism>, String> {
        let name = self.sasl_mechanism.as_deref().unwrap_or(Mechanism::ALL[0].0);
        let known = Mechanism::ALL.iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
        let mechanism = known.ok_or_else(|| format!("unknown SASL mechanism {name}"))?.1;
        match (&self.user, self.has_password()) {
            (None, false) if self.sasl_mechanism.is_none() => Ok(None),
            (user, true) if user.is_some() || mechanism == Mechanism::OAuthBearer => Ok(Some(mechanism)),
            _ => Err("a login needs both --user and --password, or KATOMIC_USER and KATOMIC_PASSWORD; \
                      --password-file can replace the password"
                .to_owned()),
        }
    }

    fn has_password(&self) -> bool {
        self.password.is_some() || self.password_file.is_some()
    }

    /// Returns the password. Each call reads its file, so that a command that runs for long follows a change.
    pub fn password(&self) -> Result<Option<String>, String> {
        self.password_file.as_deref().map_or_else(|| Ok(self.password.clone()), |path| read_password(path).map(Some))
    }

    /// Returns the TLS files and the login for a Kafka port.
    pub fn credentials(&self) -> Result<Credentials, String> {
        let login = |(mechanism, password)| SaslLogin {
            mechanism,
            user: self.user.clone().unwrap_or_default(),
            password: Secret(password),
        };
        Ok(Credentials {
            tls: self.tls().map(ClientTls::from),
            login: self.mechanism()?.zip(self.password()?).map(login),
        })
    }

    /// Returns whether the flags give this client a principal of its own.
    pub fn has_identity(&self) -> bool {
        self.has_password() || self.tls_cert.is_some()
    }

    /// Returns the files for TLS, or `None` if the flags ask for none.
    pub fn tls(&self) -> Option<ClientFiles<'_>> {
        let identity = self.tls_cert.as_deref().map(|chain| (chain, self.tls_key.as_deref().unwrap_or(chain)));
        let files = ClientFiles { truststore: self.tls_ca.as_deref(), identity };
        self.tls.unwrap_or(files.truststore.is_some() || identity.is_some()).then_some(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(path: &Path) -> Login {
        Login { user: Some("ann".to_owned()), password_file: Some(path.to_owned()), ..Login::default() }
    }

    #[test]
    fn a_password_file_is_read_at_each_login_without_its_line_break_or_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let login = with_file(file.path()).finished().unwrap();
        for (text, password) in [("a", "a"), ("b\n", "b"), ("\u{feff}c\r\n\r\n", "c"), (" d é \n", " d é ")] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(login.credentials().unwrap().login.unwrap().password.0, password);
        }
        let other = login.for_other_broker("a:1", &["pass=own".to_owned()]).unwrap();
        assert_eq!(other.password().unwrap().as_deref(), Some("own"));
        std::fs::write(&file, "\nsecret").unwrap();
        assert!(login.password().unwrap_err().ends_with("its first line is empty"));
        drop(file);
        assert!(login.has_identity() && login.password().unwrap_err().starts_with("the password file /"));
    }

    #[test]
    fn a_password_file_needs_a_user_and_excludes_a_password() {
        let error = |login: Login| login.finished().err().unwrap_or_default();
        let given = with_file(Path::new("missing"));
        assert!(error(Login { password: Some("a".to_owned()), ..given.clone() }).ends_with("not both"));
        assert_eq!(error(Login { password: Some(String::new()), ..given.clone() }), "");
        assert!(error(Login { user: None, ..given }).contains("needs both --user"));
    }
}
