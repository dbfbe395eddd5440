//! Address overrides: the verified new addresses of members, until the membership has them.
//!
//! An override replaces one specific address in the membership. Once the membership has any other address for that
//! node, the override is ignored. So overrides need no expiry.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::log::entry::Node;

/// The address overrides, at most one for each member.
#[derive(Debug, Default)]
pub struct AddressOverrides(Mutex<BTreeMap<u64, Moved>>);

#[derive(Debug)]
struct Moved {
    /// The addresses in the membership.
    from: Node,
    /// The addresses at which the node was found.
    to: Node,
}

impl AddressOverrides {
    /// Records that node `id` was found at `to`. `members` is the current membership.
    pub fn note(&self, members: &BTreeMap<u64, Node>, id: u64, to: Node) {
        let mut moved = self.0.lock();
        moved.retain(|id, moved| members.get(id) == Some(&moved.from));
        match members.get(&id) {
            Some(from) if *from != to => {
                tracing::info!(node = id, from = from.rpc, to = to.rpc, "a node has other addresses now");
                moved.insert(id, Moved { from: from.clone(), to });
            }
            Some(_) | None => {
                moved.remove(&id);
            }
        }
    }

    /// Returns the override for node `id`, if there is one for its membership record `named`.
    pub fn moved(&self, id: u64, named: &Node) -> Option<Node> {
        self.0.lock().get(&id).filter(|moved| moved.from == *named).map(|moved| moved.to.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(rpc: &str) -> Node {
        Node { rpc: rpc.to_owned(), ..Node::default() }
    }

    #[test]
    fn a_peer_address_override_lasts_until_the_membership_changes_the_address() {
        let book = AddressOverrides::default();
        let mut members = BTreeMap::from([(1, at("a:1")), (2, at("b:1"))]);
        assert_eq!(book.moved(1, &at("a:1")), None);
        book.note(&members, 1, at("a:2"));
        book.note(&members, 2, at("b:2"));
        assert_eq!(book.moved(1, &at("a:1")), Some(at("a:2")));
        book.note(&members, 1, at("a:1"));
        assert_eq!(book.moved(1, &at("a:1")), None, "it is back");
        members.insert(2, at("b:3"));
        assert_eq!(book.moved(2, &at("b:3")), None, "the membership is newer");
        book.note(&members, 7, at("c:1"));
        assert!(book.0.lock().is_empty(), "no member, and nothing out of date is kept");
    }
}
