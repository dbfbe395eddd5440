//! Words the status of the link, the report of a dry run, and the steps after its promotion.

use serde_json::Value;

use crate::cli::output::counted;
use crate::config::escape;

/// Writes a time in its largest unit that gives at least 2.
pub(super) fn duration(seconds: u64) -> String {
    let units = [(86_400, "days"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}

fn age(ms: &Value) -> Option<String> {
    ms.as_u64().map(|ms| duration(ms / 1_000))
}

fn text(value: &Value) -> String {
    escape::line(value.as_str().unwrap_or_default())
}

fn list(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(text).collect()
}

/// Returns the text of `katomic link status`.
pub(super) fn describe(status: &Value) -> String {
    let schemas = if status["schemas"] == true { ", and _schemas" } else { "" };
    let is_known = !(status["source_cluster_id"].is_null() && status["round_age_ms"].is_null());
    let is_connecting = status["state"] == "copying" && !is_known && status["mirrors"] == 0;
    let mut lines = vec![
        ("state", if is_connecting { "connecting".to_owned() } else { text(&status["state"]) }),
        ("topics", format!("{}{schemas}", text(&status["topics"]))),
        ("groups", text(&status["groups"])),
        (
            "mirrors",
            format!("{}, {}", counted(&status["mirrors"], "topic"), counted(&status["partitions"], "partition")),
        ),
    ];
    lines.extend(
        status["linked_groups"].as_u64().map(|count| ("readers", counted(count, "group") + " with offsets here")),
    );
    lines.extend(Some(("ignored", text(&status["ignored_groups"]))).filter(|(_, pattern)| !pattern.is_empty()));
    if status["state"] != "promoted" {
        let left = status["seconds_left"].as_u64().filter(|seconds| *seconds > 0);
        let left = left.map(|seconds| format!(", about {} left", duration(seconds))).unwrap_or_default();
        let megabytes = status["bytes_per_second"].as_f64().unwrap_or(0.0) / 1e6;
        lines
            .push(("lag", if is_known { counted(&status["lag_records"], "record") + &left } else { "unknown".into() }));
        lines.push(("rate", format!("{}/s, {megabytes:.1} MB/s", counted(&status["records_per_second"], "record"))));
        let offsets = age(&status["round_age_ms"]).map(|age| format!("{age} old"));
        lines.push(("offsets", offsets.unwrap_or_else(|| "not copied yet".to_owned())));
    }
    if status["missed_records"] != 0 {
        lines.push(("missed", counted(&status["missed_records"], "record") + " that the source deleted first"));
    }
    if let Some(age) = age(&status["last_error_age_ms"]) {
        lines.push(("last error", format!("{age} ago: {}", text(&status["last_error"]))));
    }
    if status["stopped_partitions"] != 0 {
        lines.push(("stopped", counted(&status["stopped_partitions"], "partition")));
    }
    lines.extend(list(&status["review"]["users_without_password"]).into_iter().map(|user| ("no password", user)));
    lines.extend(list(&status["notes"]).into_iter().map(|note| ("note", note)));
    match list(&status["blockers"]) {
        _ if status["state"] == "promoted" => {}
        blockers if blockers.is_empty() => lines.push(("promotion", "ready".to_owned())),
        blockers => lines.extend(blockers.into_iter().map(|why| ("blocked by", why))),
    }
    lines.iter().map(|(name, value)| format!("{name:<11} {value}\n")).collect::<Vec<_>>().concat()
}

fn section(title: &str, lines: &[String]) -> Option<String> {
    (!lines.is_empty()).then(|| format!("{title}:\n  {}", lines.join("\n  ")))
}

/// Returns what a promotion does not bring here.
fn omissions(status: &Value) -> Vec<String> {
    let (mut notes, mut sections) = (list(&status["notes"]), Vec::new());
    for (title, field) in [("Not compared", "not_compared"), ("Stays behind", "stays_behind")] {
        // The notes have the first of them, also below feature level 3.
        let (prefix, all) = (format!("{}: ", title.to_lowercase()), list(&status["review"][field]));
        let first: Vec<String> = notes.iter().filter_map(|note| note.strip_prefix(&prefix)).map(Into::into).collect();
        notes.retain(|note| !note.starts_with(&prefix));
        sections.extend(section(title, if all.is_empty() { &first } else { &all }));
    }
    sections.extend(section("Users who need a password here", &list(&status["review"]["users_without_password"])));
    sections.extend(section("Notes", &notes));
    sections
}

/// Corrects a count of one in a line of the node's review, whose JSON always has the plural.
fn with_singulars(line: String) -> String {
    let correct = |line: String, noun: &str| line.replacen(&format!(" 1 {noun}s"), &format!(" 1 {noun}"), 1);
    ["topic", "ACL", "quota", "schema version"].into_iter().fold(format!(" {line}"), correct).split_off(1)
}

/// Returns the text of `katomic link promote --dry-run`.
pub(super) fn dry_run(status: &Value) -> String {
    let mut equal: Vec<String> = list(&status["review"]["equal"]).into_iter().map(with_singulars).collect();
    let mut blockers = list(&status["blockers"]);
    let verdict = match blockers.is_empty() {
        _ if status["state"] == "promoted" => "The link is promoted already.",
        true => "The link can be promoted. Nothing was changed.",
        false => "The link cannot be promoted without --force. Nothing was changed.",
    };
    if let Some(age) = age(&status["round_age_ms"]).filter(|_| status["stopped_partitions"] == 0) {
        let (partitions, topics, groups) = (&status["partitions"], &status["mirrors"], &status["linked_groups"]);
        let ends = format!("the ends of {} in {}", counted(partitions, "partition"), counted(topics, "topic"));
        equal.insert(0, format!("{ends}, and the offsets of {}, as of {age} ago", counted(groups, "group")));
    }
    let more: Vec<String> =
        list(&status["review"]["blockers"]).into_iter().filter(|it| !blockers.contains(it)).collect();
    blockers.extend(more);
    let sections =
        section("Equal", &equal).into_iter().chain(omissions(status)).chain(section("Blocked by", &blockers));
    sections.chain([format!("{verdict}\n")]).collect::<Vec<_>>().join("\n")
}

/// Returns what the operator must know and do after a promotion.
pub(super) fn after_promotion(status: &Value, is_forced: bool, has_schemas: bool) -> String {
    let topics = counted(&status["mirrors"], "topic");
    let (are, their) = if status["mirrors"] == 1 { ("is", "its") } else { ("are", "their") };
    let mut lines = vec![format!("The link is promoted: {topics} {are} writable, and {their} groups usable.")];
    if is_forced {
        lines.push(match age(&status["round_age_ms"]) {
            Some(age) => format!(
                "The last cycle began {age} ago. Later records may be missing, and consumers repeat what they have read \
                 since then."
            ),
            None => "No cycle had ended, so records may be missing, and no group's offsets were copied.".to_owned(),
        });
    }
    lines.extend(omissions(status));
    lines.extend(section("Forced despite", &list(&status["review"]["blockers"])));
    // Before the first cycle has ended, the source may have schemas that the link has not seen.
    if status["schemas"] == true && (has_schemas || status["round_age_ms"].is_null()) {
        lines.push(
            "All services must now use this cluster's schema registry, or two would give out the same ids.".into(),
        );
        if is_forced {
            lines.push("The last schemas may be missing: import one with a higher id before any is registered.".into());
        }
    }
    lines.push(
        "Close the source to writes: add a Deny ACL for Write on these topics, or list them in Redpanda's \
         kafka_noproduce_topics. Then start the clients here."
            .to_owned(),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_link_is_connecting_until_it_has_reached_its_source() {
        for (state, source, shown) in
            [("copying", None, "connecting"), ("copying", Some("id"), "copying"), ("paused", None, "paused")]
        {
            let text = describe(&json!({ "state": state, "source_cluster_id": source, "mirrors": 0 }));
            assert!(text.starts_with(&format!("state       {shown}\n")), "{text}");
        }
    }

    #[test]
    fn a_promotion_names_the_registry_unless_a_cycle_has_found_no_schemas() {
        for (age, has_schemas, is_named) in [(Some(5), true, true), (Some(5), false, false), (None, false, true)] {
            let text =
                after_promotion(&json!({ "schemas": true, "mirrors": 1, "round_age_ms": age }), true, has_schemas);
            assert!(text.contains("1 topic is writable"), "{text}");
            assert_eq!(text.contains("schema"), is_named, "{text}");
        }
    }

    #[test]
    fn a_dry_run_has_the_singular_after_a_count_of_one() {
        let text = dry_run(&json!({ "review": { "equal": ["the settings of 1 topics", "1 ACLs", "11 quotas"] } }));
        assert!(text.starts_with("Equal:\n  the settings of 1 topic\n  1 ACL\n  11 quotas\n"), "{text}");
    }
}
