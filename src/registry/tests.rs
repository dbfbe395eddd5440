//! Random histories, damaged records and the limits of the whole registry. The wire tests' golden scripts have the API.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::records::Key;
use super::values::{Config, Level, Mode};
use super::*;
use crate::testing::fuzz;
use crate::types::acl::Operation;

struct Superuser;

impl Rights for Superuser {
    fn allows(&self, _: Operation, _: Option<&str>) -> bool {
        true
    }

    fn sees(&self, _: &str) -> bool {
        true
    }

    fn is_trusted(&self) -> bool {
        true
    }
}

#[derive(Default)]
struct Topic {
    view: View,
    records: Vec<Record>,
    parser: Parser,
    /// Several schemas claim one id.
    has_rivals: bool,
}

impl Topic {
    fn append(&mut self, record: Record) {
        let applied = self.view.apply(self.view.end, &record.key, record.value.as_deref());
        assert!(self.has_rivals || applied.is_ok(), "{applied:?}");
        self.records.push(record);
    }

    fn decide(&mut self, request: &Request, permanent: bool) -> Result<Plan, Code> {
        let options = Options { permanent, force: true, ..Options::default() };
        let decider = Decider { view: &self.view, rights: &Superuser, options: &options, id_floor: 0 };
        decider.decide(request, &mut self.parser).map_err(|error| error.code)
    }

    fn run(&mut self, request: &Request, permanent: bool) -> Result<Plan, Code> {
        self.decide(request, permanent).inspect(|plan| plan.records.iter().for_each(|it| self.append(it.clone())))
    }

    /// Returns the view of a node that starts after the records below `until` were compacted.
    fn compacted(&self, until: usize, keeps_tombstones: bool) -> View {
        let last: BTreeMap<_, _> = self.records[..until].iter().map(|record| &record.key).zip(0..).collect();
        let mut view = View::default();
        for (offset, Record { key, value }) in self.records.iter().enumerate() {
            if offset >= until || (last[key] == offset && (keeps_tombstones || value.is_some())) {
                let applied = view.apply(offset as i64, key, value.as_deref());
                assert!(self.has_rivals || applied.is_ok(), "{applied:?}");
            }
        }
        // These describe the newest records, which compaction may have removed.
        (view.end, view.last_seq, view.looks_own) = (self.view.end, self.view.last_seq, self.view.looks_own);
        view
    }
}

fn register(subject: &str, body: &Value) -> Request {
    Request::Register(subject.into(), Submitted::parse(body.to_string().as_bytes()).unwrap())
}

fn request(kind: u8, subject: &str, number: i32) -> Request {
    let schema = json!({ "type": "int", "mark": number }).to_string();
    let scope = if number > 1 { Some(subject.into()) } else { names::context_of(subject) };
    match kind {
        0..4 => register(subject, &json!({ "schema": schema })),
        4 => register(subject, &json!({ "schema": schema, "id": 1_000 * number, "version": 5 - number })),
        5..8 => Request::DeleteVersion(subject.into(), Selector::Number(number)),
        8..11 => Request::DeleteSubject(subject.into()),
        11 => Request::SetConfig(
            scope,
            Some(Config { level: Some(Level::Full), normalize: Some(number == 2), validate: None }),
        ),
        12 => Request::SetConfig(scope, None),
        13 => Request::SetMode(scope, Some(Mode::Import)),
        14 => Request::SetMode(scope, None),
        _ => Request::DeleteContext(names::context_of(subject)),
    }
}

