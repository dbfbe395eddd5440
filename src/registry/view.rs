//! What the records of the topic add up to. Applying a record parses no schema, and a clone takes constant time.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::records::{Fields, Key, Record, config_of, content_of};
use super::values::{Config, Level, Mode, Name, Origin, Scope, Version};
use crate::types::TopicId;

/// The most versions, levels and modes that requests may store.
pub(super) const ITEMS_MAX: usize = 100_000;
/// The most bytes of all versions.
pub(super) const BYTES_MAX: usize = 256 << 20;
/// The memory of a remembered spelling, beyond its key and its subject.
const SPELLING_BYTES: usize = 128;

const UNREADABLE: Remark = Remark::Skipped("its value cannot be read");

pub(super) type ById = OrdMap<(i32, i64), Arc<Version>>;

/// What was unusual about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remark {
    Skipped(&'static str),
    /// It claims this id, which another schema has and keeps.
    TookId(i32),
}

/// The registry as of one offset.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct View {
    /// `None` while there is no topic.
    pub topic: Option<TopicId>,
    /// The offset of the next record.
    pub end: i64,
    versions: OrdMap<(Name, i32), Arc<Version>>,
    /// The same by id and offset. If schemas claim one id, the first wins.
    pub(super) by_id: ById,
    /// The subjects that have versions, with the number of live ones.
    subjects: OrdMap<Name, usize>,
    pub(super) configs: OrdMap<Scope, Config>,
    pub(super) modes: OrdMap<Scope, Mode>,
    /// The keys that other writers spell differently. Each needs a tombstone of its own.
    spellings: OrdSet<(Key, Arc<[u8]>)>,
    /// The `seq` of the last record that Redpanda has accepted.
    pub(super) last_seq: Option<i64>,
    /// The ids of the versions that only an earlier record shows to have lost a race.
    pub(super) lost: OrdMap<Key, i32>,
    /// The highest id that was ever seen, or that is taken for another reason.
    pub last_id: i32,
    /// The newest record of a version has exactly the bytes that this registry writes.
    pub looks_own: bool,
    bytes: usize,
    /// Records were skipped for lack of room.
    pub(super) is_incomplete: bool,
}

