//! The profiles of `rpk.yaml`, and `rpk profile`. Redpanda's rpk reads the same file.

use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::{Value, json};

use super::print::{Format, plain, table};
use super::{assignments, key_and_value, yaml};
use crate::config::boolean;

/// The format of a new file. rpk reads every version up to its own.
const VERSION: u8 = 1;
/// The sections of a profile with addresses and logins.
const PORTS: [&str; 3] = ["kafka_api", "admin_api", "schema_registry"];
/// The options of `-X`, and their places in a profile. Those for TLS also exist for the other two ports.
const PLACES: [(&str, &str); 10] = [
    ("brokers", "kafka_api.brokers"),
    ("admin.hosts", "admin_api.addresses"),
    ("registry.hosts", "schema_registry.addresses"),
    ("user", "kafka_api.sasl.user"),
    ("pass", "kafka_api.sasl.password"),
    ("sasl.mechanism", "kafka_api.sasl.mechanism"),
    ("tls.enabled", "kafka_api.tls.enabled"),
    ("tls.ca", "kafka_api.tls.ca_file"),
    ("tls.cert", "kafka_api.tls.cert_file"),
    ("tls.key", "kafka_api.tls.key_file"),
];

#[derive(Subcommand)]
pub(super) enum Command {
    /// Creates a profile, and makes it the current one.
    Create {
        /// The profile's name.
        name: String,
        /// An option of -X. May be repeated.
        #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_and_value)]
        set: Vec<(String, String)>,
        /// A description, which `list` shows beside the name.
        #[arg(long, short)]
        description: Option<String>,
        /// Begin with a copy of this profile or YAML file.
        #[arg(long, value_name = "NAME|FILE")]
        from_profile: Option<String>,
        /// Begin with the `rpk` section of this redpanda.yaml.
        #[arg(long, value_name = "FILE", conflicts_with = "from_profile")]
        from_redpanda: Option<PathBuf>,
    },
    /// Sets options of the current profile.
    Set {
        /// KEY VALUE, or one or more KEY=VALUE.
        #[arg(required = true)]
        words: Vec<String>,
    },
    /// Makes a profile the current one.
    Use {
        /// The profile's name.
        name: String,
    },
    /// Deletes a profile.
    Delete {
        /// The profile's name.
        name: String,
    },
    /// Deselects the current profile.
    Clear,
    /// Lists the profiles. A star marks the current one.
    #[command(alias = "ls")]
    List(Format),
    /// Prints the name of the current profile.
    Current {
        /// Leave out the line feed.
        #[arg(long, short)]
        no_newline: bool,
    },
    /// Prints a profile without its password.
    Print {
        /// The profile's name [default: the current one]
        name: Option<String>,
    },
}

/// What `--config` and `--profile` say.
pub(super) struct Selection<'a> {
    pub file: Option<&'a Path>,
    pub name: Option<&'a str>,
}

struct Profiles {
    path: PathBuf,
    /// The file without the profiles.
    rest: Value,
    all: Vec<Value>,
    /// Empty for none.
    current: String,
}

impl Selection<'_> {
    fn read(&self) -> Result<Profiles, String> {
        let dir = |name| std::env::var_os(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let usual = dir("XDG_CONFIG_HOME").or(dir("HOME").map(|home| home.join(".config")));
        let path = self.file.map(Into::into).or(usual.map(|dir| dir.join("rpk/rpk.yaml"))).unwrap_or_default();
        // A container's user may have a home that it cannot enter.
        let mut rest = Value::from(path.exists().then(|| yaml::read(&path)).transpose()?.flatten().unwrap_or_default());
        let all = match rest["profiles"].take() {
            Value::Null => Vec::new(),
            Value::Array(all) if all.iter().all(Value::is_object) => all,
            _ => return Err(format!("{}: `profiles` is not a list of mappings", path.display())),
        };
        let current =
            self.name.map(str::to_owned).or(rest.get("current_profile").filter(|it| !it.is_null()).map(plain));
        Ok(Profiles { path, rest, all, current: current.unwrap_or_default() })
    }

    /// Returns the selected profile, if it has anything for a port, and otherwise the `rpk` section of `redpanda.yaml`.
    /// The two are not mixed, because they may name different clusters.
    pub fn over(&self, section: &Value) -> Result<Value, String> {
        let profiles = self.read()?;
        if profiles.current.is_empty() {
            return Ok(section.clone());
        }
        let profile = &profiles.all[profiles.find(&profiles.current)?];
        if profile["from_cloud"] == true {
            return Err(format!(
                "the profile {} is for Redpanda Cloud; choose another with --profile",
                profiles.current
            ));
        }
        let is_set = |port: &&str| profile[port].as_object().is_some_and(|fields| !fields.is_empty());
        Ok(if PORTS.iter().any(is_set) { profile } else { section }.clone())
    }

    /// Returns whether this machine's own node must not be used by default.
    pub fn needs_address(&self) -> Result<bool, String> {
        Ok(self.read()?.rest["globals"]["no_default_cluster"] == true)
    }
}

