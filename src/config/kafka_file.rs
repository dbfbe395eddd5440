//! Reads Kafka's `server.properties`, and turns its names for a node's identity and addresses into flags.

use std::collections::{BTreeMap, BTreeSet};

use super::address::Address;
use super::{Choices, ConfigError, SettingValue, blanks};
use crate::types::trees::CollectTree;

/// Returns the values of a file. As in Java, a later value replaces an earlier one.
pub(super) fn parse(text: &str) -> BTreeMap<String, SettingValue> {
    pairs(text).into_iter().map(|(name, value)| (name, SettingValue::Text(value))).collect_tree()
}

/// Returns the names to which a file gives different values.
pub(crate) fn repeated(text: &str) -> BTreeSet<String> {
    let last = parse(text);
    let is_replaced = |(name, value): &(String, String)| last[name] != SettingValue::Text(value.clone());
    pairs(text).into_iter().filter(is_replaced).map(|(name, _)| name).collect_tree()
}

/// Fails if a character that cannot be seen changes a name or a value.
pub(crate) fn check_blanks(text: &str) -> Result<(), String> {
    blanks::check(text, |text| Ok(pairs(text).into_iter().map(|(name, it)| serde_json::json!({ name: it })).collect()))
}

/// Splits a file in the syntax of Java's `Properties` into names and values.
pub(super) fn pairs(text: &str) -> Vec<(String, String)> {
    let (mut all, mut lines) = (Vec::new(), text.lines().flat_map(|line| line.split('\r')).map(str::trim));
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut line = line.to_owned();
        // An odd number of backslashes at the end continues the line.
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let (name, rest) =
            line.split_at(line.find(|it: char| it == '=' || it == ':' || it.is_whitespace()).unwrap_or(line.len()));
        let rest = rest.trim_start();
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
        all.push((unescaped(name), unescaped(value)));
    }
    all
}

pub(super) fn unescaped(value: &str) -> String {
    let (mut out, mut letters) = (String::new(), value.chars());
    while let Some(letter) = letters.next() {
        out.extend(match (letter == '\\').then(|| letters.next()) {
            None => Some(letter),
            Some(Some('n')) => Some('\n'),
            Some(Some('r')) => Some('\r'),
            Some(Some('t')) => Some('\t'),
            Some(Some('u')) => {
                let code = u32::from_str_radix(&letters.by_ref().take(4).collect::<String>(), 16);
                Some(code.ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER))
            }
            Some(other) => other,
        });
    }
    out
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Returns Kafka's listeners as names and addresses, with `host` where they have none.
fn listeners(list: &str, host: &str) -> Vec<(String, String)> {
    let one = |item: &str| {
        let (name, address) = item.split_once("://").unwrap_or(("", item));
        (name.to_owned(), if address.starts_with(':') { format!("{host}{address}") } else { address.to_owned() })
    };
    items(list).map(one).collect()
}

fn joined(listeners: &[(String, String)]) -> Option<String> {
    let one = |(name, address): &(String, String)| match name.as_str() {
        "" => address.clone(),
        _ => format!("{name}://{address}"),
    };
    Some(listeners.iter().map(one).collect::<Vec<_>>().join(",")).filter(|list| !list.is_empty())
}

/// Returns the name that Kafka advertises for a listener without a host.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Some(name.trim()).filter(|name| !name.is_empty()).unwrap_or("localhost").to_owned()
}

/// Kafka's settings whose meaning depends on each other.
#[derive(Default)]
struct Network {
    listeners: String,
    advertised: String,
    controllers: String,
    voters: String,
}

/// Returns the sources, from the weakest to the strongest, with Kafka's names for flags moved from `set` to their
/// fields. A field that is given stays. Settings that depend on each other are merged first, so they may come from
/// different sources.
pub(crate) fn translated(sources: &[Choices], problems: &mut Vec<ConfigError>) -> Vec<Choices> {
    let split: Vec<_> = sources.iter().map(|source| source.without_network(problems)).collect();
    let last = |field: fn(&Network) -> &String, flag: fn(&Choices) -> bool| {
        let in_effect = split.iter().rev().take_while(|(source, _)| !flag(source));
        in_effect.map(|(_, network)| field(network)).find(|value| !value.is_empty()).cloned().unwrap_or_default()
    };
    let merged = Network {
        listeners: last(|it| &it.listeners, |source| source.kafka_addr.is_some()),
        advertised: last(|it| &it.advertised, |_| false),
        controllers: last(|it| &it.controllers, |_| false),
        voters: last(|it| &it.voters, |_| false),
    };
    let node_id = split.iter().rev().find_map(|(source, _)| source.node_id);
    let has_seeds = split.iter().any(|(source, _)| source.seeds.is_some());
    let translate = |(mut source, own): (Choices, Network)| {
        source.add_listeners(&own, &merged, node_id);
        source.drop_zookeeper(has_seeds);
        source
    };
    split.into_iter().map(translate).collect()
}

