use super::*;

#[test]
fn a_follower_without_recent_leader_contact_reports_itself_out_of_sync() {
    let last_heard = |ago| {
        let at = Instant::now().checked_sub(ago);
        LastHeard { term: Term(3), at, in_sync: vec![1, 2, 3], ..LastHeard::default() }.in_sync(2)
    };
    assert_eq!(last_heard(Duration::ZERO), [1, 2, 3]);
    assert_eq!(last_heard(IN_SYNC_WITHIN), [1, 3]);
    assert_eq!(LastHeard::default().in_sync(2), [0u64; 0]);
}

#[test]
fn a_lost_leader_counts_as_alive_again_after_a_heartbeat_but_not_a_delayed_append() {
    let mut last_heard = LastHeard::default();
    assert!(!last_heard.is_gone(), "none was heard yet");
    last_heard.since = Instant::now().checked_sub(IN_SYNC_WITHIN).unwrap();
    assert!(last_heard.is_gone(), "and none will be");
    last_heard.hear(Term(3), vec![1, 2], true);
    assert!(!last_heard.is_gone());
    last_heard.gone = true;
    last_heard.hear(Term(3), vec![1, 2], false);
    assert!(last_heard.is_gone(), "it was sent before the connection ended");
    last_heard.hear(Term(2), vec![1, 2], true);
    assert!(last_heard.is_gone(), "an older leader is not the one");
    last_heard.hear(Term(3), vec![1, 2], true);
    assert!(!last_heard.is_gone(), "it is there again");
    last_heard.gone = true;
    last_heard.hear(Term(4), vec![2, 3], false);
    assert!(!last_heard.is_gone(), "another leads");
    last_heard.since = Instant::now().checked_sub(IN_SYNC_WITHIN).unwrap();
    assert!(last_heard.is_gone(), "without power it closes no connection");
}
