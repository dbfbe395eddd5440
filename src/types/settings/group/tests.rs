//! Group settings: what is stored, what is refused, and what is in effect.

use super::*;
use crate::types::trees::CollectTree;

fn values(text: &str) -> Values {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_tree()
}

fn broker(text: &str) -> GroupDefaults {
    let given = values(text);
    GroupDefaults::new(|name| given.get(name).map(String::as_str))
}

#[test]
fn the_described_settings_of_a_group_can_be_written_back_and_change_nothing() {
    assert!(GROUP_SETTINGS.is_sorted_by_key(|setting| setting.name));
    for (defaults, own) in [("", ""), ("group.share.heartbeat.interval.ms=50", "katomic.share.acks=atomic")] {
        let (defaults, own) = (broker(defaults), values(own));
        let read = |it: &Setting| (it.name.to_owned(), defaults.read(it.name, &defaults.in_effect(it, &own)).unwrap());
        let all: Values = GROUP_SETTINGS.iter().map(read).collect_tree();
        assert_eq!(defaults.check_together(&all), Ok(()));
        assert_eq!((defaults.share(&all), defaults.consumer(&all)), (defaults.share(&own), defaults.consumer(&own)));
    }
}

#[test]
fn a_share_group_follows_each_of_its_settings() {
    let own = values(
        "share.auto.offset.reset=earliest katomic.share.acks=atomic share.renew.acknowledge.enable=false
         share.record.lock.duration.ms=20000 share.delivery.count.limit=3 share.partition.max.record.locks=100
         katomic.share.retry.backoff.ms=7 share.session.timeout.ms=50000 share.heartbeat.interval.ms=6000",
    );
    let it = broker("").share(&own);
    assert_eq!((it.reset, it.is_atomic, it.reads_committed, it.may_renew), (OffsetReset::Earliest, true, true, false));
    assert_eq!((it.lock_ms, it.deliveries_max, it.locks_max, it.backoff_ms), (20_000, 3, 100, 7));
    assert_eq!((it.session_timeout_ms, it.heartbeat_interval_ms), (50_000, 6_000));
    let it = broker("group.share.max.size=3 errors.deadletterqueue.topic.name.prefix=");
    assert_eq!((it.members_max(), it.sessions_max(), it.letter_prefix()), (3, 2_000, ""));
}

#[test]
fn a_group_setting_in_effect_follows_the_defaults_and_bounds_of_the_broker() {
    for (defaults, own, name, expected) in [
        ("", "", LOCK, "30000"),
        ("", "share.record.lock.duration.ms=1000", LOCK, "15000"),
        ("", "share.delivery.count.limit=25", DELIVERIES, "10"),
        ("group.share.max.delivery.count.limit=25", "share.delivery.count.limit=25", DELIVERIES, "25"),
        ("group.share.record.lock.duration.ms=2s", "", LOCK, "2000"),
        ("group.share.record.lock.duration.ms=5m", "share.record.lock.duration.ms=90000", LOCK, "90000"),
        ("group.share.record.lock.duration.ms=soon", "", LOCK, "30000"),
        ("group.share.min.session.timeout.ms=70000", "share.session.timeout.ms=50000", SESSION, "70000"),
        ("group.share.max.session.timeout.ms=9000", "share.session.timeout.ms=50000", SESSION, "9000"),
        ("group.share.session.timeout.ms=3000", "", HEARTBEAT, "1000"),
        ("group.consumer.session.timeout.ms=6000", "consumer.heartbeat.interval.ms=9000", CONSUMER_HEARTBEAT, "2000"),
        ("", "katomic.share.acks=atomic", BACKOFF, "1000"),
        ("", "katomic.share.acks=atomic katomic.share.retry.backoff.ms=0", BACKOFF, "0"),
        ("", "katomic.share.acks=atomic", ISOLATION, "read_committed"),
    ] {
        let setting = GROUP_SETTINGS.iter().find(|setting| setting.name == name).unwrap();
        assert_eq!(broker(defaults).in_effect(setting, &values(own)), expected, "{defaults} {own}");
    }
}

#[test]
fn group_settings_are_stored_in_kafkas_form() {
    for (name, value, stored) in [
        (ACKS, " Atomic ", "atomic"),
        (ACKS, " atomic ", "atomic"),
        (RENEW, "TRUE", "true"),
        (DEAD_LETTER_COPY, "yes", "true"),
        (DEAD_LETTER_TOPIC, " dlq.Mail ", "dlq.Mail"),
        (LOCK, "20s", "20000"),
        (RESET, "Earliest", "earliest"),
        (RESET, "by_duration:pt1h", "by_duration:PT1H"),
        (RESET, "by_duration:1h", "by_duration:PT3600S"),
    ] {
        assert_eq!(broker("").read(name, value).as_deref(), Ok(stored));
    }
}

#[test]
fn an_invalid_group_setting_is_refused_with_the_reason() {
    let long = "x".repeat(2_000);
    for (name, value, reason) in [
        (LOCK, "14999", "15000 to 60000 inclusive. See group.share.min.record.lock.duration.ms"),
        (DELIVERIES, "-1", "2 to 10"),
        (LOCKS, "4001", "100 to 4000"),
        (CONSUMER_SESSION, "soon", "Not a number"),
        (BACKOFF, "6m", "no more than 300000"),
        (RESET, "none", "earliest, latest"),
        (DEAD_LETTER_TOPIC, "__letters", "must not start"),
        (DEAD_LETTER_TOPIC, long.as_str(), "may have 1024"),
        ("group.share.delivery.count.limit", "3", "Did you mean share.delivery.count.limit?"),
        ("auto.offset.reset", "earliest", "Did you mean share.auto.offset.reset?"),
        ("streams.session.timeout.ms", "50000", "no streams groups"),
    ] {
        let refused = broker("").read(name, value).expect_err(name);
        assert!(refused.contains(reason), "{refused}");
    }
    for (defaults, own) in [
        ("", "katomic.share.acks=atomic share.isolation.level=read_uncommitted"),
        ("group.share.min.session.timeout.ms=1", "share.session.timeout.ms=5000"),
        ("group.consumer.max.heartbeat.interval.ms=1m", "consumer.heartbeat.interval.ms=45000"),
    ] {
        assert!(broker(defaults).check_together(&values(own)).is_err(), "{own}");
    }
}

#[test]
fn by_duration_takes_days_hours_minutes_and_seconds() {
    let read = |time: &str| OffsetReset::parse(&OffsetReset::read(&format!("by_duration:{time}"))?);
    for (time, ms) in [("P1DT2H3M4.5S", 93_784_500), ("P2D", 172_800_000), ("PT0S", 0), ("PT0,0019S", 1), ("5ms", 5)] {
        assert_eq!(read(time), Some(OffsetReset::ByDuration(ms)), "{time}");
    }
    for time in ["", "5", "P", "PT", "P1DT", "P1M", "6M", "PT1S1H", "PT1.5H", "-PT1H", "PT-1H", "-1h", "P999999999999D"]
    {
        assert_eq!(read(time), None, "{time}");
    }
}
