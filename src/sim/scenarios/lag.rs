//! A follower that lags behind the leader.
