//! A link whose source has three nodes with TLS, SCRAM and ACLs.

use super::ports::with_tls;
use super::{PASSWORD, Secured};
use crate::client::{Broker, until};
use crate::link::{await_round, status};

#[test]
fn the_link_follows_new_leaders_renews_its_login_needs_only_the_documented_rights_and_shows_no_password() {
    let Some(mut source) =
        std::env::var("BOOTSTRAP").is_err().then(|| with_tls(3, &["connections.max.reauth.ms=2000"]))
    else {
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
    let bootstrap = format!("bootstrap.servers={}", source.addresses[0][0]);
    let settings: Vec<String> = client.iter().chain([&bootstrap]).map(|it| format!("katomic.link.{it}")).collect();
    let node = Broker::start_with(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    let admin = node.admin().unwrap();
    let link = |source: &Secured, words: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_katomic"));
        command.current_dir(&source.dir).args(["link", "--admin-addr", admin]).args(words.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    link(&source, "create --topics in --groups g");
    until("the denial of _schemas is shown", || status(admin)["stopped"].to_string().contains("_schemas"));
    source.run("acl create --allow-principal User:link --operation read,describe_configs --topic in,_schemas");
    source.run("acl create --allow-principal User:link --operation describe --group g");
    let lines = "record\n".repeat(1_000);
    for leader in [1, 2, 0, 1] {
        std::thread::scope(|scope| {
            scope.spawn(|| source.try_run("topic produce in", &lines).unwrap());
            let transfer = format!("cluster transfer --to {leader} --admin-addr {}", source.addresses[0][1]);
            until("the source has another leader", || source.try_run(&transfer, "").is_ok());
        });
        await_round(admin);
    }
    let (theirs, ours) = (&source.addresses[0][0], node.addr());
    let verified =
        link(&source, &format!("verify --source {theirs} --source-config client.properties --bootstrap {ours}"));
    assert!(verified.contains("Compared 4001 records"), "{verified}");
    let pages =
        ["/v1/link", "/v1/node_config", "/v1/cluster_config", "/metrics"].map(|path| node.page(path).unwrap().1);
    assert!(!pages.concat().contains(PASSWORD) && !node.log().contains(PASSWORD));
}
