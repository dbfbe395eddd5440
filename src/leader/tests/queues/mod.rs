//! Tests share groups on the leader and the state machine. Each test decides the order of events through [`rig`].

mod admin;
mod fetches;
mod jobs;
mod letters;
mod limits;
mod locks;
mod partitions;
mod random;
mod retries;
mod rig;

use crate::leader::request::queues::*;
use crate::leader::request::{Response, Token};
use crate::state::command::atomic::AtomicResult;
use crate::state::command::{Command, NewPartitions};
use crate::types::{ConnectionId, Refusal, TopicId, TopicPartition};
use rig::*;

const ATOMIC: &str = "katomic.share.acks=atomic";
const BACKOFF: &str = "katomic.share.retry.backoff.ms=1000";
const TWO_ATTEMPTS: &str = "share.delivery.count.limit=2";
const HUNDRED_LOCKS: &str = "share.partition.max.record.locks=100";
const WITH_LETTERS: &str = "errors.deadletterqueue.topic.name=dlq.jobs";

/// The default of `share.record.lock.duration.ms`.
const LOCK_MS: u64 = 30_000;
/// Longer than any member, session or back-off lasts.
const HOUR_MS: u64 = 3_600_000;

const A: Worker = 1;
const B: Worker = 2;
const C: Worker = 3;