proptest! {
    #![proptest_config(fuzz::cases(150))]

    #[test]
    fn compaction_changes_no_view_and_no_id_gets_a_second_schema(
        steps in vec((0..17u8, "a|b|:[.]x:a", 1..5, any::<[bool; 2]>()), 0..120),
        until in any::<prop::sample::Index>(),
    ) {
        let (mut topic, mut given) = (Topic::default(), BTreeMap::new());
        for (kind, subject, number, [permanent, as_redpanda]) in steps {
            for mut record in topic.decide(&request(kind, &subject, number), permanent).into_iter().flat_map(|it| it.records) {
                if as_redpanda && record.value.is_some() {
                    record.key.splice(1..1, format!(r#""seq":{},"#, topic.view.end).into_bytes());
                }
                topic.append(record);
            }
            for version in topic.view.all() {
                prop_assert_eq!(&*given.entry(version.schema_id()).or_insert(version.content.clone()), &version.content);
            }
            // A request searches a clone, at any moment.
            for guid in given.values().map(|content| content.guid()).filter(|_| number == 1) {
                let (view, scanned) = (topic.view.clone(), topic.view.by_id.values().filter(|it| it.content.guid() == guid));
                prop_assert_eq!(view.with_guid(guid), scanned.collect::<Vec<_>>());
                prop_assert_eq!(topic.view.unindexed_bytes(), 0);
            }
        }
        let end = topic.records.len();
        for (until, keeps_tombstones) in [(end, true), (end, false), (until.index(end + 1), false)] {
            prop_assert_eq!(&topic.compacted(until, keeps_tombstones), &topic.view);
        }
    }

    #[test]
    fn no_delete_and_no_compaction_passes_an_id_to_a_schema_that_claimed_it_later(
        steps in vec((0..11u8, "[abc]", 1..3, any::<bool>()), 0..40),
        as_redpanda in any::<bool>(),
    ) {
        let mut topic = Topic { has_rivals: true, ..Topic::default() };
        for (subject, seq, schema) in [("a", 7, "\"int\""), ("b", 7, "\"long\""), ("c", 9, "\"int\"")] {
            let mut record = Key::Schema(subject.into(), 1).with(&json!({ "id": 1, "schema": schema }));
            if as_redpanda {
                record.key.splice(1..1, format!(r#""seq":{seq},"#).into_bytes());
            }
            topic.append(record);
        }
        for (kind, subject, number, permanent) in steps {
            drop(topic.run(&request(kind, &subject, number), permanent));
            for view in [&topic.view, &topic.compacted(topic.records.len(), false)] {
                prop_assert!(view.with_id((None, 1)).next().is_none_or(|it| &*it.content.text == "\"int\""));
            }
        }
    }
}

proptest! {
    #![proptest_config(fuzz::cases(500))]

    #[test]
    fn hostile_records_and_bodies_cause_no_panic_and_take_little_memory(kind in 0..15u8, damage in fuzz::damage()) {
        let mut topic = Topic::default();
        topic.run(&request(0, "a", 1), false).unwrap();
        drop(topic.run(&request(kind, "a", 2), false));
        let Record { key, value } = topic.records.pop().unwrap();
        let (bad_key, bad_value) = (fuzz::damaged(&key, &damage), fuzz::damaged(value.as_deref().unwrap(), &damage));
        let ((), held) = fuzz::held_by(|| {
            _ = topic.view.apply(10, &bad_key, value.as_deref());
            _ = topic.view.apply(11, &key, Some(&bad_value));
            let schema = Submitted::parse(&bad_value).map(|it| Request::Register("a".into(), it));
            let bodies = [schema, Request::set_config(None, &bad_value), Request::set_mode(None, &bad_value)];
            bodies.iter().flatten().chain([&request(0, "a", 3)]).for_each(|it| drop(topic.decide(it, false)));
        });
        prop_assert!(held < 1 << 20, "{held}");
    }
}

#[test]
fn a_full_registry_takes_schemas_again_after_a_hard_delete_in_several_batches() {
    const VERSIONS: i32 = 12_000;
    let mut topic = Topic::default();
    for number in 1..=VERSIONS {
        topic.append(Key::Schema("s".into(), number).with(&json!({ "id": 1, "schema": "\"int\"" })));
    }
    let others = (VERSIONS as usize..view::ITEMS_MAX).map(|at| (Some(Name::from(at.to_string())), Mode::ReadWrite));
    topic.view.modes.extend(others);
    let (new, delete) = (request(0, "new", 1), Request::DeleteSubject("s".into()));
    assert_eq!(topic.run(&new, false).unwrap_err(), Code::TooLarge);
    assert!(topic.run(&register("s", &json!({ "schema": "\"int\"" })), false).unwrap().records.is_empty());
    topic.run(&delete, false).unwrap();
    let parts: Vec<Plan> = std::iter::from_fn(|| topic.run(&delete, true).ok()).collect();
    assert_eq!(parts.iter().map(|plan| plan.is_partial).collect::<Vec<_>>(), [true, true, false]);
    assert!(parts.iter().all(|plan| plan.records.len() <= crate::types::atomic::RECORDS_MAX));
    assert_eq!(json!(parts[0].answer), (1..=VERSIONS).collect::<Value>());
    assert_eq!(json!(topic.run(&new, false).unwrap().answer)["id"], 2);
}

#[test]
fn a_schema_keeps_its_id_in_other_subjects_while_the_registry_grows_and_shrinks() {
    let mut topic = Topic::default();
    let id = |topic: &mut Topic, subject: String, mark| {
        json!(topic.run(&request(0, &subject, mark), false).unwrap().answer)["id"].clone()
    };
    for mark in 1..=300 {
        // Another node imports a schema, with an id below the known ones.
        let schema = json!({ "type": "int", "mark": -mark }).to_string();
        topic.append(Key::Schema("other".into(), mark).with(&json!({ "id": 1_001 - mark, "schema": schema })));
        assert_eq!(id(&mut topic, format!("first{mark}"), mark), 1_000 + mark);
        assert_eq!([-mark, mark].map(|mark| id(&mut topic, "copies".into(), mark)), [1_001 - mark, 1_000 + mark]);
    }
    for subject in (2..=300).map(|mark| format!("first{mark}")).chain(["other".into(), "copies".into()]) {
        for permanent in [false, true] {
            topic.run(&Request::DeleteSubject(subject.as_str().into()), permanent).unwrap();
        }
    }
    assert_eq!([1, 2].map(|mark| id(&mut topic, "last".into(), mark)), [1_001, 1_301]);
}

#[test]
fn a_record_with_an_empty_value_deletes_its_version_level_or_mode() {
    let mut topic = Topic::default();
    for kind in [0, 11, 13] {
        topic.run(&request(kind, "a", 2), false).unwrap();
    }
    assert_eq!(topic.view.items(), 3);
    for Record { key, .. } in topic.records.clone() {
        topic.append(Record { key, value: Some(Vec::new()) });
    }
    assert_eq!((topic.view.items(), topic.view.context(&None).last_id), (0, 1));
}

#[test]
fn a_context_beyond_the_limit_is_refused_until_another_is_deleted() {
    let mut topic = Topic::default();
    for at in 0..contexts::CONTEXTS_MAX {
        assert_eq!(json!(topic.run(&request(0, &format!(":.{at}:s"), 1), false).unwrap().answer)["id"], 1);
    }
    let new = request(0, ":.new:s", 1);
    assert_eq!(topic.run(&new, false).unwrap_err(), Code::TooLarge);
    for (kind, subject, permanent) in
        [(0, "s", false), (0, ":.1:t", false), (8, ":.0:s", false), (8, ":.0:s", true), (15, ":.0:s", false)]
    {
        topic.run(&request(kind, subject, 1), permanent).unwrap();
    }
    topic.run(&new, false).unwrap();
    assert_eq!(topic.view.erased_ids().count(), 0, "a deleted context needs no mark of its own");
}
