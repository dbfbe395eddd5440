//! Runs the commands of `backup.md` and `tiered-storage.md`, with a folder as the store.
//!
//! `scripts/test.sh --only backup` runs the section of `reference/backup.md` that needs an S3 server.

use std::time::{SystemTime, UNIX_EPOCH};

use super::{Line, Terminal, all_commands, end, needs_a_missing_program};
use crate::harness::http::{has_status, page_of};
use crate::harness::{http, is_foreign, port, until};

/// The sections of `backup.md` and of its reference page that have commands.
const BACKUP: [&str; 6] =
    ["Turn it on", "Buckets", "List and verify", "Restore", "After a restore", "Bring back a deleted topic"];
const TIERED: &str = "Tier a topic";

/// Returns whether a command belongs to these tests.
pub(super) fn covers(section: &str, line: &Line) -> bool {
    (line.page.ends_with("backup.md") && BACKUP.contains(&section))
        || (line.page.ends_with("tiered-storage.md") && section == TIERED)
}

/// Runs the commands of a section. A node without addresses gets the terminal's.
fn follow(terminal: &mut Terminal, section: &str) {
    let lines: Vec<_> = all_commands().into_iter().filter(|(of, line)| of == section && covers(of, line)).collect();
    assert!(!lines.is_empty(), "`{section}` has no commands");
    let folder = format!("{}/", terminal.dir.path().display());
    for (_, Line { page, text }) in lines {
        let mut command = text.replace("/mnt/", &folder);
        if command.starts_with("katomic serve") {
            if !command.contains("--admin-addr") {
                command += &format!(" --kafka-addr {} --admin-addr {}", terminal.kafka, terminal.admin);
            }
            let admin = command.split(' ').skip_while(|word| *word != "--admin-addr").nth(1).expect("it has one");
            // Without the shell in between, the node is gone once it has been waited for.
            terminal.running.push(terminal.start(&format!("exec {command}")));
            until(&format!("`{command}` is ready"), || has_status(admin, "ready"));
        } else if !needs_a_missing_program(&command) {
            terminal.must_work(&command, &page);
        }
    }
}

/// Returns the output of a command that must work.
fn output(terminal: &Terminal, command: &str) -> String {
    assert!(terminal.works(command), "`{command}` fails: {}", terminal.said());
    terminal.said()
}

fn wait_for_metric(terminal: &Terminal, name: &str, is_right: fn(f64) -> bool) {
    let value = || http::series(&page_of(&terminal.admin, "/metrics")?.1, name);
    until(&format!("{name} has its value"), || value().is_some_and(is_right));
}

/// Waits until the backup has the present moment. Writes to the topic `other`.
pub(super) fn await_backup(terminal: &Terminal) {
    // A moment can be restored only after the first base, and only if a later entry follows it.
    until("the backup has a base", || terminal.works("katomic backup verify --from backup"));
    let moment = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() + 1;
    let later =
        format!("echo later | katomic topic produce other && katomic backup verify --from backup --to-time {moment}");
    until("the backup has the moment", || terminal.works(&later));
}

#[test]
fn the_manuals_commands_restore_a_deleted_topic_and_a_lost_node() {
    if is_foreign() {
        return;
    }
    let mut terminal = Terminal::new(&port(), &port());
    let read = "katomic topic consume orders --format '%k=%v\\n'";
    follow(&mut terminal, "Turn it on");
    output(&terminal, "katomic topic create orders other && echo paid | katomic topic produce orders --key order-7");
    await_backup(&terminal);
    follow(&mut terminal, "List and verify");

    output(&terminal, "katomic topic delete orders");
    follow(&mut terminal, "Bring back a deleted topic");
    assert_eq!(output(&terminal, read), "order-7=paid\n");

    await_backup(&terminal);
    terminal.running.drain(..).for_each(end);
    std::fs::remove_dir_all(terminal.dir.path().join("data")).expect("the node has stopped");
    follow(&mut terminal, "Restore");
    assert_eq!(output(&terminal, read), "order-7=paid\n");
    wait_for_metric(&terminal, "katomic_retention_paused", |paused| paused > 0.5);
    follow(&mut terminal, "After a restore");
    wait_for_metric(&terminal, "katomic_retention_paused", |paused| paused < 0.5);
}

#[test]
fn the_manuals_commands_enable_tiered_storage_for_a_topic() {
    if is_foreign() {
        return;
    }
    let mut terminal = Terminal::new(&port(), &port());
    follow(&mut terminal, TIERED);
    // The page's sizes would need a gigabyte.
    output(&terminal, "katomic topic configs events --set segment.ms=1 --set local.retention.ms=1");
    output(&terminal, "echo old | katomic topic produce events");
    wait_for_metric(&terminal, "katomic_archive_evicted_bytes_total", |bytes| bytes > 0.0);
    assert_eq!(output(&terminal, "katomic topic consume events"), "old\n");
}
