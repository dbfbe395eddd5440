//! Kafka's protocol, byte by byte: raw sockets, no client library in between. What clients never send, and what they
//! never look at closely: torn and lying frames, unknown APIs and versions, error codes, the order of answers.
//!
//! Starts a node of its own for each test; with `BOOTSTRAP=host:port` all of them run against that broker instead,
//! which is how each is first proved against Apache Kafka (`./run.sh` beside this file).
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::print_stderr,
    reason = "tests: a panic is a failure, time is the wall's, threads stand for others, and a node's log is shown where its test fails"
)]

mod admin;
mod atomic;
mod backup;
mod budgets;
mod bug_reports;
mod bulk;
mod changing;
mod cli;
mod client;
mod closes;
mod cluster;
mod compacting;
mod consumer_groups;
mod data_dir;
mod declared;
mod deduplicated;
mod describing;
mod docs;
mod fan_out;
mod fetching;
mod frames;
mod full_disk;
mod group_admin;
mod group_offsets;
mod group_restarts;
mod group_states;
mod groups;
mod harness;
mod http_proxy;
mod inspecting;
mod link;
mod lockstep;
mod maintenance;
mod members;
mod metrics_page;
mod moving;
mod offsets;
mod old_versions;
mod one_entry;
mod open_transactions;
mod operator;
mod outbox;
mod pages;
mod ports;
mod process_limits;
mod producing;
mod queues;
mod registry;
mod reloading;
mod requests;
mod retention;
mod retention_window;
mod security;
mod send_order;
mod sent_away;
mod sessions;
mod settings;
mod stale_names;
mod stops;
mod stuck_offsets;
mod stuck_producers;
mod tiering;
mod traces;
mod transactions;
mod unfit;
mod unfit_views;
mod versions;
