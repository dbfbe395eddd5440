//! The ways in which transactional clients differ.

/// The transaction protocol that a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tv1,
    Tv2,
    /// TV1 for the first transaction, TV2 from then on (franz-go).
    Turns,
}

/// What a TV1 client does after an abort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterAbort {
    Bumps,
    Rewinds,
    GoesOn,
}

/// How a client behaves.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    pub protocol: Protocol,
    pub after_abort: AfterAbort,
    /// The maximum number of Produce requests in flight.
    pub pipelined: usize,
    /// `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// Whether TxnOffsetCommit uses the connection of Produce (librdkafka) instead of that of EndTxn (aiokafka).
    pub offsets_with_records: bool,
    /// How many of a thousand transactions stay idle for a while before they end.
    pub idles_per_mille: u64,
    /// Whether it is librdkafka, and not Java.
    pub is_librdkafka: bool,
    /// The topic that gets most of its batches.
    pub topic: &'static str,
}
