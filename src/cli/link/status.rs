//! Words the status of the link, and the steps after its promotion.

use serde_json::Value;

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

/// Returns the text of `katomic link status`.
pub(super) fn describe(status: &Value) -> String {
    let schemas = if status["schemas"] == true { ", and _schemas" } else { "" };
    let mut lines = vec![
        ("state", text(&status["state"])),
        ("topics", format!("{}{schemas}", text(&status["topics"]))),
        ("groups", text(&status["groups"])),
        ("mirrors", format!("{} topics, {} partitions", status["mirrors"], status["partitions"])),
    ];
    if status["state"] != "promoted" {
        let left = status["seconds_left"].as_u64().filter(|seconds| *seconds > 0);
        let left = left.map(|seconds| format!(", about {} left", duration(seconds))).unwrap_or_default();
        let megabytes = status["bytes_per_second"].as_f64().unwrap_or(0.0) / 1e6;
        lines.push(("lag", format!("{} records{left}", status["lag_records"])));
        lines.push(("rate", format!("{} records/s, {megabytes:.1} MB/s", status["records_per_second"])));
        let offsets = age(&status["round_age_ms"]).map(|age| format!("{age} old"));
        lines.push(("offsets", offsets.unwrap_or_else(|| "not copied yet".to_owned())));
    }
    if status["missed_records"] != 0 {
        lines.push(("missed", format!("{} records that the source deleted first", status["missed_records"])));
    }
    if let Some(age) = age(&status["last_error_age_ms"]) {
        lines.push(("last error", format!("{age} ago: {}", text(&status["last_error"]))));
    }
    if status["stopped_partitions"] != 0 {
        lines.push(("stopped", format!("{} partitions", status["stopped_partitions"])));
    }
    let list = |name: &str| status[name].as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
    lines.extend(list("notes").into_iter().map(|note| ("note", note)));
    match list("blockers") {
        _ if status["state"] == "promoted" => {}
        blockers if blockers.is_empty() => lines.push(("promotion", "ready".to_owned())),
        blockers => lines.extend(blockers.into_iter().map(|why| ("blocked by", why))),
    }
    lines.iter().map(|(name, value)| format!("{name:<11} {value}\n")).collect::<Vec<_>>().concat()
}

/// Returns what the operator must know and do after a promotion.
pub(super) fn after_promotion(status: &Value, is_forced: bool) -> String {
    let mut lines =
        vec![format!("The link is promoted: {} topics are writable, and their groups usable.", status["mirrors"])];
    if is_forced {
        lines.push(match age(&status["round_age_ms"]) {
            Some(age) => format!(
                "The last round began {age} ago. Later records may be missing, and consumers repeat what they have read \
                 since then."
            ),
            None => "No round had ended, so records may be missing, and no group's offsets were copied.".to_owned(),
        });
    }
    if status["schemas"] == true {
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
