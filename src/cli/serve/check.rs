//! `katomic config check`: shows what a node would run with. It writes nothing, and opens no port.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, Subcommand};
use serde_json::{Value, json};

use super::sources::{self, FLAGS, Resolved};
use super::{ServeArgs, start_logging, warn_of_unused};
use crate::cli::output::{Output, end, warn};
use crate::cli::redpanda::{self, Line};
use crate::config::security::http::{HttpListener, REGISTRY};
use crate::config::security::ports::{Port, Route, Verdict};
use crate::config::security::{ListenerSettings, PeerTls, Security, TlsSettings};
use crate::config::{Choices, Config, Mode, kafka_file};
use crate::types::settings::names::{self, BROKER_NAMES};

const CAVEAT: &str = "Not checked: whether the ports are free, and whether host names resolve.\n\
                      A running cluster may have further settings, logins and superusers: see `rpk cluster config`.";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ConfigCommand {
    /// Prints each value that a node would use with its source, and who can get in at each port. Exits with 2 if the
    /// node cannot start on this machine.
    ///
    /// It takes the flags, files and variables of `serve`, or a whole command line such as `redpanda start …`.
    #[command(args_override_self = true)]
    Check {
        #[command(flatten)]
        args: Box<ServeArgs>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

/// Translates Redpanda's command line, also after `config check`. Returns whether it was one.
pub(in crate::cli) fn understood(mut typed: Vec<OsString>) -> (Line, bool) {
    let mut check = Vec::new();
    if typed.get(1..3).is_some_and(|words| words == ["config", "check"]) {
        check.extend(typed.drain(1..3));
        check.extend(typed.extract_if(1.., |word| word == "--json"));
    }
    let mut line = redpanda::understood(typed);
    let [is_start, is_serve] = ["start", "serve"].map(|name| line.words.get(1).is_some_and(|word| word == name));
    if !check.is_empty() {
        line.words.splice(1..1 + usize::from(is_start || is_serve), check);
    }
    (line, is_start)
}

pub(in crate::cli) fn run(
    command: &ConfigCommand,
    matches: &ArgMatches,
    is_start: bool,
    ignored: &[String],
) -> ExitCode {
    let ConfigCommand::Check { args, json } = command;
    let args = args.as_typed(matches, is_start);
    let resolved = sources::resolve(&args);
    start_logging(Some("warn"));
    warn_of_unused(ignored, &resolved);
    resolved.config.warn_of_open_ports();
    resolved.config.warn_of_traps();
    let mut problems = resolved.all_problems();
    if resolved.findings.problems.is_empty() {
        problems.extend(crate::server::preflight::problems(&resolved.config, &resolved.sources));
    }
    problems.iter().for_each(|problem| warn(problem));
    // With a problem, defaults stand in for values, and would describe a node that never runs.
    let (settings, ports) =
        if problems.is_empty() { (values(&resolved), ports(&resolved.config)) } else { Default::default() };
    let data = json!({ "settings": settings, "ports": ports, "problems": problems });
    let tables =
        [(&["name", "source", "value"][..], settings), (&["port", "address", "tls", "login", "rights"], ports)];
    let text = tables.map(|(columns, rows)| Output::Rows(columns, rows).render(false) + "\n").concat() + CAVEAT + "\n";
    let code = end(Ok(Output::Document(if problems.is_empty() { text } else { String::new() }, data)), *json);
    if problems.is_empty() { code } else { ExitCode::from(2) }
}

fn joined<T: ToString>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Returns the values that have flags, each with whether `source` gives it.
fn fields(config: &Config, source: &Choices) -> [(&'static str, String, bool); 12] {
    let named = |name: &str, address| format!("{name}{}{address}", if name.is_empty() { "" } else { "://" });
    let mode = match config.mode {
        Mode::Dev => "dev",
        Mode::DevContainer => "dev-container",
        Mode::Production => "production",
    };
    let listening = joined(config.listeners.iter().map(|it| named(&it.name, &it.address)), ",");
    let advertised = joined(config.listeners.iter().map(|it| named(&it.name, &it.advertised)), ",");
    [
        ("data_dir", config.data_dir.display().to_string(), source.data_dir.is_some()),
        ("node_id", joined(config.is_node_id_given.then_some(config.node_id), ""), source.node_id.is_some()),
        ("kafka_addr", listening, source.kafka_addr.is_some()),
        ("advertise_kafka_addr", advertised, source.advertise_kafka_addr.is_some()),
        ("rpc_addr", config.rpc_addr.to_string(), source.rpc_addr.is_some()),
        ("advertise_rpc_addr", config.advertise_rpc_addr.to_string(), source.advertise_rpc_addr.is_some()),
        ("admin_addr", config.admin_addr.to_string(), source.admin_addr.is_some()),
        ("seeds", joined(&config.seeds, ","), source.seeds.is_some()),
        ("rack", joined(&config.rack, ""), source.rack.is_some()),
        ("mode", mode.to_owned(), source.mode.is_some()),
        ("unsafe_bypass_fsync", config.unsafe_bypass_fsync.to_string(), source.unsafe_bypass_fsync.is_some()),
        ("log", joined(&config.log, ""), source.log.is_some()),
    ]
}

/// Returns a row for each value. The defaults come first.
pub(super) fn values(Resolved { args, config, layers, .. }: &Resolved) -> Vec<Value> {
    let mut origins = BTreeMap::new();
    let flag = |name: &str| args.by_variable.get(name).cloned().unwrap_or(format!("--{}", name.replace('_', "-")));
    for ((layer, _), source) in layers.iter().zip(kafka_file::translated(&sources::choices(layers), &mut Vec::new())) {
        for (name, ..) in fields(config, &source).into_iter().filter(|(.., is_given)| *is_given) {
            origins.insert(name.to_owned(), if layer == FLAGS { flag(name) } else { layer.clone() });
        }
        for key in source.set.keys() {
            let origin = if layer == FLAGS && sources::is_from_variable(args, key) { "KATOMIC_SET" } else { layer };
            origins.insert(names::renamed(BROKER_NAMES, key.trim_start_matches("redpanda."), "").0, origin.to_owned());
        }
    }
    for (setting, name, lists) in args.of_http() {
        origins.extend(lists.iter().any(|list| !list.trim().is_empty()).then(|| (setting.to_owned(), flag(name))));
    }
    let mut settings = config.settings.all();
    settings.extend(config.settings.security.shown().map(|(name, value)| (name.to_owned(), value.to_owned())));
    let secrets = origins.keys().filter(|name| crate::config::settings::Settings::is_secret(name));
    settings.extend(secrets.map(|name| (name.clone(), "…".to_owned())));
    let own = fields(config, &Choices::default()).map(|(name, value, _)| (name.to_owned(), value));
    let mut all: Vec<_> = own.into_iter().chain(settings).collect();
    all.sort_by_key(|(name, _)| origins.contains_key(name));
    let row = |(name, value): &(String, String)| json!({ "name": name, "value": value, "source": origins.get(name).map_or("default", String::as_str) });
    all.iter().map(row).collect()
}

/// Returns a row for each port: how a client proves who it is, and what it may then do.
fn ports(config: &Config) -> Vec<Value> {
    let (security, _) = Security::examine(config);
    let superusers = format!("superusers ({})", joined(&security.super_users, ";"));
    let acls = security.policy.as_ref().filter(|policy| !policy.audit);
    let rights = match acls {
        None => "everything".to_owned(),
        Some(policy) if policy.allows_without_acl => format!("by ACLs, and all resources without one; {superusers}"),
        Some(_) => format!("by ACLs; {superusers}"),
    };
    let login = |tls: &Option<TlsSettings>, other: Option<String>| {
        let certificate = tls.as_ref().filter(|tls| tls.needs_certificate()).map(|_| "certificate".to_owned());
        Some(joined(certificate.into_iter().chain(other), " and "))
            .filter(|it| !it.is_empty())
            .unwrap_or("none".to_owned())
    };
    let row = |port: &str, address: &dyn ToString, tls: bool, login: &str, rights: &str| json!({ "port": port.trim(), "address": address.to_string(), "tls": tls, "login": login, "rights": rights });
    let mut rows = Vec::new();
    for (listener, ListenerSettings { tls, sasl, .. }) in config.listeners.iter().zip(&security.listeners) {
        let login = login(tls, sasl.as_ref().map(|sasl| joined(sasl.mechanisms.iter().map(|it| it.name()), ",")));
        rows.push(row(&format!("kafka {}", listener.name), &listener.address, tls.is_some(), &login, &rights));
    }
    for HttpListener { name, address, security: own, is_closed, service, .. } in &security.http {
        let ListenerSettings { tls, sasl, .. } = own;
        let login = login(
            tls,
            sasl.as_ref().map(|it| if it.oauth.is_some() { "password or token" } else { "password" }.into()),
        );
        let rights = match *service == REGISTRY {
            false => rights.clone(),
            true if config.settings.registry_authorization.unwrap_or(security.policy.is_some()) => {
                format!("by topic ACLs; {superusers}")
            }
            true if own.authenticates() => format!("all schemas; modes and hard deletes only for {superusers}"),
            true => "all schemas".to_owned(),
        };
        let (login, rights) = if *is_closed { ("closed", "nothing") } else { (&*login, &*rights) };
        rows.push(row(name, address, tls.is_some(), login, rights));
    }
    let (verdict, is_remote) =
        (security.verdict_at_start(config, Port::Admin(Route::Other)), !config.admin_addr.is_loopback());
    let is_closed = security.admin_requires_auth || (security.admin_takes_clients && acls.is_some());
    let guards_strangers = is_remote && matches!(verdict, Verdict::Superusers(_));
    let rights = match verdict {
        _ if is_closed => format!("only {superusers}; metrics and probes are open"),
        _ if guards_strangers => format!("from other machines only {superusers}; metrics and probes are open"),
        Verdict::OpenForFirstUser if is_remote => format!("everything, until one of the {superusers} has a password"),
        _ if security.are_users_open => "everything".to_owned(),
        _ => "everything; only superusers manage users, once one has a password".to_owned(),
    };
    let needs_password = security.admin_requires_auth || (guards_strangers && !is_closed);
    let login = login(&security.admin_tls, needs_password.then(|| "password".to_owned()));
    rows.push(row("admin", &config.admin_addr, security.admin_tls.is_some(), &login, &rights));
    rows.push(match security.peers.as_ref().filter(|peers| peers.step == PeerTls::Require) {
        _ if !config.listens_for_peers => row("rpc", &"", false, "closed", "nothing"),
        _ if security.verdict_at_start(config, Port::Peer) != Verdict::Open => {
            row("rpc", &config.rpc_addr, false, "closed", "nothing, unless the node is in a cluster already")
        }
        None => row("rpc", &config.rpc_addr, false, "none", "everything, as a node"),
        Some(peers) => {
            let named = peers.principals.iter().chain(&peers.hosts).map(String::as_str);
            let nodes = joined(peers.admits_self.then_some("self").into_iter().chain(named), ";");
            row("rpc", &config.rpc_addr, true, "certificate", &format!("only nodes ({nodes})"))
        }
    });
    rows
}
