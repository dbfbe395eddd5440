//! Runs the commands of `tutorial.md` in order, on free ports, and checks the records that they print.
//!
//! The transactions need a Python with confluent-kafka. Without one, their sections are left to the gate's stage.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::store::await_backup;
use super::{Line, Terminal, all_commands, end, ports_with_a_digit_behind, retry};
use crate::harness::http::{has_status, json_page};
use crate::harness::{found, is_foreign, port, until};

/// Returns whether a command belongs to this test.
pub(super) fn covers(line: &Line) -> bool {
    line.page.ends_with("tutorial.md")
}

/// Returns a Python that has confluent-kafka: the one on the path, or that of the client suites.
fn python() -> Option<PathBuf> {
    let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(|| home.join(".cache"), PathBuf::from);
    [PathBuf::from("python3"), cache.join("katomic-compat/venv/bin/python")].into_iter().find(|python| {
        Command::new(python).args(["-c", "import confluent_kafka"]).output().is_ok_and(|it| it.status.success())
    })
}

/// Saves the Python program that follows its name on the page, with the address of the terminal's node.
fn save_program(terminal: &Terminal, page: &Path, name: &str) {
    let text = std::fs::read_to_string(page).expect("the page is readable");
    let (_, text) = text.split_once(name).expect("the page names the program");
    let program = text.split("```").find_map(|block| block.strip_prefix("python\n")).expect("the page has a program");
    std::fs::write(terminal.dir.path().join(name), program.replace("127.0.0.1:9092", &terminal.kafka))
        .expect("the directory is writable");
}

/// Runs the example worker until it has shipped the last order.
fn run_worker(terminal: &mut Terminal, python: &Path, page: &Path) {
    let worker = page.with_file_name("examples/python/worker.py");
    terminal.running.push(terminal.start(&format!("exec '{}' '{}'", python.display(), worker.display())));
    until("the worker has shipped both orders", || {
        terminal.works("katomic topic consume shipments") && terminal.said().contains("parcel for order 3")
    });
    end(terminal.running.pop().expect("the worker was started"));
}

/// Returns the lines that `topic consume` prints in a section, sorted.
fn expected_records(section: &str) -> &'static [&'static str] {
    match section {
        "Run one node" => &["order 1"],
        "Commit a transaction" => &["0 order 1", "0 payment 3", "1 order 3"],
        _ => &["after the crash", "before the crash"],
    }
}

/// Requests what the status page shows at the tutorial's steps.
fn follow_the_order(admin: &str) {
    let get = |route: &str| {
        found(route, || json_page(admin, &format!("/v1/overview/{route}")).filter(|it| it["code"].is_null()))
    };
    until("the search finds the order and its parcel", || {
        get("records?topic=orders,shipments&q=order+3")["records"].as_array().is_some_and(|rows| rows.len() == 2)
    });
    let commits = get("entries?topic=orders&partition=0&offset=1");
    let (shipped, paid) = (&commits["rows"][0], &commits["rows"][1]);
    assert!(paid["transactional_id"] == "pay" && paid["wrote"] == true, "{commits}");
    assert!(shipped["transactional_id"] == "shipping-1" && shipped["consumed"] == true, "{commits}");
    let has_value = |topic: &str, offset: &serde_json::Value, value: &str| {
        get(&format!("records?topic={topic}&from={offset}"))["records"][0]["value"]["text"] == value
    };
    let outputs = shipped["outputs"]["rows"].as_array().expect("the commit has outputs");
    let parcel = &outputs.iter().find(|row| row["topic"] == "shipments").expect("it wrote shipments")["last_offset"];
    until("the commit wrote the parcel", || has_value("shipments", parcel, "parcel for order 3"));
    until("the new order is next", || has_value("orders", &get("lag?name=shipping")["next"][0]["offset"], "order 4"));
}

#[test]
fn the_tutorial_keeps_its_records_through_a_leader_kill_and_a_restore() {
    if is_foreign() {
        return;
    }
    let python = python();
    assert!(python.is_some() || std::env::var_os("TUTORIAL_NEEDS_PYTHON").is_none(), "confluent-kafka is missing");
    let [kafka, admin, rpc] = std::array::from_fn(|_| ports_with_a_digit_behind());
    let mut terminal = Terminal::new(&port(), &port());
    let mut reads = 0;
    for (section, Line { page, text }) in all_commands().into_iter().filter(|(_, line)| covers(line)) {
        let command =
            text.replace("127.0.0.1:909", &kafka).replace("127.0.0.1:964", &admin).replace("127.0.0.1:3314", &rpc);
        if ["Commit a transaction", "Follow an order"].contains(&section.as_str()) && python.is_none() {
            eprintln!("skipped without confluent-kafka: {command}");
        } else if let Some(python) = python.as_ref().filter(|_| command == "python3 worker.py") {
            run_worker(&mut terminal, python, &page);
        } else if let Some((python, program)) = python.as_ref().zip(command.strip_prefix("python3 ")) {
            save_program(&terminal, &page, program);
            terminal.must_work(&format!("timeout 120 '{}' {program}", python.display()), &page);
        } else if let Some(flags) = command.strip_prefix("katomic serve ") {
            (terminal.kafka, terminal.admin) = (port(), port());
            let serve = format!("katomic serve --kafka-addr {} --admin-addr {}", terminal.kafka, terminal.admin);
            // The shell stays, and reaps the node when the page kills it.
            terminal.running.push(terminal.start(&format!("{serve} {flags}; wait")));
        } else if command.starts_with("for ") {
            terminal.running.push(terminal.start(&format!("{command}; wait")));
            until("three nodes are ready", || (1..=3).all(|n| has_status(&format!("{admin}{n}"), "ready")));
        } else if let Some(addresses) = command.strip_prefix("export KATOMIC_BOOTSTRAP=") {
            addresses.clone_into(&mut terminal.kafka);
        } else if command.starts_with("kill ") || command.starts_with("katomic restore") {
            terminal.must_work(&command, &page);
        } else if command.starts_with("katomic backup verify") {
            retry(&terminal, "katomic topic create other --if-not-exists");
            await_backup(&terminal);
            retry(&terminal, &command);
        } else if command.starts_with("katomic topic consume") {
            retry(&terminal, &command);
            let output = terminal.said();
            let mut records: Vec<&str> = output.lines().collect();
            records.sort_unstable();
            // A write that was retried during an election can be stored twice.
            records.dedup();
            assert_eq!(records, expected_records(&section), "{section}");
            reads += 1;
        } else if section == "Follow an order" {
            retry(&terminal, &command);
            follow_the_order(&terminal.admin);
            reads += 1;
        } else {
            retry(&terminal, &command);
        }
    }
    assert_eq!(reads, 3 + 2 * usize::from(python.is_some()), "the page reads its records back");
}
