//! Groups that use the classic protocol, in which a member computes the assignment.

pub(super) mod group;
pub(super) mod join;
pub(super) mod rebalance;
