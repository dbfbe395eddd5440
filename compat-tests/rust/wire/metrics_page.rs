//! Generates `docs/reference/metrics.md` and checks that it is current. `GOLDEN_UPDATE=1` rewrites the page.
//!
//! The page lists what an idle node exports. Some metrics appear only after their first event, such as a compaction, so
//! the test adds those that the source describes with the macros of the `metrics` crate.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use super::harness::http::{page_of, series};
use super::harness::{Broker, Node, paths, port, until};

/// Type and help text, by the metric's name.
type Metrics = BTreeMap<String, (String, String)>;

const INTRODUCTION: &str = "\
# Metrics

Each node serves Prometheus metrics on its admin address, at `/metrics` and, with the same content, at
`/public_metrics`. [grafana/](../../grafana/README.md) has dashboards and alert rules.

- Only the leader exports metrics of groups and of replication lag, so a sum over all nodes counts them once.
- Every group with members has metrics. Of the groups without members, only the 2,000 that committed last have them.
  The groups of [relays](groups.md#the-state-of-a-relay) come first among those.
- Groups get metrics for at most 10,000 partitions in all. Groups with members take precedence.
- Some metrics appear only after their first event, such as the first error or the first compaction.
- Katomic exports the series that Redpanda's published alert rules need. Name the scrape job `redpanda`. The rule for the HTTP
  proxy's 3xx responses cannot fire, because the proxy never redirects.
- The HTTP services lack Redpanda's `…_inflight_requests_…` and `…_queued_requests_…` gauges.
- Redpanda's internal `vectorized_…` series are absent, so a query for them finds nothing.
  [migration.md](migration.md#dashboards-and-alerts) has their replacements.

The help texts use the terms of the [glossary](../internals/architecture.md#glossary). A test generates this page:
`GOLDEN_UPDATE=1 cargo test --test wire metrics_page`.
";

/// The prefix of a metric's name, and the title of its section.
const SECTIONS: [(&str, &str); 3] = [
    ("katomic_", "Katomic's own metrics"),
    ("redpanda_", "Metrics with Redpanda's names"),
    ("process_", "Process metrics"),
];

/// Returns the metrics of a scrape.
fn exported(scrape: &str) -> Metrics {
    let lines =
        |prefix: &'static str| scrape.lines().filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '));
    let helps: BTreeMap<&str, &str> = lines("# HELP ").collect();
    let metric = |(name, kind): (&str, &str)| {
        let help = helps.get(name).unwrap_or_else(|| panic!("{name} has no help text"));
        (name.to_owned(), (kind.to_owned(), (*help).to_owned()))
    };
    lines("# TYPE ").map(metric).collect()
}

/// Adds the metrics that the Rust files below `folder` describe.
fn add_described(folder: &Path, metrics: &mut Metrics) {
    for path in paths(folder).into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
        let source = std::fs::read_to_string(&path).unwrap();
        for kind in ["counter", "gauge", "histogram"] {
            for call in source.split(&format!("describe_{kind}!(")).skip(1) {
                let mut literals = call.split('"').skip(1).step_by(2).map(str::to_owned);
                let (name, help) = (literals.next().unwrap(), literals.next().unwrap());
                metrics.entry(name).or_insert((kind.to_owned(), help));
            }
        }
    }
}

fn render(metrics: &Metrics) -> String {
    for name in metrics.keys() {
        assert!(SECTIONS.iter().any(|(prefix, _)| name.starts_with(prefix)), "{name} belongs to no section");
    }
    let mut page = INTRODUCTION.to_owned();
    for (prefix, title) in SECTIONS {
        write!(page, "\n## {title}\n\n| name | type | help |\n|---|---|---|\n").unwrap();
        for (name, (kind, help)) in metrics.iter().filter(|(name, _)| name.starts_with(prefix)) {
            writeln!(page, "| `{name}` | {kind} | {help} |").unwrap();
        }
    }
    page
}

#[test]
fn the_metrics_documentation_lists_every_exported_metric() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut metrics = Metrics::new();
    until("the node exports the leader's metrics", || {
        metrics = exported(&broker.page("/metrics").unwrap().1);
        ["katomic_group_lag_records", "katomic_group_retention_seconds"].iter().all(|name| metrics.contains_key(*name))
    });
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    add_described(&root.join("src"), &mut metrics);
    let (path, page) = (root.join("docs/reference/metrics.md"), render(&metrics));
    if std::env::var("GOLDEN_UPDATE").is_ok_and(|value| value == "1") {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap();
    assert!(
        written == page,
        "docs/reference/metrics.md is out of date: GOLDEN_UPDATE=1 cargo test --test wire metrics_page"
    );
}

#[test]
fn each_http_service_counts_its_requests_and_errors_under_redpandas_names_from_zero() {
    let (registry, proxy) = (port(), port());
    let node = Node::serve().flags(&format!("--schema-registry-addr {registry} --pandaproxy-addr {proxy}"));
    let Some(broker) = node.start_own() else { return };
    for (service, address, path) in [("schema_registry", registry, "/subjects"), ("rest_proxy", proxy, "/topics")] {
        let counts = || {
            let page = broker.page("/public_metrics").unwrap().1;
            let of = |end: &str| series(&page, &format!("redpanda_{service}_request_{end}")).expect(end);
            let errors = [3, 4, 5].map(|class| of(&format!(r#"errors_total{{redpanda_status="{class}xx"}}"#)));
            (errors, of(r#"latency_seconds_bucket{le="+Inf"}"#))
        };
        assert_eq!(counts(), ([0.0; 3], 0.0));
        assert_eq!([path, "/missing"].map(|path| page_of(&address, path).unwrap().0), [200, 404]);
        assert_eq!(counts(), ([0.0, 1.0, 0.0], 2.0));
    }
}
