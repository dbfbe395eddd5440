//! Finds the secured listeners that one source names, and that the merged configuration lacks.

use std::cell::RefCell;

use super::given::Reader;
use super::{Security, protocol, protocol_map};
use crate::config::Config;

/// Returns the names in a list of listeners that ask for TLS or SASL and do not get it. A listener may be replaced by
/// one of another name that is as secure, if that adds no open listener to a list without any.
pub(crate) fn dropped_listeners(list: &str, config: &Config) -> Vec<String> {
    let findings = RefCell::default();
    let from = Reader::new(&config.settings.security, &findings);
    let controller = from.text("katomic.rpc.listener.name").unwrap_or("controller");
    let map = protocol_map(from, &[], controller, &[]);
    let names = list.split(',').filter_map(|item| Some(item.split_once("://")?.0.trim()));
    let names = names.filter(|name| !name.eq_ignore_ascii_case(controller));
    let asked: Vec<_> = names.map(|it| (it, protocol(&map, &it.to_ascii_lowercase()).unwrap_or_default())).collect();
    let listeners = Security::examine(config).0.listeners;
    let given = || listeners.iter().map(|it| (it.tls.is_some(), it.sasl.is_some()));
    let covers = |given: (bool, bool), asked: (bool, bool)| given.0 >= asked.0 && given.1 >= asked.1;
    let opens = given().any(|given| asked.iter().all(|(_, asked)| !covers(given, *asked)));
    let is_dropped = |(name, uses): &&(&str, (bool, bool))| {
        let is_kept = config.listeners.iter().any(|it| it.name.eq_ignore_ascii_case(name));
        *uses != (false, false) && !is_kept && (opens || !given().any(|given| covers(given, *uses)))
    };
    asked.iter().filter(is_dropped).map(|(name, _)| (*name).to_owned()).collect()
}
