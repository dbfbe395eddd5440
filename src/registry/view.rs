//! What the records of the topic add up to. Applying a record parses no schema, and a clone takes constant time.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use uuid::Uuid;

use super::by_guid::ByGuid;
use super::names::{GLOBAL, as_subject, context_of};
use super::records::{Fields, Key, Record, config_of, content_of};
use super::values::{Config, Context, Mode, Name, Origin, SchemaId, Scope, Version};
use crate::types::TopicId;

/// The most versions, levels, modes and contexts that requests may store.
pub(super) const ITEMS_MAX: usize = 100_000;
/// The most bytes of all versions.
pub(super) const BYTES_MAX: usize = 256 << 20;
/// The memory of a remembered spelling, beyond its key and its subject.
const SPELLING_BYTES: usize = 128;

const UNREADABLE: Remark = Remark::Skipped("its value cannot be read");

pub(super) type ById = OrdMap<(SchemaId, i64), Arc<Version>>;

/// What was unusual about a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remark {
    Skipped(&'static str),
    /// It claims this id, which another schema has and keeps.
    TookId(SchemaId),
}

/// The registry as of one offset.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct View {
    /// `None` while there is no topic.
    pub topic: Option<TopicId>,
    /// The offset of the next record.
    pub end: i64,
    versions: OrdMap<(Name, i32), Arc<Version>>,
    /// The versions by id and offset. If schemas claim one id, the first wins.
    pub(super) by_id: ById,
    by_guid: ByGuid,
    /// The subjects that have versions, with the number of live ones.
    subjects: OrdMap<Name, usize>,
    pub(super) configs: OrdMap<Scope, Config>,
    pub(super) modes: OrdMap<Scope, Mode>,
    /// The keys that other writers spell differently. Each needs a tombstone of its own.
    spellings: OrdSet<(Key, Arc<[u8]>)>,
    /// The `seq` of the last record that Redpanda has accepted.
    pub(super) last_seq: Option<i64>,
    /// The ids of the versions that only an earlier record shows to have lost a race.
    pub(super) lost: OrdMap<Key, SchemaId>,
    /// Also the deleted ones, whose ids stay taken.
    contexts: OrdMap<Scope, Context>,
    /// The newest record of a version has exactly the bytes that this registry writes.
    pub looks_own: bool,
    bytes: usize,
    /// The number of ids that versions have.
    pub ids: usize,
    /// Records were skipped for lack of room.
    pub(super) is_incomplete: bool,
}

/// Returns a scope, and those from which it inherits.
fn lineage(scope: &Scope) -> [Scope; 3] {
    [scope.clone(), scope.as_deref().and_then(context_of), Some(GLOBAL.into())]
}

impl View {
    /// Returns an empty view that reads a topic from `start`. Of the same topic it keeps the ids taken.
    pub fn restarted(&self, topic: Option<TopicId>, start: i64) -> Self {
        let kept = self.contexts.iter().filter(|_| topic == self.topic);
        let contexts = kept.map(|(name, it)| (name.clone(), Context { last_id: it.last_id, ..Context::default() }));
        Self { topic, end: start, contexts: contexts.collect(), ..Self::default() }
    }

    /// Returns the contexts, the default one first.
    pub fn contexts(&self) -> impl Iterator<Item = &Scope> {
        let others = self.contexts.iter().filter(|(name, context)| name.is_some() && context.exists());
        std::iter::once(&None).chain(others.map(|(name, _)| name))
    }

    pub(super) fn context(&self, name: &Scope) -> Context {
        self.contexts.get(name).copied().unwrap_or_default()
    }

