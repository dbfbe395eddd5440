//! The schema registry under an operator's steps: every acknowledged id must stay, on every node and in every restore.

use std::collections::BTreeMap;

use serde_json::Value;

use super::losses::{BOTH, ORDERS};
use super::site::{SPARE, Site};
use super::walk::{Cluster, NodeSettings};
use crate::harness::port;
use crate::registry::{decided, register, schema};

/// The qualifiers of two contexts, which give the same ids to different schemas.
const CONTEXTS: [&str; 2] = ["", ":.walk:"];

/// What the registry must have.
pub struct Schemas {
    /// The listener of each machine.
    addresses: Vec<String>,
    /// The subject of each id. Its schema is marked with the context and the id.
    kept: BTreeMap<u64, String>,
    last_id: u64,
    /// The cluster was restored after the last write, so it skips ids.
    pub is_restored: bool,
}

impl Site {
    /// Returns a site whose nodes serve the registry.
    pub fn with_registry() -> Self {
        let mut site = Self::new();
        site.schemas = Some(Schemas {
            addresses: (0..=SPARE).map(|_| port()).collect(),
            kept: BTreeMap::new(),
            last_id: 0,
            is_restored: false,
        });
        site
    }
}

impl Schemas {
    pub fn flag(&self, node: usize) -> String {
        format!("--schema-registry-addr={}", self.addresses[node])
    }

    /// Registers two schemas at a node, and deletes the newer one for good, so that the next id depends on that too.
    pub fn write(&mut self, node: usize) {
        let (address, kept) = (&self.addresses[node], format!("of-node-{node}"));
        if std::mem::take(&mut self.is_restored) {
            let [id, other] = CONTEXTS.map(|context| register(address, &format!("{context}erased"), "restored"));
            assert!(id == other && id > self.last_id + 100_000, "the old cluster may have given the id {id}");
            self.last_id = id;
        }
        for subject in [&*kept, "erased"] {
            self.last_id += 1;
            for context in CONTEXTS {
                let id = register(address, &format!("{context}{subject}"), format!("{context}{}", self.last_id));
                assert_eq!(id, self.last_id, "the next id of {context}{subject} at node {node}");
            }
        }
        CONTEXTS.iter().for_each(|context| crate::registry::erase(address, &format!("{context}erased")));
        self.kept.insert(self.last_id - 1, kept);
    }

    pub fn check(&self, node: usize) {
        for context in CONTEXTS {
            let line = format!("GET /schemas?deleted=true&subjectPrefix={context}");
            let all = decided(&self.addresses[node], &line, &[], "").ok();
            let one = |version: &Value| {
                assert_eq!(version["schema"], schema(format!("{context}{}", version["id"])));
                (version["id"].as_u64().unwrap(), version["subject"].as_str().unwrap()[context.len()..].to_owned())
            };
            assert_eq!(
                all.as_array().unwrap().iter().map(one).collect::<BTreeMap<_, _>>(),
                self.kept,
                "at node {node}"
            );
        }
    }
}

#[test]
fn a_restore_keeps_every_schema_id_and_skips_those_that_the_old_cluster_may_have_given() {
    let mut site = Site::with_registry();
    site.start(0, NodeSettings { backup_seconds: None, ..BOTH }, &[0]);
    site.create_topic(ORDERS.0, "");
    (0..5).for_each(|_| site.use_registry(&[0], true));
    // Those schemas are in the backup's base, and the next is in its log.
    site.restart(BOTH);
    site.await_restore(0);
    site.use_registry(&[0], true);
    // The backup is in the order of the log, so it has the schemas once it has a later record.
    site.load.lock().write(1);
    let schemas = site.schemas.take();
    site.await_restore(0);
    site.schemas = schemas;
    assert!(site.recover());
    site.start(0, BOTH, &[0]);
    site.use_registry(&[0], true);
    assert_eq!(site.schemas.as_ref().unwrap().kept.len(), 7);
    assert!(register(&site.schemas.as_ref().unwrap().addresses[0], ":.lost:s", 0) > 100_000);
}

#[test]
fn topic_restore_brings_an_erased_registry_back_with_its_ids_and_its_protection() {
    let mut site = Site::with_registry();
    site.start(0, BOTH, &[0]);
    site.await_ready(0);
    site.use_registry(&[0], true);
    site.must("backup verify --from store");
    site.must("topic delete _schemas --erase-registry");
    site.run("topic restore _schemas --from store").unwrap();
    assert_ne!(crate::registry::write_tombstone(&mut site.client()), 0);
    site.use_registry(&[0], false);
}