impl Choices {
    /// Returns the lists in which this source names Kafka listeners.
    pub(crate) fn listener_lists(&self) -> [String; 3] {
        let (own, network) = self.without_network(&mut Vec::new());
        [own.kafka_addr.unwrap_or_default(), network.listeners, network.advertised]
    }

    /// Translates the names that stand alone, and takes the others out.
    fn without_network(&self, problems: &mut Vec<ConfigError>) -> (Self, Network) {
        let mut set = BTreeMap::new();
        for (key, value) in self.set.iter().flat_map(|(key, value)| value.pairs(key)) {
            if set.insert(key.trim().to_ascii_lowercase(), value.clone()).is_some_and(|other| other != value) {
                problems.push(ConfigError::twice(&key, "another spelling of it"));
            }
        }
        if let [Some(node), Some(broker)] =
            ["node.id", "broker.id"].map(|name| set.get(name)?.trim().parse::<u64>().ok())
            && node != broker
        {
            problems.push(ConfigError::twice("node.id", "broker.id"));
        }
        if let Some(name) = set.get("controller.listener.names").and_then(|all| items(all).next()).map(str::to_owned) {
            set.entry("katomic.rpc.listener.name".to_owned()).or_insert(name);
        }
        let mut own = self.clone();
        let mut take = |names: &[&str]| {
            let given: Vec<String> = names.iter().filter_map(|name| set.remove(*name)).collect();
            given.into_iter().map(|value| value.trim().to_owned()).find(|value| !value.is_empty() && value != "-1")
        };
        let id = take(&["node.id", "broker.id"]);
        let id = id.and_then(|id| {
            id.parse().map_err(|_| problems.push(ConfigError::bad("node.id", &id, "a whole number"))).ok()
        });
        let dirs = take(&["log.dirs", "log.dir"]).unwrap_or_default();
        if items(&dirs).count() > 1 {
            problems.push(ConfigError::bad("log.dirs", &dirs, "one directory"));
        }
        own.node_id = own.node_id.or(id);
        own.data_dir = own.data_dir.or(items(&dirs).next().map(Into::into));
        own.rack = own.rack.or(take(&["broker.rack"]));
        let voters = take(&["controller.quorum.voters", "controller.quorum.bootstrap.servers"]).unwrap_or_default();
        let seeds: Vec<&str> = items(&voters).filter_map(|voter| voter.rsplit('@').next()).collect();
        own.seeds = own.seeds.or((!seeds.is_empty()).then(|| seeds.join(",")));
        let [listeners, advertised, controllers] = ["listeners", "advertised.listeners", "controller.listener.names"]
            .map(|it| take(&[it]).unwrap_or_default());
        own.set = set.into_iter().map(|(key, value)| (key, SettingValue::Text(value))).collect_tree();
        (own, Network { listeners, advertised, controllers, voters })
    }

    fn drop_zookeeper(&mut self, has_seeds: bool) {
        // Kafka 3's sample file names a ZooKeeper on the same machine, and means a single broker.
        let is_local = |host: &str| {
            Address::parse_or(host.split('/').next().unwrap_or(host), Some(2181)).is_ok_and(|at| at.is_loopback())
        };
        if let Some(SettingValue::Text(hosts)) = self.set.get("zookeeper.connect").cloned()
            && (has_seeds || items(&hosts).all(is_local))
        {
            self.set.remove("zookeeper.connect");
            self.set.insert("zookeeper.connect.unused".to_owned(), SettingValue::Text(hosts));
        }
    }