impl View {
    /// Returns an empty view that reads a topic from `start`. Of the same topic it keeps the ids taken.
    pub fn restarted(&self, topic: Option<TopicId>, start: i64) -> Self {
        Self { topic, end: start, last_id: if topic == self.topic { self.last_id } else { 0 }, ..Self::default() }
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
    pub(super) fn with_id(&self, id: i32) -> impl Iterator<Item = &Arc<Version>> {
        self.by_id.range((id, i64::MIN)..=(id, i64::MAX)).map(|(_, version)| version)
    }

    /// Returns the versions that claim an id for another schema than it has.
    pub(super) fn rivals(&self, id: i32) -> impl Iterator<Item = &Arc<Version>> {
        let holder = self.with_id(id).next();
        self.with_id(id).filter(move |it| {
            holder.is_some_and(|holder| !Arc::ptr_eq(&holder.content, &it.content) && holder.content != it.content)
        })
    }

    /// Returns the highest id if no version has it, so that compaction may remove its last trace.
    pub fn erased_id(&self) -> Option<i32> {
        self.with_id(self.last_id).next().is_none().then_some(self.last_id)
    }

    /// Returns the first version of each id, from the highest id down.
    pub(super) fn schemas(&self) -> impl Iterator<Item = &Arc<Version>> {
        let all = || self.by_id.values().rev();
        let ids_before = all().skip(1).map(|version| Some(version.id)).chain([None]);
        all().zip(ids_before).filter(|(version, before)| *before != Some(version.id)).map(|(version, _)| version)
    }

    /// Returns the configuration in effect. It has a level.
    pub fn config(&self, scope: &Scope) -> Config {
        let own = |scope| self.configs.get(scope).copied().unwrap_or_default();
        own(scope).or(own(&None)).or(Config { level: Some(Level::default()), normalize: None })
    }

    /// Returns the mode in effect.
    pub fn mode(&self, scope: &Scope) -> Mode {
        self.modes.get(scope).or(self.modes.get(&None)).copied().unwrap_or_default()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn items(&self) -> usize {
        self.versions.len() + self.configs.len() + self.modes.len()
    }

    /// Returns the tombstones that remove a key for good.
    pub(super) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let others = self.spellings.range((key.clone(), Arc::default())..).take_while(|(of, _)| of == key);
        others.map(|(_, bytes)| bytes.to_vec()).chain([key.bytes()]).map(|key| Record { key, value: None }).collect()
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
        self.last_id = self.last_id.max(match key {
            Key::Schema(..) => fields.id.unwrap_or(0),
            Key::Noop => (fields.next_id.unwrap_or(1).clamp(1, 1 << 31) - 1) as i32,
            _ => 0,
        });
        // Requests stop well before this, so only other writers of the topic get here.
        if self.items() >= 2 * ITEMS_MAX || self.bytes + value.len() > BYTES_MAX + BYTES_MAX / 8 {
            self.is_incomplete = true;
            return Err(Remark::Skipped("the registry is full"));
        }
        if key != Key::Noop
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
                let (id, content) = fields.id.filter(|id| *id >= 0).zip(content_of(value)).ok_or(UNREADABLE)?;
                let (is_deleted, content) = (fields.deleted == Some(true), Arc::new(content));
                let origin = fields.katomic_origin;
                let mut version = Version { subject, number, id, is_deleted, content, origin, offset };
                self.looks_own = version.is_written_as(spelling, value);
                if !self.looks_own && version.content.may_have_maps() {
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
                let all: Vec<_> =
                    scope.map_or_else(|| self.all().collect(), |subject| self.versions(&subject).collect());
                let keys: Vec<Key> = all.into_iter().filter(|it| it.is_deleted).map(|it| it.key()).collect();
                keys.iter().for_each(|key| self.remove(key));
            }
            Key::Noop => {}
        }
        Ok(())
    }

    /// Fails if Redpanda has ignored a record, because it did not get the offset `seq` there.
    fn check_seq(&mut self, seq: i64, offset: i64, key: &Key, id: Option<i32>) -> Result<(), Remark> {
        // A copy of the topic may have lower offsets, but only a writer that lost a race has a higher one.
        if seq < offset {
            return Err(Remark::Skipped("its `seq` is below its offset, so Redpanda has ignored it too"));
        }
        // A Redpanda that continues such a copy begins again at its offsets.
        if self.last_seq.is_some_and(|last| seq == last || (seq < last && seq != offset)) {
            self.lost.extend(id.filter(|_| matches!(key, Key::Schema(..))).map(|id| (key.clone(), id)));
            return Err(Remark::Skipped("an earlier record has reached its `seq`, so Redpanda has ignored it too"));
        }
        self.last_seq = Some(seq);
        Ok(())
    }

    /// Adds a version. An id keeps the first schema that has claimed it, as in Confluent's registry.
    fn claim(&mut self, mut version: Version) -> Result<(), Remark> {
        let (id, holder) = (version.id, self.with_id(version.id).next().cloned());
        let is_rival = holder.as_ref().is_some_and(|holder| holder.content != version.content);
        if let Some(holder) = holder {
            let is_rewritten = holder.key() == version.key();
            if is_rewritten || !is_rival {
                version.content = holder.content.clone();
            }
            if is_rewritten && self.rivals(id).next().is_some() {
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
        let version = Arc::new(version);
        self.by_id.insert((version.id, version.offset), version.clone());
        self.versions.insert((version.subject.clone(), version.number), version);
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => {
                let Some(version) = self.versions.remove(&(subject.clone(), *number)) else { return };
                self.by_id.remove(&(version.id, version.offset));
                self.bytes -= version.content.bytes();
                self.subjects[subject] -= usize::from(!version.is_deleted);
                if self.versions(subject).next().is_none() {
                    self.subjects.remove(subject);
                }
            }
            Key::Config(scope) => _ = self.configs.remove(scope),
            Key::Mode(scope) => _ = self.modes.remove(scope),
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop => {}
        }
    }
}
