//! A follower's lag is measured in time.
