//! `katomic group config`: shows and changes the settings of one group, which need not exist.

use clap::Args;
use kafka_protocol::messages::ApiKey;
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::client::topics::{DELETE, GROUP, SET, alter_resource, resource_settings, setting};
use crate::cli::output::Output;

/// Kafka's `ConfigSource` of a group's own setting.
const OF_GROUP: i8 = 8;

#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    /// The group. It need not exist yet.
    group: String,
    /// The settings to change.
    #[arg(value_parser = setting, value_name = "NAME=VALUE")]
    settings: Vec<(String, String)>,
    /// A setting to change, as in `katomic topic configs`.
    #[arg(long, short, value_parser = setting, value_name = "NAME=VALUE")]
    set: Vec<(String, String)>,
    /// A setting to reset to the cluster's default.
    #[arg(long, short = 'd', visible_alias = "delete", value_name = "NAME")]
    reset: Vec<String>,
}

impl ConfigArgs {
    pub fn run(&self, client: &mut Client) -> Result<Output, String> {
        if !client.serves(ApiKey::ShareGroupDescribe) {
            return Err(format!("the broker at {} has no settings of groups; upgrade every node", client.address()));
        }
        let resets = self.reset.iter().map(|name| (DELETE, name.as_str(), None));
        let sets =
            self.settings.iter().chain(&self.set).map(|(name, value)| (SET, name.as_str(), Some(value.as_str())));
        let (resource, changes) = ((GROUP, self.group.as_str()), resets.chain(sets).collect::<Vec<_>>());
        if !changes.is_empty() {
            alter_resource(client, resource, &changes, false)?.check(&self.group)?;
        }
        let rows = resource_settings(client, resource)?.into_iter().map(|it| {
            json!({ "name": it.name.as_str(), "value": it.value.as_deref(), "set_here": it.config_source == OF_GROUP })
        });
        Ok(Output::Rows(&["name", "value", "set_here"], rows.collect()))
    }
}
