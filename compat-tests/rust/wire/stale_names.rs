//! A member restarts at another address, while its name still leads to the old one.
//!
//! `127.2` stands for the name: it is no IP address to the node, and the resolver turns it into 127.0.0.2. Calls to
//! 127.0.0.1 come from 127.0.0.1, so that is the member's new address.

use std::path::PathBuf;

use super::harness::http::{has_status, page_of};
use super::harness::{Machine, Node, copy, is_foreign, katomic, until};

const DETOUR: &str = "a member calls from an address that DNS lacks";

struct Named {
    founder: Machine,
    second: Machine,
    member: Machine,
}

impl Named {
    /// Starts three nodes. The last one has the name, and does not lead.
    fn start() -> Option<Self> {
        let mut named = (!is_foreign()).then(|| Self {
            founder: Machine::new(),
            second: Machine::new(),
            member: Machine::new(),
        })?;
        named.founder.start(&Node::serve());
        named.second.start(&Node::serve().seeds([&named.founder]));
        until("two nodes vote", || named.status().is_some_and(|table| table.contains("voter")));
        named.member.start(&named.member_at("127.0.0.2"));
        until("three nodes vote", || named.status().is_some_and(|table| table.matches("voter").count() == 2));
        Some(named)
    }

    fn member_at(&self, host: &str) -> Node {
        let (port, kafka) = (self.member.rpc.rsplit(':').next().unwrap(), &self.member.kafka);
        let flags =
            format!("--rpc-addr {host}:{port} --advertise-rpc-addr 127.2:{port} --advertise-kafka-addr {kafka}");
        Node::serve().without(&["--rpc-addr"]).flags(&flags).seeds([&self.founder])
    }

    /// Returns the table of `cluster status`, if that passes.
    fn status(&self) -> Option<String> {
        Some(katomic("cluster status").admin(&self.founder.admin).run())
            .filter(|it| it.code == Some(0))
            .map(|it| it.text())
    }

    fn copy_member(&self) -> PathBuf {
        let to = self.member.data_dir.with_extension("copy");
        copy(&self.member.data_dir, &to);
        to
    }
}

#[test]
fn a_member_is_reached_at_the_address_from_which_it_calls_until_its_name_works() {
    let Some(mut named) = Named::start() else { return };
    named.member.terminate();
    named.member.start(&named.member_at("127.0.0.1"));
    until("the member is in sync", || named.status().is_some());
    until("the other follower reaches it too", || {
        katomic("cluster status").admin(&named.second.admin).run().is_ok && named.second.log().contains(DETOUR)
    });
    // The leader sees that the member has the entries before the member has applied them.
    until("the member is ready", || has_status(&named.member.admin, "ready"));
    let (code, page) = page_of(&named.member.admin, "/v1/status/ready?in_sync=true").unwrap();
    assert!(code == 503 && page.contains("its name does not lead to it yet"), "{code} {page}");

    named.member.terminate();
    named.member.start(&named.member_at("127.0.0.2"));
    until("the member is in sync under its name", || named.status().is_some());
    until("the member is ready again", || has_status(&named.member.admin, "ready"));
    assert!(has_status(&named.member.admin, "ready?in_sync=true"));
}

#[test]
fn an_outdated_copy_is_not_taken_for_the_member_and_the_original_replaces_any_copy() {
    let Some(mut named) = Named::start() else { return };
    named.member.terminate();
    let outdated = named.copy_member();
    named.member.start(&named.member_at("127.0.0.2"));
    katomic("topic create later").bootstrap(&named.founder.kafka).until_ok();
    until("the member has the topic", || named.status().is_some_and(|table| table.matches(" 0 entries").count() == 3));
    named.member.terminate();
    let mut other = Machine::new();
    other.start(&named.member_at("127.0.0.1").data_dir(&outdated));
    until("the copy is refused", || named.founder.log().contains("a caller is not taken for the member"));
    assert!(named.status().is_none() && !named.second.log().contains(DETOUR));

    other.kill();
    std::fs::remove_dir_all(&outdated).unwrap();
    let current = named.copy_member();
    other.start(&named.member_at("127.0.0.1").data_dir(current));
    until("the copy is in sync", || named.status().is_some() && has_status(&other.admin, "ready"));
    named.member.start(&named.member_at("127.0.0.2"));
    until("the copy has lost its leader", || !has_status(&other.admin, "ready"));
    until("the original is in sync", || named.status().is_some());
}
