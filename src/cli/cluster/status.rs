//! `katomic cluster status`: the table of the members, and the problems that make the command fail.

use std::process::ExitCode;

use serde_json::Value;

use super::request;
use crate::cli::output::{Output, counted, end, size, table as aligned, why_unfit};
use crate::config::escape::line;
use crate::log::peers::store_report::StoreReport;

pub(super) fn status(admin: &str, json: bool) -> ExitCode {
    let overview = match request(admin, "GET", "/v1/cluster/status", None) {
        Ok(overview) => overview,
        Err(error) => return end(Err(error), false),
    };
    let code = end(Ok(Output::Text(if json { format!("{overview:#}\n") } else { table(&overview) })), false);
    let problems = problems(&overview);
    if problems.is_empty() { code } else { end(Err(problems.join("; ")), false) }
}

/// Lists what makes `cluster status` fail.
fn problems(overview: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    let voters = || overview["members"].as_array().into_iter().flatten().filter(|member| member["voter"] == true);
    for voter in voters() {
        if voter["is_down"] == true {
            problems.push(format!("node {} is down", voter["node_id"]));
        } else if voter["disk"]["is_full"] == true {
            problems.push(format!("node {} has a full disk", voter["node_id"]));
        } else if voter["in_sync"] == false && !overview["leader"].is_null() {
            problems.push(format!("node {} is behind", voter["node_id"]));
        }
    }
    problems.extend(fitness_lines(overview));
    if overview["leader"].is_null() {
        problems.insert(0, "the cluster has no leader".to_owned());
        let down = voters().filter(|voter| voter["is_down"] == true).count();
        if down > 0 && 2 * down >= voters().count() {
            problems.push("bring them back, or see `katomic unsafe-recover --help` if their disks are lost".to_owned());
        }
    }
    problems.extend(store(overview).problems().into_iter().map(|(_, message)| message));
    problems.extend(overview["link_problem"].as_str().map(line));
    problems
}

/// Names the unfit nodes with their causes, and says whether the cluster is overloaded.
fn fitness_lines(overview: &Value) -> Vec<String> {
    let unfit = overview["members"].as_array().into_iter().flatten().filter(|member| member["unfit"].is_object());
    let unfit = unfit.map(|member| format!("node {} is unfit: {}", member["node_id"], why_unfit(&member["unfit"])));
    let overloaded = overview["overloaded"]["cause"].as_str().map(|cause| {
        format!("the cluster is overloaded: the leader stays, because the one before it had {} too", line(cause))
    });
    unfit.chain(overloaded).collect()
}

fn store(overview: &Value) -> StoreReport {
    serde_json::from_value(overview["store"].clone()).unwrap_or_default()
}

/// Describes the backup, and what is wrong with the store.
fn store_lines(store: &StoreReport) -> String {
    let backup = store.backup.map(|backup| {
        format!("backup: age {:.1} s{}\n", backup.age_seconds, if backup.has_base { "" } else { ", no base is known" })
    });
    let blocked = store
        .blocked
        .iter()
        .map(|it| format!("node {}: archiving is blocked ({}): {}\n", it.node_id, it.reason, it.why));
    let missing = store.missing.iter().map(|range| format!("missing from the store: {range}\n"));
    let lost = store.backup.filter(|backup| backup.lost_bases > 0);
    let lost = lost.map(|it| format!("missing from the store: parts of {} of the backup's bases\n", it.lost_bases));
    backup.into_iter().chain(lost).chain(blocked).chain(missing).collect()
}

/// Describes a full disk from its figures in the admin API.
pub(in crate::cli) fn full_disk(disk: &Value) -> String {
    let mib = |name: &str| disk[name].as_u64().map_or("?".to_owned(), |bytes| (bytes >> 20).to_string());
    let (free, total, least) = (mib("free_bytes"), mib("total_bytes"), mib("min_free_bytes"));
    format!("the disk is full: {free} of {total} MiB are free, and {least} MiB must stay free")
}

pub(super) fn progress(member: &Value) -> String {
    match (member["pulling"].as_array(), member["lag"].as_u64()) {
        (Some(pulling), _) => match (pulling[0].as_u64(), pulling[1].as_u64()) {
            (Some(done), Some(total)) if total > 0 => format!("checkpoint {} of {}", size(done), size(total)),
            _ => "checkpoint".to_owned(),
        },
        (None, Some(lag)) => match member["lag_ms"].as_f64().filter(|lag_ms| lag > 0 && *lag_ms >= 100.0) {
            Some(lag_ms) => format!("{} behind ({:.1} s)", counted(lag, "entry"), lag_ms / 1000.0),
            None => format!("{} behind", counted(lag, "entry")),
        },
        (None, None) => String::new(),
    }
}

