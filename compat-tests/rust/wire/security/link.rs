//! A link whose source has TLS, SCRAM and ACLs, and the copying of ACLs and quotas.

use kafka_protocol::messages as m;

use super::ports::with_tls;
use super::{PASSWORD, Secured};
use crate::harness::{Broker, is_foreign, katomic, until};
use crate::link::{await_round, await_status, command, status};
use crate::requests::{name, text};

#[test]
fn the_link_follows_new_leaders_renews_its_login_needs_only_the_documented_rights_and_shows_no_password() {
    let Some(mut source) = (!is_foreign()).then(|| with_tls(3, &["connections.max.reauth.ms=2000"])) else {
        return;
    };
    source.restart();
    source.run("user create link; topic create in -p 3; topic produce in");
    let client = [
        "security.protocol=SASL_SSL".to_owned(),
        "sasl.username=link".to_owned(),
        format!("sasl.password={PASSWORD}"),
        format!("ssl.truststore.location={}", source.path("ca.pem").display()),
    ];
    std::fs::write(source.path("client.properties"), client.join("\n")).unwrap();
    let bootstrap = format!("bootstrap.servers={}", source.nodes[0].kafka);
    let settings: Vec<String> = client.iter().chain([&bootstrap]).map(|it| format!("katomic.link.{it}")).collect();
    let node = Broker::start_with(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    let admin = node.admin().unwrap();
    let link = |words: &str| katomic(&format!("link --admin-addr {admin} {words}")).current_dir(&source.dir).run().ok();
    link("create --topics in --groups g");
    until("the denial of _schemas is shown", || status(admin)["stopped"].to_string().contains("_schemas"));
    source.run("acl create --allow-principal User:link --operation read,describe_configs --topic in,_schemas");
    source.run("acl create --allow-principal User:link --operation describe --group g");
    let lines = "record\n".repeat(1_000);
    for leader in [1, 2, 0, 1] {
        std::thread::scope(|scope| {
            scope.spawn(|| source.try_run("topic produce in", &lines).unwrap());
            let transfer = format!("cluster transfer --to {leader} --admin-addr {}", source.nodes[0].admin);
            until("the source has another leader", || source.try_run(&transfer, "").is_ok());
        });
        await_round(admin);
    }
    let (theirs, ours) = (&source.nodes[0].kafka, node.addr());
    let verified = link(&format!("verify --source {theirs} --source-config client.properties --bootstrap {ours}"));
    assert!(verified.contains("Compared 4001 records"), "{verified}");
    let pages =
        ["/v1/link", "/v1/node_config", "/v1/cluster_config", "/metrics"].map(|path| node.page(path).unwrap().1);
    assert!(!pages.concat().contains(PASSWORD) && !node.log().contains(PASSWORD));
}

/// Starts a source whose user `link` may read the topic `in`. Returns it with the settings that link a node to it.
fn source_with_user() -> Option<(Secured, [String; 4])> {
    let source = (!is_foreign()).then(|| Secured::start(&[]))?;
    source.run("user create link; topic create in; topic produce in");
    source.run("acl create --allow-principal User:link --operation read,describe_configs --topic in,_schemas");
    let (bootstrap, password) =
        (format!("bootstrap.servers={}", source.nodes[0].kafka), format!("sasl.password={PASSWORD}"));
    let settings = [&*bootstrap, "security.protocol=SASL_PLAINTEXT", "sasl.username=link", &*password];
    Some((source, settings.map(|it| format!("katomic.link.{it}"))))
}

#[test]
fn groups_that_the_source_hides_from_the_link_block_a_promotion() {
    let Some((source, settings)) = source_with_user() else { return };
    assert_eq!(crate::members::commit(&mut source.log_in("admin"), &m::GroupId(text("g1")), &name("in"), 0), 0);
    let node = Broker::start_with(&settings.each_ref().map(String::as_str));
    let admin = node.admin().unwrap();
    command(admin, "create --topics in --groups g.*").unwrap();
    await_status(admin, "blockers", "may hide some");
    command(admin, "update --groups g1").unwrap();
    await_status(admin, "blockers", "the source denies the group");
    source.run("acl create --allow-principal User:link --operation describe --group g1");
    assert!(command(admin, "promote").unwrap().contains("the groups that the source may hide"));
    assert_eq!(status(admin)["linked_groups"], 1);
}

#[test]
fn the_link_follows_the_sources_acls_and_quotas_keeps_this_clusters_own_and_lists_users_without_a_password() {
    let Some((source, settings)) = source_with_user() else { return };
    let mut here = Secured::start(&settings.each_ref().map(String::as_str));
    let link = |here: &Secured, words: &str| {
        here.try_run(&format!("link {words} --admin-addr {}", here.nodes[0].admin), "").unwrap_or_else(|error| error)
    };
    let set_quota = |at: &Secured, user: &str, rate: f64| {
        use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
        let entity = EntityData::default().with_entity_type(text("user")).with_entity_name(Some(text(user)));
        let change = OpData::default().with_key(text("producer_byte_rate")).with_value(rate).with_remove(rate == 0.0);
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
        let response = at.log_in("admin").ask(&m::AlterClientQuotasRequest::default().with_entries(vec![entry]), 1);
        assert_eq!(response.unwrap().entries[0].error_code, 0);
    };
    let quotas = |at: &Secured| -> Vec<f64> {
        let entries = at.log_in("admin").ask(&m::DescribeClientQuotasRequest::default(), 1).unwrap().entries;
        entries.unwrap().iter().map(|entry| entry.values[0].value).collect()
    };
    let acl = |verb: &str, user: &str| format!("acl {verb} --allow-principal User:{user} --operation read --topic in");
    source.run(&format!(
        "user create idle; {}; {}; {}",
        acl("create", "ann"),
        acl("create", "bob"),
        acl("create", "own")
    ));
    here.run(&format!("user create bob; {}", acl("create", "own")));
    [(&source, "ann", 1e6), (&source, "bob", 2e6), (&source, "own", 3e6), (&here, "own", 4e6)]
        .into_iter()
        .for_each(|(at, user, rate)| set_quota(at, user, rate));
    here.run(&format!("link create --topics in --groups g --acls --quotas --admin-addr {}", here.nodes[0].admin));
    until("the missing right is named", || link(&here, "status").contains("needs Describe on the cluster"));
    source.run("acl create --allow-principal User:link --operation describe,describe_configs --cluster");
    source.run("acl create --allow-principal User:link --operation describe --group *");
    let report = link(&here, "promote --dry-run --timeout 60");
    assert!(
        report.contains("password here:\n  ann\n  idle\n  link\n  own\n") && report.contains("has its own"),
        "{report}"
    );
    assert_eq!(quotas(&here), [1e6, 2e6, 4e6]);
    let copied = here.run("acl list");
    assert!(copied.contains("User:ann") && copied.contains("User:link"), "{copied}");
    here.restart();
    source.run(&format!("{}; {}", acl("delete", "ann"), acl("delete", "own")));
    [("ann", 0.0), ("bob", 5e6), ("own", 0.0)].into_iter().for_each(|(user, rate)| set_quota(&source, user, rate));
    assert!(link(&here, "promote").contains("is promoted"));
    let acls = here.run("acl list");
    assert!(!acls.contains("User:ann") && acls.contains("User:bob") && acls.contains("User:own"), "{acls}");
    assert_eq!(quotas(&here), [5e6, 4e6]);
}