    /// Takes the clients' listeners as Kafka listeners, and the controller's as the port between nodes.
    fn add_listeners(&mut self, own: &Network, merged: &Network, node_id: Option<u64>) {
        if own.listeners.is_empty() && own.advertised.is_empty() {
            return;
        }
        let Network { advertised, controllers, voters, .. } = merged;
        let listening = if merged.listeners.is_empty() { &own.listeners } else { &merged.listeners };
        let is_controller = |(name, _): &(String, String)| items(controllers).any(|of| of.eq_ignore_ascii_case(name));
        let split = |list: &str, host: &str| listeners(list, host).into_iter().partition::<Vec<_>, _>(is_controller);
        let ((rpc, kafka), host) = (split(&own.listeners, "0.0.0.0"), host_name());
        let ((own_rpc, mut own_kafka), (usual_rpc, usual_kafka)) = (split(advertised, &host), split(listening, &host));
        // To Kafka, the letter case of a listener's name does not matter.
        for (name, _) in own_kafka.iter_mut().filter(|(name, _)| usual_kafka.iter().all(|(it, _)| it != name)) {
            if let Some((spelled, _)) = usual_kafka.iter().find(|(it, _)| it.eq_ignore_ascii_case(name)) {
                name.clone_from(spelled);
            }
        }
        let lacking = usual_kafka.into_iter().filter(|(name, _)| own_kafka.iter().all(|(own, _)| own != name));
        own_kafka.extend(lacking.collect::<Vec<_>>());
        let prefix = node_id.map(|id| format!("{id}@"));
        let as_voter = items(voters).find_map(|voter| voter.strip_prefix(prefix.as_deref()?)).map(str::to_owned);
        let usual_rpc = [usual_rpc, split(&own.listeners, &host).0].concat();
        let first = |listeners: Vec<(String, String)>| listeners.into_iter().next().map(|(_, address)| address);
        self.kafka_addr = self.kafka_addr.take().or(joined(&kafka));
        self.advertise_kafka_addr = self.advertise_kafka_addr.take().or(joined(&own_kafka));
        self.rpc_addr = self.rpc_addr.take().or(first(rpc));
        self.advertise_rpc_addr = self.advertise_rpc_addr.take().or(first(own_rpc)).or(as_voter).or(first(usual_rpc));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn config(text: &str) -> Result<Config, String> {
        Config::resolve(&[Choices { set: parse(text), ..Choices::default() }]).map_err(|error| error.to_string())
    }

    #[test]
    fn server_properties_are_parsed_with_java_properties_syntax() {
        let all = parse("# a\r\n ! b\r\na = 1\r\nb:x\\=y\\u00e9\r\nc 1,\\\r\n   2\r\nd\r\ne=back\\\\\r\n");
        let expected = [("a", "1"), ("b", "x=yé"), ("c", "1,2"), ("d", ""), ("e", "back\\")];
        assert_eq!(all, expected.map(|(name, value)| (name.to_owned(), SettingValue::Text(value.to_owned()))).into());
    }

    #[test]
    fn a_kraft_nodes_file_gives_its_identity_addresses_and_seeds() {
        let config = config(
            "process.roles=broker,controller\nnode.id=2\nbroker.rack=b\nlog.dirs=/data\n\
             controller.quorum.voters=1@a:9093,2@b:9093\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:9092,CONTROLLER://:9093\nadvertised.listeners=PLAINTEXT://b:9092\n",
        );
        let config = config.expect("valid");
        assert_eq!((config.node_id, config.rack.as_deref(), config.data_dir.to_str()), (2, Some("b"), Some("/data")));
        let [kafka] = &config.listeners[..] else { panic!("{:?}", config.listeners) };
        let addresses = [&kafka.address, &kafka.advertised, &config.rpc_addr, &config.advertise_rpc_addr];
        assert_eq!(addresses.map(ToString::to_string), ["0.0.0.0:9092", "b:9092", "0.0.0.0:9093", "b:9093"]);
        assert_eq!(config.seeds.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:9093", "b:9093"]);
    }

    #[test]
    fn kafkas_settings_mean_the_same_however_they_are_spread_over_two_sources() {
        let lines = [
            "node.id=2",
            "controller.quorum.voters=1@a:9093,2@b:9093",
            "controller.listener.names=CONTROLLER",
            "listeners=SASL_PLAINTEXT://:9092,PLAINTEXT://c:9094,CONTROLLER://:9093",
            "advertised.listeners=SASL_PLAINTEXT://b:19092",
            "zookeeper.connect=zk1:2181",
        ];
        let expected = config(&lines.join("\n")).expect("valid");
        for spread in 0..1 << lines.len() {
            let mut sources = [Choices::default(), Choices::default()];
            lines.iter().enumerate().for_each(|(at, line)| sources[(spread >> at) & 1].set.extend(parse(line)));
            assert_eq!(Config::resolve(&sources).as_ref(), Ok(&expected), "{spread:b}");
        }
    }

    #[test]
    fn zookeeper_clusters_controller_only_nodes_and_several_log_dirs_are_refused() {
        assert!(config("broker.id=0\nzookeeper.connect=localhost:2181/kafka").is_ok());
        assert!(config("zookeeper.connect=zk1:2181").unwrap_err().contains("--seeds"));
        assert!(config("process.roles=controller").unwrap_err().contains("every node is broker and controller"));
        assert!(config("log.dirs=/a,/b").unwrap_err().contains("one directory"));
    }
}