/// Formats the cluster status as a table.
pub fn table(overview: &Value) -> String {
    let text = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let out = format!(
        "cluster {}, leader {}, term {}, last {}, committed {}, checkpoint {}{}\n",
        text(&overview["cluster_id"]),
        text(&overview["leader"]),
        text(&overview["term"]),
        text(&overview["last"]),
        text(&overview["committed"]),
        text(&overview["checkpoint"]),
        if overview["changing"] == true { ", members are changing" } else { "" },
    );
    let mut disks = String::new();
    let mut rows =
        vec![["NODE", "ROLE", "FOLLOWS", "MATCHED", "BEHIND", "RPC", "KAFKA", "RACK"].map(str::to_owned).to_vec()];
    for member in overview["members"].as_array().into_iter().flatten() {
        let maintained = if member["maintenance_status"]["draining"] == true { ", in maintenance" } else { "" };
        let role = match (member["node_id"] == overview["leader"], member["voter"] == true) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let follows = match (member["is_down"] == true, member["in_sync"] == true) {
            (true, _) => "down",
            (false, _) if overview["leader"].is_null() => "no leader",
            (false, true) => "closely",
            (false, false) => "behind",
        };
        if member["disk"]["is_full"] == true {
            disks += &format!("node {}: {}\n", member["node_id"], full_disk(&member["disk"]));
        }
        rows.push(vec![
            text(&member["node_id"]),
            format!("{role}{maintained}"),
            follows.to_owned(),
            text(&member["matched"]),
            progress(member),
            text(&member["rpc"]),
            text(&member["kafka"]),
            text(&member["rack"]),
        ]);
    }
    let fitness: String = fitness_lines(overview).into_iter().map(|line| line + "\n").collect();
    out + &aligned(rows) + &fitness + &disks + &store_lines(&store(overview))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn three_members() -> Value {
        let member = |id: u64| json!({ "node_id": id, "voter": id < 3, "in_sync": id < 3, "unfit": null });
        json!({ "leader": 1, "overloaded": null, "members": [member(1), member(2), member(3)] })
    }

    #[test]
    fn a_voter_that_is_behind_fails_the_status_and_a_learner_does_not() {
        let mut overview = three_members();
        assert_eq!(problems(&overview), [""; 0]);
        overview["members"][1]["in_sync"] = json!(false);
        assert_eq!(problems(&overview), ["node 2 is behind"]);
        assert_eq!(progress(&json!({ "lag": 695, "lag_ms": 24_040 })), "695 entries behind (24.0 s)");
        overview["leader"] = Value::Null;
        assert_eq!(problems(&overview), ["the cluster has no leader"]);
    }

    #[test]
    fn an_unfit_node_and_overload_fail_the_status_with_their_cause() {
        let mut overview = three_members();
        overview["members"][0]["unfit"] = json!({ "cause": "cpu_starved", "message": "it is\nslow" });
        overview["overloaded"] = overview["members"][0]["unfit"].clone();
        let expected = [
            r"node 1 is unfit: it is\nslow (cpu_starved)",
            "the cluster is overloaded: the leader stays, because the one before it had cpu_starved too",
        ];
        assert_eq!(problems(&overview), expected);
        assert!(table(&overview).ends_with(&format!("{}\n", expected.join("\n"))), "{}", table(&overview));
    }

    #[test]
    fn cluster_status_shows_the_role_and_replication_progress_of_each_node() {
        let member = |id: u64, voter: bool, pulling: Value, lag: u64| {
            json!({ "node_id": id, "voter": voter, "in_sync": voter, "matched": 90, "lag": lag, "pulling": pulling,
                    "rpc": "a:1", "kafka": "b:2", "rack": null })
        };
        let overview = json!({ "cluster_id": "x", "leader": 1, "term": 3, "last": 100, "committed": 99, "checkpoint": null,
            "changing": false,
            "members": [member(1, true, Value::Null, 0), member(2, true, Value::Null, 10), member(3, false, json!([1 << 20, 5 << 20]), 100)] });
        let shown = table(&overview);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines[0], "cluster x, leader 1, term 3, last 100, committed 99, checkpoint -");
        assert!(lines[2].starts_with("1     leader   closely  90"), "{shown}");
        assert!(lines[3].contains("voter") && lines[3].contains("10 entries behind"), "{shown}");
        assert!(lines[4].contains("learner") && lines[4].contains("checkpoint 1.0 MiB of 5.0 MiB"), "{shown}");
    }
}