impl Profiles {
    fn find(&self, name: &str) -> Result<usize, String> {
        let missing = if name.is_empty() { "no current profile".to_owned() } else { format!("no profile {name:?}") };
        self.all
            .iter()
            .position(|it| plain(&it["name"]) == name)
            .ok_or(format!("{} has {missing}", self.path.display()))
    }

    fn list(mut self, format: Format) -> String {
        self.all.sort_by_cached_key(|it| plain(&it["name"]));
        let (mut rows, mut data) = (Vec::new(), Vec::new());
        for it in &self.all {
            let (name, description) = (plain(&it["name"]), it["description"].as_str().unwrap_or_default());
            data.push(json!({ "name": name, "description": description, "current": name == self.current }));
            rows.push(json!([format!("{name}{}", if name == self.current { "*" } else { "" }), it["description"]]));
        }
        format.choose(table("NAME DESCRIPTION", rows), &data.into())
    }

    fn write(mut self) -> Result<(), String> {
        self.rest["version"] = self.rest.get("version").cloned().unwrap_or(VERSION.into());
        self.rest["profiles"] = self.all.into();
        // It holds passwords.
        let create = |()| std::fs::File::options().append(true).create(true).mode(0o600).open(&self.path);
        let created = self.path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(create);
        created.map_err(|error| format!("{}: {error}", self.path.display()))?;
        yaml::write(&self.path, self.rest.as_object().cloned().unwrap_or_default())
    }
}

fn set(profile: &mut Value, key: &str, value: &str) -> Result<(), String> {
    let of_others = PLACES.iter().filter(|(option, _)| option.starts_with("tls.")).flat_map(|(option, place)| {
        [("admin", "admin_api"), ("registry", "schema_registry")]
            .map(|(port, section)| (format!("{port}.{option}"), place.replace("kafka_api", section)))
    });
    let all =
        PLACES.into_iter().chain([("description", "description")]).map(|(it, place)| (it.to_owned(), place.to_owned()));
    let found = all.chain(of_others).find(|(option, place)| option == key || place == key);
    let (_, place) = found.ok_or(format!("{key} is not supported in a profile; --help lists the options of -X"))?;
    let old = yaml::place(profile, place.trim_end_matches(".enabled"))?;
    *old = match place.rsplit('.').next() {
        Some("brokers" | "addresses") => value.split(',').map(str::trim).collect(),
        Some("enabled") => match boolean::parse(value).ok_or(format!("{key} takes true or false"))? {
            true => old.as_object().cloned().unwrap_or_default().into(),
            false => Value::Null,
        },
        _ => value.into(),
    };
    Ok(())
}

pub(super) fn run(selection: &Selection<'_>, command: Command) -> Result<String, String> {
    let mut profiles = selection.read()?;
    let current = profiles.current.clone();
    let (done, next) = match command {
        Command::Current { no_newline } => {
            return profiles.find(&current).map(|_| current + if no_newline { "" } else { "\n" });
        }
        Command::List(format) => return Ok(profiles.list(format)),
        Command::Print { name } => {
            let mut profile = profiles.all[profiles.find(&name.unwrap_or(current))?].clone();
            profile.pointer_mut("/kafka_api/sasl/password").into_iter().for_each(|it| *it = "[REDACTED]".into());
            return Ok(yaml::format(&profile));
        }
        Command::Create { name, .. } if name.is_empty() || profiles.find(&name).is_ok() => {
            return Err(format!("the name {name:?} is empty, or a profile has it already"));
        }
        Command::Create { name, set: options, description, from_profile, from_redpanda } => {
            let copy = |from: String| match profiles.find(&from) {
                Ok(at) => Ok(profiles.all[at].clone()),
                Err(missing) => {
                    yaml::read(Path::new(&from))?.map(Value::from).ok_or(missing + ", and there is no such file")
                }
            };
            let mut profile = from_profile.map(copy).transpose()?.unwrap_or_default();
            if let Some(path) = from_redpanda {
                let file = Value::from(yaml::read(&path)?.ok_or(format!("{}: no such file", path.display()))?);
                profile = PORTS.into_iter().filter_map(|port| Some((port, file["rpk"].get(port)?.clone()))).collect();
            }
            profile["name"] = json!(name);
            let mut options = options.into_iter().chain(description.map(|text| ("description".to_owned(), text)));
            options.try_for_each(|(key, value)| set(&mut profile, &key, &value))?;
            profiles.all.push(profile);
            (format!("The profile {name:?} is created, and is the current one."), Some(name))
        }
        Command::Set { words } => {
            let at = profiles.find(&current)?;
            assignments(&words)?.iter().try_for_each(|(key, value)| set(&mut profiles.all[at], key, value))?;
            (format!("The profile {current:?} is changed."), None)
        }
        Command::Use { name } => {
            profiles.find(&name).map(|_| (format!("The current profile is {name:?}."), Some(name)))?
        }
        Command::Clear => ("No profile is current.".to_owned(), Some(String::new())),
        Command::Delete { name } => {
            profiles.all.remove(profiles.find(&name)?);
            (format!("The profile {name:?} is deleted."), (profiles.rest["current_profile"] == name).then(String::new))
        }
    };
    if let Some(name) = next {
        profiles.rest["current_profile"] = name.into();
    }
    profiles.write().map(|()| done + "\n")
}
