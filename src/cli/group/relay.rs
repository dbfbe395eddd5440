//! The group of a relay, whose offset is its position. The commands show it, and refuse to change it.

use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse};
use serde_json::{Value, json};

use crate::cli::client::{Client, check, text};
use crate::cli::records::now_ms;
use crate::types::RELAY_TOPIC;
use crate::types::relay::{self, Condition};

fn fetch(client: &mut Client, group: &str) -> Result<OffsetFetchResponse, String> {
    Ok(client.request(&OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None), 7)?)
}

/// Returns the topic and the metadata of each offset.
fn metadata(response: &OffsetFetchResponse) -> impl Iterator<Item = (&str, &str)> {
    response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| (topic.name.as_str(), it.metadata.as_deref().unwrap_or_default()))
    })
}

/// Fails for a relay's group, and for any other with a kept offset. The node would not protect a position of 0.6.
pub(in crate::cli) fn check_may_change(client: &mut Client, group: &str) -> Result<(), String> {
    let response = fetch(client, group)?;
    if let Some(name) = relay::name_in(group) {
        check(response.error_code, Some(group))?;
        if metadata(&response).any(|(topic, _)| topic == RELAY_TOPIC) {
            return Err(format!(
                "group {group} holds the position of the relay {name}, and a change would destroy it. To send rows \
                 again, stop the relay and run `katomic relay init {name} --at slot --existing send --order-by COLUMN \
                 --from VALUE` with the flags of `relay run`. To read records again, reset the consumers' group instead"
            ));
        }
    }
    // An error for any other group, such as a share group, is left to the command's own requests.
    match metadata(&response).find(|(_, metadata)| relay::is_kept(metadata)) {
        Some((topic, _)) => Err(format!(
            "group {group} has a kept offset in {topic}, which only a transaction may replace; deleting the group \
             removes it"
        )),
        None => Ok(()),
    }
}

/// Adds a relay's delay and state, and returns whether these rows are a relay's. Its offset is a time in Unix seconds.
pub(super) fn describe(client: &mut Client, group: &str, rows: &mut [Value]) -> Result<bool, String> {
    let [row] = rows else { return Ok(false) };
    let is_position = row["topic"] == RELAY_TOPIC && relay::name_in(group).is_some();
    let Some(seconds) = row["committed"].as_i64().filter(|_| is_position) else { return Ok(false) };
    let response = fetch(client, group)?;
    let Condition { state, cause, .. } =
        Condition::of(metadata(&response).next().unwrap_or_default().1, None, now_ms());
    row["delay_seconds"] = json!((now_ms() / 1_000).saturating_sub(seconds).max(0));
    (row["relay_state"], row["cause"]) = (json!(state), json!(cause));
    Ok(true)
}