    /// Returns a context's versions, by id.
    pub(super) fn in_context(&self, name: &Scope) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        let [first, last] = [(i32::MIN, i64::MIN), (i32::MAX, i64::MAX)].map(|(id, at)| ((name.clone(), id), at));
        self.by_id.range(first..=last).map(|(_, version)| version)
    }

    /// Returns the subjects, each with its number of live versions.
    pub fn subjects(&self) -> &OrdMap<Name, usize> {
        &self.subjects
    }

    /// Returns all versions, by subject and number.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<Version>> {
        self.versions.values()
    }

    /// Returns a subject's versions in order, also the soft-deleted ones.
    pub fn versions(&self, subject: &Name) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        self.versions.range((subject.clone(), 0)..=(subject.clone(), i32::MAX)).map(|(_, version)| version)
    }

    pub fn live(&self, subject: &Name) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        self.versions(subject).filter(|version| !version.is_deleted)
    }

    pub(super) fn version(&self, subject: &Name, number: i32) -> Option<&Arc<Version>> {
        self.versions.get(&(subject.clone(), number))
    }

    /// Returns the versions that have an id. The first has its schema.
    pub(super) fn with_id(&self, id: SchemaId) -> impl Iterator<Item = &Arc<Version>> {
        self.by_id.range((id.clone(), i64::MIN)..=(id, i64::MAX)).map(|(_, version)| version)
    }

    pub(super) fn with_guid(&self, guid: Uuid) -> Vec<&Arc<Version>> {
        self.by_guid.find(guid, self.all())
    }

    /// Returns how many bytes a search for a GUID may have to hash.
    pub fn unindexed_bytes(&self) -> usize {
        if self.by_guid.is_built() { 0 } else { self.bytes }
    }

    fn has_id(&self, id: SchemaId) -> bool {
        self.with_id(id).next().is_some()
    }

    /// Returns the versions that claim an id for another schema than it has.
    pub(super) fn rivals(&self, id: SchemaId) -> impl Iterator<Item = &Arc<Version>> {
        let holder = self.with_id(id.clone()).next();
        self.with_id(id).filter(move |it| {
            holder.is_some_and(|holder| !Arc::ptr_eq(&holder.content, &it.content) && holder.content != it.content)
        })
    }

    /// Returns the highest id of each context.
    pub fn last_ids(&self) -> impl Iterator<Item = i32> {
        self.contexts.values().map(|context| context.last_id)
    }

    /// Returns those that neither a version nor a note has, so that compaction may remove their last trace, each with
    /// its context's qualifier. The default context's note does not count: an external registry deletes it.
    pub fn erased_ids(&self) -> impl Iterator<Item = (&str, i32)> {
        let erased =
            self.contexts.iter().filter(|(name, it)| it.holders == 0 && (name.is_none() || it.noted_id < it.last_id));
        erased.map(|(name, context)| (name.as_deref().unwrap_or_default(), context.last_id))
    }

    /// Returns the first version of each id of a context, from the highest id down.
    pub(super) fn schemas(&self, context: &Scope) -> impl Iterator<Item = &Arc<Version>> + use<'_> {
        let all = || self.in_context(context).rev();
        let ids_before = all().skip(1).map(|version| Some(version.id)).chain([None]);
        all().zip(ids_before).filter(|(version, before)| *before != Some(version.id)).map(|(version, _)| version)
    }

    /// Returns the configuration in effect. It has a level.
    pub fn config(&self, scope: &Scope) -> Config {
        let set =
            lineage(scope).iter().filter_map(|it| self.configs.get(it).copied()).fold(Config::default(), Config::or);
        Config { level: Some(set.level.unwrap_or_default()), ..set }
    }

    /// Returns the mode in effect.
    pub fn mode(&self, scope: &Scope) -> Mode {
        lineage(scope).iter().find_map(|it| self.modes.get(it).copied()).unwrap_or_default()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn items(&self) -> usize {
        let contexts = self.contexts.len() - usize::from(self.contexts.contains_key(&None::<Name>));
        self.versions.len() + self.configs.len() + self.modes.len() + contexts
    }

    /// Returns the tombstones that remove a key for good.
    pub(super) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let others = self.spellings.range((key.clone(), Arc::default())..).take_while(|(of, _)| of == key);
        others.map(|(_, bytes)| bytes.to_vec()).chain([key.bytes()]).map(|key| Record { key, value: None }).collect()
    }

    /// Returns the tombstones of a level, a mode or a context, if it is set.
    pub(super) fn unset(&self, key: &Key) -> Vec<Record> {
        let is_set = match key {
            Key::Config(scope) => self.configs.contains_key(scope),
            Key::Mode(scope) => self.modes.contains_key(scope),
            Key::Context(name) => self.context(name).is_declared,
            Key::Schema(..) | Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop(_) => false,
        };
        if is_set { self.tombstones(key) } else { Vec::new() }
    }

    /// Applies the record at an offset.
    pub fn apply(&mut self, offset: i64, spelling: &[u8], value: Option<&[u8]>) -> Result<(), Remark> {
        self.end = offset + 1;
        let (key, meant_offset) = Key::parse(spelling).map_err(Remark::Skipped)?;
        let spelling_bytes = SPELLING_BYTES + 2 * spelling.len();
        // Karapace deletes a key with an empty value.
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            self.bytes -= self.spellings.remove(&(key.clone(), spelling.into())).map_or(0, |_| spelling_bytes);
            self.remove(&key);
            self.lost.remove(&key);
            return Ok(());
        };
        let fields = Fields::parse(value).ok_or(UNREADABLE)?;
        // Whatever becomes of the record, a client may have got its id.
        self.take_id(&key, &fields);
        // Requests stop well before this, so only other writers of the topic get here.
        if self.items() >= 2 * ITEMS_MAX || self.bytes + value.len() > BYTES_MAX + BYTES_MAX / 8 {
            self.is_incomplete = true;
            return Err(Remark::Skipped("the registry is full"));
        }
        if !matches!(key, Key::Noop(_))
            && key.bytes() != spelling
            && self.spellings.insert((key.clone(), spelling.into())).is_none()
        {
            self.bytes += spelling_bytes;
        }
        if let Some(seq) = meant_offset {
            self.check_seq(seq, offset, &key, fields.id)?;
        }
        match key {
            Key::Schema(subject, number) => {
                let content = content_of(&subject, value, &fields);
                let (id, content) = fields.id.filter(|id| *id >= 0).zip(content).ok_or(UNREADABLE)?;
                let (is_deleted, content) = (fields.deleted == Some(true), Arc::new(content));
                let origin = fields.katomic_origin;
                let mut version = Version { subject, number, id, is_deleted, content, origin, offset };
                self.looks_own = version.is_written_as(spelling, value);
                if !self.looks_own && version.content.has_origin() {
                    version.origin = origin.or(Some(Origin::Elsewhere));
                }
                return self.claim(version);
            }
            Key::Config(scope) => _ = self.configs.insert(scope, config_of(value).ok_or(UNREADABLE)?),
            Key::Mode(scope) => _ = self.modes.insert(scope, fields.mode().ok_or(UNREADABLE)?),
            Key::DeleteSubject(subject) => {
                let last = fields.version.filter(|last| *last > 0).unwrap_or(i32::MAX);
                let live: Vec<_> = self.live(&subject).filter(|it| it.number <= last).cloned().collect();
                live.into_iter().for_each(|it| self.insert(Version { is_deleted: true, ..Version::clone(&it) }));
            }
            Key::ClearSubject(scope) => {
                let all: Vec<_> = as_subject(&scope)
                    .map_or_else(|| self.in_context(&scope).collect(), |subject| self.versions(subject).collect());
                let keys: Vec<Key> = all.into_iter().filter(|it| it.is_deleted).map(|it| it.key()).collect();
                keys.iter().for_each(|key| self.remove(key));
            }
            Key::Context(name) => self.contexts.entry(name).or_default().is_declared = true,
            Key::Noop(_) => {}
        }
        Ok(())
    }

    fn take_id(&mut self, key: &Key, fields: &Fields) {
        let (name, id) = match key {
            Key::Schema(subject, _) => (context_of(subject), fields.id.unwrap_or(0)),
            Key::Noop(name) => (name.clone(), (fields.next_id.unwrap_or(1).clamp(1, 1 << 31) - 1) as i32),
            _ => return,
        };
        // Such a registry is full, and gives no more ids.
        if self.contexts.len() > 2 * ITEMS_MAX && !self.contexts.contains_key(&name) {
            return;
        }
        let context = self.contexts.entry(name).or_default();
        if id > context.last_id {
            (context.last_id, context.holders) = (id, 0);
        }
        if matches!(key, Key::Noop(_)) {
            context.noted_id = id;
        }
    }

    /// Fails if Redpanda has ignored a record, because it did not get the offset `seq` there.
    fn check_seq(&mut self, seq: i64, offset: i64, key: &Key, id: Option<i32>) -> Result<(), Remark> {
        // A copy of the topic may have lower offsets, but only a writer that lost a race has a higher one.
        if seq < offset {
            return Err(Remark::Skipped("its `seq` is below its offset, so Redpanda has ignored it too"));
        }
        // A Redpanda that continues such a copy begins again at its offsets.
        if self.last_seq.is_some_and(|last| seq == last || (seq < last && seq != offset)) {
            if let (Key::Schema(subject, _), Some(id)) = (key, id) {
                self.lost.insert(key.clone(), (context_of(subject), id));
            }
            return Err(Remark::Skipped("an earlier record has reached its `seq`, so Redpanda has ignored it too"));
        }
        self.last_seq = Some(seq);
        Ok(())
    }

    /// Adds a version. An id keeps the first schema that has claimed it, as in Confluent's registry.
    fn claim(&mut self, mut version: Version) -> Result<(), Remark> {
        let (id, holder) = (version.schema_id(), self.with_id(version.schema_id()).next().cloned());
        let is_rival = holder.as_ref().is_some_and(|holder| holder.content != version.content);
        if let Some(holder) = holder {
            let is_rewritten = holder.key() == version.key();
            if is_rewritten || !is_rival {
                version.content = holder.content.clone();
            }
            if is_rewritten && self.rivals(id.clone()).next().is_some() {
                version.offset = holder.offset;
            }
        }
        self.insert(version);
        if is_rival { Err(Remark::TookId(id)) } else { Ok(()) }
    }

    fn insert(&mut self, version: Version) {
        self.remove(&version.key());
        self.bytes += version.content.bytes();
        *self.subjects.entry(version.subject.clone()).or_default() += usize::from(!version.is_deleted);
        let context = self.contexts.entry(context_of(&version.subject)).or_default();
        context.versions += 1;
        context.holders += usize::from(version.id == context.last_id);
        self.ids += usize::from(!self.has_id(version.schema_id()));
        let version = Arc::new(version);
        self.by_guid.insert(&version);
        self.by_id.insert((version.schema_id(), version.offset), version.clone());
        self.versions.insert((version.subject.clone(), version.number), version);
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => {
                let Some(version) = self.versions.remove(&(subject.clone(), *number)) else { return };
                self.by_guid.remove(&version);
                self.by_id.remove(&(version.schema_id(), version.offset));
                self.ids -= usize::from(!self.has_id(version.schema_id()));
                self.bytes -= version.content.bytes();
                let context = &mut self.contexts[&context_of(subject)];
                context.versions -= 1;
                context.holders -= usize::from(version.id == context.last_id);
                self.subjects[subject] -= usize::from(!version.is_deleted);
                if self.versions(subject).next().is_none() {
                    self.subjects.remove(subject);
                }
            }
            Key::Config(scope) => _ = self.configs.remove(scope),
            Key::Mode(scope) => _ = self.modes.remove(scope),
            Key::Context(name) => self.contexts.get_mut(name).into_iter().for_each(|it| it.is_declared = false),
            Key::Noop(name) => self.contexts.get_mut(name).into_iter().for_each(|it| it.noted_id = 0),
            Key::DeleteSubject(_) | Key::ClearSubject(_) => {}
        }
    }
}
