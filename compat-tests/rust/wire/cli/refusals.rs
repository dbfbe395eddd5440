//! Mistakes in names, offsets and addresses get an error that names the cause, and flags that forgive them work.

use super::*;
use crate::members;

#[test]
fn cli_group_reset_refuses_an_unknown_group_without_the_create_flag() {
    let broker = Broker::start();
    let (topic, group) = (broker.topic(1), fresh("cli"));
    let reset = ["group", "reset", &group, "--topic", topic.as_str(), "--to", "earliest", "--execute"];
    for args in [&reset[..7], &reset] {
        let err = refused(&broker, args, "");
        assert!(err.contains(&format!("there is no group {group}")) && err.contains("--create"), "{err}");
    }
    assert!(rows(&broker, &["group", "list"]).iter().all(|row| row["group"] != group.as_str()));
    done(&broker, &[&reset[..], &["--create"]].concat(), "");
    let err = refused(&broker, &["group", "delete", "nope", &group], "");
    assert!(err.contains("nope: GroupIdNotFound") && err.contains(&format!("group {group} is deleted")), "{err}");
}

#[test]
fn the_cli_refuses_to_change_offsets_of_a_group_with_members() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), members::group(), broker.connect());
    let member = members::first_member(&mut client, &group, "consumer", &members::subscription(&[&topic]), None);
    members::sync(&mut client, &group, "consumer", &member);
    let reset = refused(&broker, &["group", "reset", &group, "-t", &topic, "--to", "end", "--execute"], "");
    assert!(reset.contains("still has members"), "{reset}");
    assert!(refused(&broker, &["topic", "consume", &topic, "-g", &group], "").contains("has members"));
}

#[test]
fn cli_commands_on_several_topics_report_success_or_failure_per_topic() {
    let broker = Broker::start();
    let [a, b, nope] = ["a", "b", "nope"].map(|name| fresh(name).to_string());
    done(&broker, &["topic", "create", &a, "-p", "2", "-r", "1"], "");
    let said = done(&broker, &["topic", "create", &a, &b, "-p", "1", "--if-not-exists"], "");
    assert_eq!(said, format!("topic {a} exists already; topic {b} has 1 partition\n"));
    assert!(
        refused(&broker, &["topic", "create", &nope, "-c", "x=1", "--if-not-exists"], "").contains("InvalidConfig")
    );

    done(&broker, &["topic", "add-partitions", &a, &b, "--num", "1"], "");
    until("the partitions are known", || rows(&broker, &["topic", "describe", &a, &b]).len() == 5);
    done(&broker, &["topic", "add-partitions", &a, &b, "--total", "3"], "");
    until("the partition is known", || rows(&broker, &["topic", "describe", &a, &b]).len() == 6);
    let err = refused(&broker, &["topic", "add-partitions", &a, "--total", "2"], "");
    assert!(err.contains(&format!("{a}: InvalidPartitions")), "{err}");
    let changed = rows(&broker, &["topic", "alter-config", &a, "--append", "cleanup.policy=compact"]);
    assert!(changed.iter().any(|row| row["value"] == "delete,compact"), "{changed:?}");
    assert!(refused(&broker, &["topic", "configs", &nope], "").contains(&nope));

    let err = refused(&broker, &["topic", "delete", &a, &nope, &b, &a], "");
    assert!(err.contains(&format!("{nope}: UnknownTopicOrPartition")), "{err}");
    assert!(err.ends_with(&format!("(deleted: {a}, {b})\n")), "{err}");
    assert_eq!(done(&broker, &["topic", "delete", &nope, "--if-exists"], ""), format!("there is no topic {nope}\n"));
}

#[test]
fn cli_errors_name_an_out_of_range_offset_or_unknown_partition() {
    let broker = Broker::start();
    let topic = broker.topic(2);
    let name = topic.as_str();
    done(&broker, &["topic", "produce", name, "-p", "0"], "a\nb\nc\n");
    for flags in [&["-o", "99"][..], &["-o", "99", "--follow"]] {
        let err = refused(&broker, &[&["topic", "consume", name], flags].concat(), "");
        assert!(err.contains(&format!("offset 99 is past the end of {name}-0, which is at 3")), "{err}");
    }
    let Output { is_ok, out, err, .. } = broker.cli(&["topic", "consume", name, "-o", "2"]).run();
    assert!(is_ok && out == "c\n" && err.contains(&format!("past the end of {name}-1")), "{err}");
    for verb in ["consume", "produce"] {
        let err = refused(&broker, &["topic", verb, name, "-p", "2"], "x\n");
        assert!(err.contains("has no partition 2; its partitions are 0 to 1"), "{err}");
    }
    assert_eq!(crate::retention::delete(&mut broker.connect(), &topic, 0, 2, 2).0, 0);
    let err = refused(&broker, &["topic", "consume", name, "-p", "0", "-o", "1"], "");
    assert!(err.contains(&format!("offset 1 is before the start of {name}-0, which is at 2")), "{err}");
}

#[test]
fn the_cli_accepts_a_scheme_in_a_broker_address_and_explains_a_wrong_port() {
    let broker = Broker::start();
    for flag in ["--bootstrap", "--brokers", "--bootstrap-server", "-b"] {
        katomic(&format!("group list {flag} PLAINTEXT://{}", broker.addr())).bootstrap("no:port").run().ok();
    }
    let err = refused(&broker, &["group", "list", "-b", "localhost:kafka"], "");
    assert!(err.contains("expected one host:port") && !err.contains("asking again"), "{err}");
    let err = refused(&broker, &["topic", "list", "-b", &format!("SSL://{}", broker.addr())], "");
    assert!(err.contains("TLS"), "the scheme must not be dropped: {err}");
    let Some(admin) = broker.admin() else { return };
    let err = refused(&broker, &["group", "list", "-b", admin], "");
    assert!(err.contains("speaks HTTP, as the admin port does") && !err.contains("asking again"), "{err}");
    let err = refused(&broker, &["cluster", "status", "--admin-addr", broker.addr()], "");
    assert!(err.contains("is this the admin port"), "{err}");
}
