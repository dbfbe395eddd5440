//! The logins and rights of `katomic bench --transactions`.

use super::{PASSWORD, Secured};
use crate::harness::{Broker, katomic};

#[test]
fn bench_names_each_right_that_its_user_lacks() {
    let node = Secured::start(&[]);
    node.run("user create ann");
    let bench = || node.try_run("bench --transactions --seconds 1 --warmup 0 --user ann", "");
    for (missing, grant) in [
        ("Create on the topic katomic-bench-a", "create,delete --topic"),
        ("Read on the topic katomic-bench-a", "read --topic"),
        ("Write on the transactional id katomic-bench-0", "write --transactional-id"),
        ("Write on the topic katomic-bench-", "write --topic"),
    ] {
        let error = bench().expect_err(missing);
        assert!(error.contains(&format!("the user needs the right {missing}")), "{error}");
        let acl = format!("--allow-principal ann --resource-pattern-type prefixed --operation {grant} katomic-bench");
        node.run(&format!("acl create {acl}"));
    }
    assert!(bench().unwrap().contains("Every commit is stored once."));
    node.run("acl create --deny-principal ann --operation delete --topic katomic-bench-c");
    let error = bench().unwrap_err();
    assert!(error.contains("right Delete on the topic") && error.ends_with("remain: katomic-bench-c\n"), "{error}");
}

#[test]
fn bench_logs_in_to_the_second_broker_with_options_of_its_own() {
    let Some(open) = Broker::own(&[]) else { return };
    let secured = Secured::start(&[]);
    let words = format!("bench --transactions --seconds 1 --warmup 0 --rounds 1 --vs {}", secured.nodes[0].kafka);
    let bench = |password: &str| {
        katomic(&format!("{words} --vs-option user=admin --vs-option pass={password}")).bootstrap(open.addr()).run()
    };
    assert!(bench("wrong").failed().err.contains("login"));
    assert!(bench(PASSWORD).ok().contains("median and range of 1 round"));
}
