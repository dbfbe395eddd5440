//! Tests of maintenance mode, with three nodes over loopback.

use super::cluster::Cluster;
use super::*;
use crate::log::cluster::leader_transfer::TransferError;
use crate::log::cluster::membership::{Change, Changed, MembershipError};

impl Cluster {
    /// Asks a node for that of another one, again while it knows no leader.
    async fn maintain(&self, asked: usize, at: usize, begins: bool) -> Result<Changed, MembershipError> {
        let began = Instant::now();
        loop {
            let said = self.node(asked).log.change_members(Change::Maintain { id: at as u64 + 1, begins }).await;
            let again = matches!(said, Err(MembershipError::NoLeader | MembershipError::Unknown(_)));
            if !again || began.elapsed() >= LONG {
                return said;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until one of these nodes serves as the leader.
    async fn led_by(&self, nodes: &[usize]) -> usize {
        let serving = |cluster: &Self| nodes.iter().copied().find(|at| cluster.node(*at).log.status().serving);
        let mut found = None;
        let is_led = |cluster: &Self| {
            found = serving(cluster);
            found.is_some()
        };
        self.until("one of them leads", is_led).await;
        found.expect("it was waited for")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_maintenance_gives_leadership_away_and_does_not_take_it() {
    let mut cluster = Cluster::new(61).await;
    let old = cluster.leader().await;
    let id = old as u64 + 1;
    cluster.node(old).create_topic().await;
    let (one, other) = ((old + 1) % 3, (old + 2) % 3);
    assert_eq!(cluster.maintain(one, old, true).await, Ok(Changed::InMaintenance(id)));
    let drained = |node: &TestNode| node.log.maintenance().is_some_and(|it| it.node_id == id && it.finished);
    cluster.until("every node knows another leader", |cluster| cluster.nodes.iter().flatten().all(drained)).await;

    cluster.led_by(&[one, other]).await;
    assert_eq!(cluster.maintain(old, old, true).await, Ok(Changed::InMaintenance(id)), "once more is no other thing");
    assert_eq!(cluster.maintain(old, one, true).await, Err(MembershipError::InMaintenance(id)));
    assert_eq!(cluster.maintain(old, 8, true).await, Err(MembershipError::NotAMember(9)));
    let mut to_it = Err(TransferError::NotLeader);
    while to_it == Err(TransferError::NotLeader) {
        let leader = cluster.led_by(&[one, other]).await;
        to_it = cluster.node(leader).log.transfer_leadership(Some(id)).await;
    }
    assert_eq!(to_it, Err(TransferError::InMaintenance(id)));

    let leader = cluster.led_by(&[one, other]).await;
    // A restart does not end it: of the two that are left when the leader dies, the other one leads.
    cluster.kill(old);
    cluster.restart(old).await;
    let follows = |cluster: &Cluster| {
        let members = cluster.node(leader).log.status().members;
        members.iter().all(|member| member.in_sync) && drained(cluster.node(old))
    };
    cluster.until("it follows", follows).await;
    cluster.kill(leader);
    let next = if leader == one { other } else { one };
    cluster.led_by(&[next]).await;
    assert_eq!(cluster.produce(b"after").await, 0);

    assert_eq!(cluster.maintain(old, old, false).await, Ok(Changed::Available(id)));
    assert_eq!(cluster.node(next).log.maintenance(), None);
    cluster.until("it is level", |cluster| cluster.node(old).next_offset() == 1).await;
    until_async("it may lead again", async || cluster.node(next).log.transfer_leadership(Some(id)).await == Ok(id))
        .await;
    cluster.led_by(&[old]).await;
    cluster.agree(old).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_maintenance_leads_while_no_other_live_node_has_all_acknowledged_writes() {
    let mut cluster = Cluster::new(62).await;
    let leader = cluster.leader().await;
    let (maintained, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.node(leader).create_topic().await;
    let id = maintained as u64 + 1;
    assert_eq!(cluster.maintain(leader, maintained, true).await, Ok(Changed::InMaintenance(id)));
    cluster.kill(behind);
    for n in 0..5u8 {
        assert_eq!(cluster.produce(&[n]).await, i64::from(n));
    }
    cluster.kill(leader);
    cluster.restart(behind).await;
    // The records come from the only node that has them, which a follower takes from leaders alone.
    cluster.led_by(&[behind]).await;
    assert_eq!(cluster.node(behind).next_offset(), 5);
    assert!(cluster.node(maintained).log.maintenance().is_some_and(|it| it.node_id == id));
    cluster.agree(behind).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_voter_cannot_enter_maintenance() {
    let node = start(&disk(&FaultyDisk::new(63))).await;
    let asked = node.log.change_members(Change::Maintain { id: 1, begins: true }).await;
    assert_eq!(asked, Err(MembershipError::LastVoter(1)));
    assert_eq!(node.log.maintenance(), None);
    node.log.shutdown().await;
}
