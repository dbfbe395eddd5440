//! Why a transaction is kept in the log, where it takes more entries than one in the leader's memory.

/// The reasons, from the most lasting on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoggedReason {
    /// `katomic.txn.staging=replicated`, feature level 0, or a planned change of leader.
    Staging,
    /// The transactional id has a prefix that is always logged.
    IdPrefix,
    /// Kafka Streams, Kafka Connect or Quarkus.
    Framework,
    /// The client's software is not known to repeat a lost transaction, or sent no name.
    Client,
    /// `transaction.timeout.ms` is over a minute.
    Timeout,
    /// Too few voters hold the standby, or the cluster cannot have one.
    NoStandby,
    SendOrder,
    /// The transaction exceeded one entry.
    Large,
    /// The transaction stayed open for long.
    Slow,
    /// The producer has not made three short commits in a row lately.
    NotBusy,
}

impl LoggedReason {
    /// The names in metrics and in `txn describe`, in the order of the variants.
    pub const NAMES: [&str; 10] = [
        "staging",
        "id_prefix",
        "framework",
        "client",
        "timeout",
        "no_standby",
        "send_order",
        "large",
        "slow",
        "not_busy",
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
