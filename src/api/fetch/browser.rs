//! Reads this node's replica for a viewer of the status page, under that user's Read rights and fetch quota.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::api::connection::throttle::Applied;
use crate::api::rules::access::Access;
use crate::api::{Api, Caller};
use crate::read::SegmentError;
use crate::read::committed::Committed;
use crate::state::security::{QuotaKind, Viewer};
use crate::state::topics::Topic;
use crate::types::TopicPartition;
use crate::types::acl::{Operation, ResourceType};

/// The client id that quotas see.
const CLIENT_ID: &str = "status-page";

/// The viewer may not read topics of this name. It says nothing of whether there is one.
pub(crate) struct Forbidden;

/// The reads of one request.
pub(crate) struct Browser {
    pub api: Api,
    pub viewer: Viewer,
    quota: Option<Applied>,
}

impl Browser {
    pub fn new(api: &Api, viewer: Viewer) -> Self {
        let quota = api.security().quotas.of_principal(QuotaKind::Consume, &viewer.principal, CLIENT_ID);
        Self { api: api.clone(), viewer, quota: quota.map(|(entity, rate)| (QuotaKind::Consume, entity, rate)) }
    }

    /// Returns a topic, if it exists. A denial is logged and counted, in audit mode too.
    pub fn topic(&self, name: &str) -> Result<Option<Arc<Topic>>, Forbidden> {
        let (rules, Viewer { principal, host, .. }) = (self.api.rules(), &self.viewer);
        if let Some(policy) = rules.policy.clone().filter(|_| !rules.is_superuser(principal)) {
            let caller = Caller { principal: principal.clone(), host: host.as_str().into(), ..Caller::this_node() };
            let access = Access::outside_kafka(policy, self.api.security(), Arc::new(caller));
            if !access.allows_in(&format_args!("StatusPage"), Operation::Read, (ResourceType::Topic, name)) {
                return Err(Forbidden);
            }
        }
        Ok(self.api.log.read(|machine| machine.topics().named(name).filter(|it| !it.is_being_restored()).cloned()))
    }

    /// Returns for how long the viewer is over its quota.
    pub fn debt(&self) -> Option<Duration> {
        self.charge(0)
    }

    /// Returns how long a new request must wait for the viewer's quota. If it must, counts it as throttled.
    pub fn throttle_time(&self) -> Option<Duration> {
        let debt = self.debt()?;
        metrics::counter!("katomic_quota_throttled_total", "quota" => QuotaKind::Consume.name()).increment(1);
        Some(debt)
    }

    fn charge(&self, bytes: usize) -> Option<Duration> {
        let quota = std::slice::from_ref(self.quota.as_ref()?);
        self.api.throttle.charge(quota, |_| bytes as f64).map(|(debt, _)| debt)
    }

    /// Reads committed batches of a topic that [`Browser::topic`] has returned, and charges them. It blocks.
    pub fn read(
        &self,
        of: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
        may_download: bool,
    ) -> Result<Option<Committed>, SegmentError> {
        let read = self.api.reader.read_committed(of, offsets, bytes_max, may_download)?;
        Ok(read.inspect(|read| _ = self.charge(read.bytes)))
    }
}
