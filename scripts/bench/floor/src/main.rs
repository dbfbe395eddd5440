//! A minimal Kafka-protocol server that gives benchmarks a lower bound on latency. See `README.md` for its variants.
//!
//! It serves only the requests of the benchmark driver's `txn` and `produce` scenarios. It validates nothing, cannot
//! serve what it stored, and panics on a malformed request.

mod log;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::messages::{
    add_partitions_to_txn_response as ap, api_versions_response as av, create_topics_response as ct,
    delete_topics_response as dt, find_coordinator_response as fc, metadata_response as md, produce_response as pr,
    txn_offset_commit_response as toc,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes, decode_request_header_from_buffer};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// When a transaction appends a begin marker to the log.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Begin {
    No,
    /// At its first Produce, whose response waits for the marker.
    FirstProduce,
    /// At its first AddPartitionsToTxn. The response to the next Produce waits for the marker.
    FirstRequest,
}

/// The batches of an open transaction, which stay in memory until EndTxn.
#[derive(Default)]
struct Stage {
    bufs: Vec<Bytes>,
    begun: bool,
    begin: Option<oneshot::Receiver<()>>,
}

/// An upper bound on API keys, which index the counters.
const K: usize = 96;

/// Counters of one driver run. CreateTopics resets them, and DeleteTopics prints them to standard error.
///
/// A gap is the time on one connection from a response to the next request, indexed by their two API keys.
struct Stats {
    count: Vec<AtomicU64>,
    served_ns: Vec<AtomicU64>,
    gap_n: Vec<AtomicU64>,
    gap_ns: Vec<AtomicU64>,
    conns: AtomicU64,
    batches: AtomicU64,
    in_bytes: AtomicU64,
    reads: AtomicU64,
    writes: AtomicU64,
    base: Mutex<(f64, f64, Option<Instant>)>,
}

impl Stats {
    fn new() -> Stats {
        let v = |n: usize| (0..n).map(|_| AtomicU64::new(0)).collect();
        Stats {
            count: v(K),
            served_ns: v(K),
            gap_n: v(K * K),
            gap_ns: v(K * K),
            conns: AtomicU64::new(0),
            batches: AtomicU64::new(0),
            in_bytes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            base: Mutex::new((0.0, 0.0, None)),
        }
    }

    fn reset(&self, log: Option<&log::LogStats>) {
        for v in [&self.count, &self.served_ns, &self.gap_n, &self.gap_ns] {
            for a in v.iter() {
                a.store(0, Relaxed);
            }
        }
        for a in [&self.conns, &self.batches, &self.in_bytes, &self.reads, &self.writes] {
            a.store(0, Relaxed);
        }
        if let Some(l) = log {
            for a in [&l.syncs, &l.sync_ns, &l.items, &l.bytes, &l.commit_ns, &l.commits, &l.local_last] {
                a.store(0, Relaxed);
            }
        }
        let (u, s) = cpu();
        *self.base.lock().unwrap() = (u, s, Some(Instant::now()));
    }

    fn dump(&self, log: Option<&log::LogStats>) {
        let (u, s) = cpu();
        let b = *self.base.lock().unwrap();
        let wall = b.2.map(|t| t.elapsed().as_secs_f64()).unwrap_or(0.0);
        let mut o = format!(
            "STATS wall {:.1}s server cpu user {:.2} sys {:.2} = {:.0}% of a core; \
             conns {} reads {} writes {} in {:.1} MB batches {}",
            wall,
            u - b.0,
            s - b.1,
            (u + s - b.0 - b.1) / wall * 100.0,
            self.conns.load(Relaxed),
            self.reads.load(Relaxed),
            self.writes.load(Relaxed),
            self.in_bytes.load(Relaxed) as f64 / 1e6,
            self.batches.load(Relaxed)
        );
        let name = |k: usize| ApiKey::try_from(k as i16).map(|a| format!("{a:?}")).unwrap_or(k.to_string());
        for k in 0..K {
            let n = self.count[k].load(Relaxed);
            if n > 0 {
                o += &format!(
                    "\n  {:<20} n {:>9}  avg served {:>8.1} us",
                    name(k),
                    n,
                    self.served_ns[k].load(Relaxed) as f64 / n as f64 / 1e3
                );
            }
        }
        for a in 0..K {
            for c in 0..K {
                let n = self.gap_n[a * K + c].load(Relaxed);
                if n > 20 {
                    o += &format!(
                        "\n  gap {:>20} -> {:<20} n {:>9}  avg {:>8.1} us",
                        name(a),
                        name(c),
                        n,
                        self.gap_ns[a * K + c].load(Relaxed) as f64 / n as f64 / 1e3
                    );
                }
            }
        }
        if let Some(l) = log {
            let n = l.syncs.load(Relaxed).max(1) as f64;
            let c = l.commits.load(Relaxed).max(1) as f64;
            o += &format!(
                "\n  log: syncs {} ({:.0}/s) avg sync {:.1} us, items/sync {:.2}, bytes/sync {:.0}; \
                 append->commit avg {:.1} us; local last in {:.0}%",
                n,
                n / wall,
                l.sync_ns.load(Relaxed) as f64 / n / 1e3,
                l.items.load(Relaxed) as f64 / n,
                l.bytes.load(Relaxed) as f64 / n,
                l.commit_ns.load(Relaxed) as f64 / c / 1e3,
                l.local_last.load(Relaxed) as f64 / c * 100.0
            );
        }
        eprintln!("{o}");
    }
}

/// Returns the user and system CPU time of this process, in seconds.
fn cpu() -> (f64, f64) {
    // SAFETY: all zeros is a valid `rusage`, and the pointer is valid for the call.
    unsafe {
        let mut r: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &mut r);
        (
            r.ru_utime.tv_sec as f64 + r.ru_utime.tv_usec as f64 / 1e6,
            r.ru_stime.tv_sec as f64 + r.ru_stime.tv_usec as f64 / 1e6,
        )
    }
}

struct Broker {
    port: u16,
    /// The `transaction.version` to advertise: 1 or 2.
    tv: i16,
    begin: Begin,
    /// `None` in the `instant` variant.
    log: Option<Arc<log::Log>>,
    topics: Mutex<HashMap<String, (i32, uuid::Uuid)>>,
    stages: Mutex<HashMap<StrBytes, Stage>>,
    next_pid: AtomicI64,
    stats: Stats,
}

/// An encoded response, which can be sent at once or when an append is durable.
enum Out {
    Ready(BytesMut),
    Wait(oneshot::Receiver<()>, BytesMut),
}

/// A response in a connection's queue, with its API key and the arrival time of its request.
struct Pending {
    key: usize,
    at: Instant,
    out: Out,
}

/// Encodes a response with its length prefix and header.
fn frame<T: Encodable>(key: ApiKey, version: i16, corr: i32, body: &T) -> BytesMut {
    let mut b = BytesMut::with_capacity(256);
    b.put_i32(0);
    ResponseHeader::default().with_correlation_id(corr).encode(&mut b, key.response_header_version(version)).unwrap();
    body.encode(&mut b, version).unwrap();
    let n = (b.len() - 4) as i32;
    b[0..4].copy_from_slice(&n.to_be_bytes());
    b
}

impl Broker {
    fn versions(&self) -> Vec<(ApiKey, i16, i16)> {
        let tv2 = self.tv >= 2;
        vec![
            (ApiKey::Produce, 0, if tv2 { 12 } else { 11 }),
            (ApiKey::Metadata, 0, 12),
            (ApiKey::FindCoordinator, 0, 4),
            (ApiKey::ApiVersions, 0, 4),
            (ApiKey::CreateTopics, 2, 7),
            (ApiKey::DeleteTopics, 1, 6),
            (ApiKey::InitProducerId, 0, 5),
            (ApiKey::AddPartitionsToTxn, 0, 3),
            (ApiKey::AddOffsetsToTxn, 0, 3),
            (ApiKey::EndTxn, 0, if tv2 { 5 } else { 4 }),
            (ApiKey::TxnOffsetCommit, 0, if tv2 { 5 } else { 4 }),
        ]
    }

    /// Returns the API key and the response, or `None` for an unsupported request, which closes the connection.
    fn handle(&self, mut f: Bytes) -> Option<(usize, Out)> {
        let h = decode_request_header_from_buffer(&mut f).unwrap();
        let key = ApiKey::try_from(h.request_api_key).unwrap();
        let (v, c) = (h.request_api_version, h.correlation_id);
        let k = h.request_api_key as usize;
        self.stats.count[k].fetch_add(1, Relaxed);
        let out = match key {
            ApiKey::Produce => return self.produce(f, v, c),
            ApiKey::EndTxn => {
                let r = EndTxnRequest::decode(&mut f, v).unwrap();
                let (mut pid, mut ep) = (r.producer_id, r.producer_epoch + 1);
                // Protocol v2 uses one epoch per transaction, so a fast producer runs out of epochs within seconds.
                if ep >= i16::MAX - 1 {
                    pid = self.next_pid.fetch_add(1, Relaxed).into();
                    ep = 0;
                }
                let mut a = EndTxnResponse::default();
                if v >= 5 {
                    a = a.with_producer_id(pid).with_producer_epoch(ep);
                }
                let b = frame(key, v, c, &a);
                match &self.log {
                    None => b,
                    Some(log) => {
                        let st = self
                            .stages
                            .lock()
                            .unwrap()
                            .get_mut(&r.transactional_id.0)
                            .map(std::mem::take)
                            .unwrap_or_default();
                        let mut bufs = st.bufs;
                        // This text stands in for the commit record.
                        bufs.push(Bytes::from_static(b"end of transaction: pid, epoch, result, offsets."));
                        return Some((k, Out::Wait(log.append(bufs), b)));
                    }
                }
            }
            ApiKey::AddPartitionsToTxn => {
                let r = AddPartitionsToTxnRequest::decode(&mut f, v).unwrap();
                if self.begin == Begin::FirstRequest {
                    let mut g = self.stages.lock().unwrap();
                    let st = g.entry(r.v3_and_below_transactional_id.0.clone()).or_default();
                    if !st.begun {
                        st.begun = true;
                        st.begin =
                            Some(self.log.as_ref().unwrap().append(vec![Bytes::from_static(b"begin pid epoch")]));
                    }
                }
                let ts = r
                    .v3_and_below_topics
                    .into_iter()
                    .map(|t| {
                        ap::AddPartitionsToTxnTopicResult::default().with_name(t.name).with_results_by_partition(
                            t.partitions
                                .into_iter()
                                .map(|p| ap::AddPartitionsToTxnPartitionResult::default().with_partition_index(p))
                                .collect(),
                        )
                    })
                    .collect();
                frame(key, v, c, &AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(ts))
            }
            ApiKey::AddOffsetsToTxn => frame(key, v, c, &AddOffsetsToTxnResponse::default()),
            ApiKey::TxnOffsetCommit => {
                let r = TxnOffsetCommitRequest::decode(&mut f, v).unwrap();
                let ts = r
                    .topics
                    .into_iter()
                    .map(|t| {
                        toc::TxnOffsetCommitResponseTopic::default().with_name(t.name).with_partitions(
                            t.partitions
                                .into_iter()
                                .map(|p| {
                                    toc::TxnOffsetCommitResponsePartition::default()
                                        .with_partition_index(p.partition_index)
                                })
                                .collect(),
                        )
                    })
                    .collect();
                frame(key, v, c, &TxnOffsetCommitResponse::default().with_topics(ts))
            }
            ApiKey::InitProducerId => {
                let r = InitProducerIdRequest::decode(&mut f, v).unwrap();
                if let Some(t) = &r.transactional_id {
                    self.stages.lock().unwrap().remove(&t.0);
                }
                frame(
                    key,
                    v,
                    c,
                    &InitProducerIdResponse::default()
                        .with_producer_id(self.next_pid.fetch_add(1, Relaxed).into())
                        .with_producer_epoch(0),
                )
            }
            ApiKey::FindCoordinator => {
                let r = FindCoordinatorRequest::decode(&mut f, v).unwrap();
                let host = StrBytes::from_static_str("127.0.0.1");
                let a = FindCoordinatorResponse::default()
                    .with_node_id(1.into())
                    .with_host(host.clone())
                    .with_port(self.port as i32)
                    .with_coordinators(
                        r.coordinator_keys
                            .into_iter()
                            .map(|x| {
                                fc::Coordinator::default()
                                    .with_key(x)
                                    .with_node_id(1.into())
                                    .with_host(host.clone())
                                    .with_port(self.port as i32)
                            })
                            .collect(),
                    );
                let a = if v >= 4 {
                    FindCoordinatorResponse::default().with_coordinators(a.coordinators)
                } else {
                    a.with_coordinators(vec![])
                };
                frame(key, v, c, &a)
            }
            ApiKey::ApiVersions => {
                let keys = self
                    .versions()
                    .into_iter()
                    .map(|(k, lo, hi)| {
                        av::ApiVersion::default().with_api_key(k as i16).with_min_version(lo).with_max_version(hi)
                    })
                    .collect();
                let mut a = ApiVersionsResponse::default().with_api_keys(keys);
                if v > 4 {
                    a = a.with_error_code(ResponseError::UnsupportedVersion.code());
                    return Some((k, Out::Ready(frame(key, 0, c, &a))));
                }
                if v >= 3 {
                    let tv = StrBytes::from_static_str("transaction.version");
                    if self.tv >= 2 {
                        a = a
                            .with_supported_features(vec![
                                av::SupportedFeatureKey::default()
                                    .with_name(tv.clone())
                                    .with_min_version(if v < 4 { 1 } else { 0 })
                                    .with_max_version(2),
                            ])
                            .with_finalized_features(vec![
                                av::FinalizedFeatureKey::default()
                                    .with_name(tv)
                                    .with_min_version_level(2)
                                    .with_max_version_level(2),
                            ]);
                    }
                    a = a.with_finalized_features_epoch(1);
                }
                frame(key, v, c, &a)
            }
            ApiKey::Metadata => {
                let r = MetadataRequest::decode(&mut f, v).unwrap();
                let g = self.topics.lock().unwrap();
                let want: Vec<String> = match r.topics {
                    None => g.keys().cloned().collect(),
                    Some(ts) => ts
                        .into_iter()
                        .filter_map(|t| {
                            t.name
                                .map(|n| n.0.to_string())
                                .or_else(|| g.iter().find(|(_, x)| x.1 == t.topic_id).map(|(n, _)| n.clone()))
                        })
                        .collect(),
                };
                let one = |p: i32| {
                    md::MetadataResponsePartition::default()
                        .with_partition_index(p)
                        .with_leader_id(1.into())
                        .with_leader_epoch(1)
                        .with_replica_nodes(vec![1.into()])
                        .with_isr_nodes(vec![1.into()])
                };
                let ts = want
                    .into_iter()
                    .map(|n| {
                        let t = md::MetadataResponseTopic::default()
                            .with_name(Some(TopicName(StrBytes::from_string(n.clone()))));
                        match g.get(&n) {
                            None => t.with_error_code(ResponseError::UnknownTopicOrPartition.code()),
                            Some((p, id)) => t.with_topic_id(*id).with_partitions((0..*p).map(one).collect()),
                        }
                    })
                    .collect();
                frame(
                    key,
                    v,
                    c,
                    &MetadataResponse::default()
                        .with_cluster_id(Some(StrBytes::from_static_str("floor")))
                        .with_controller_id(1.into())
                        .with_brokers(vec![
                            md::MetadataResponseBroker::default()
                                .with_node_id(1.into())
                                .with_host(StrBytes::from_static_str("127.0.0.1"))
                                .with_port(self.port as i32),
                        ])
                        .with_topics(ts),
                )
            }
            ApiKey::CreateTopics => {
                let r = CreateTopicsRequest::decode(&mut f, v).unwrap();
                let mut g = self.topics.lock().unwrap();
                let ts = r
                    .topics
                    .into_iter()
                    .map(|t| {
                        let id = uuid::Uuid::from_u128(
                            (0xf100 << 64)
                                + 1
                                + g.len() as u128
                                + ((self.next_pid.fetch_add(1, Relaxed) as u128) << 20),
                        );
                        let n = t.num_partitions.max(1);
                        g.insert(t.name.0.to_string(), (n, id));
                        let mut a = ct::CreatableTopicResult::default().with_name(t.name);
                        if v >= 5 {
                            a = a.with_num_partitions(n).with_replication_factor(1).with_configs(Some(vec![]));
                        }
                        if v >= 7 {
                            a = a.with_topic_id(id);
                        }
                        a
                    })
                    .collect();
                self.stats.reset(self.log.as_ref().map(|l| &l.stats));
                frame(key, v, c, &CreateTopicsResponse::default().with_topics(ts))
            }
            ApiKey::DeleteTopics => {
                let r = DeleteTopicsRequest::decode(&mut f, v).unwrap();
                let mut g = self.topics.lock().unwrap();
                let mut names = r.topic_names;
                names.extend(r.topics.into_iter().filter_map(|t| t.name));
                let ts = names
                    .into_iter()
                    .map(|n| {
                        g.remove(n.0.as_str());
                        dt::DeletableTopicResult::default().with_name(Some(n))
                    })
                    .collect();
                self.stats.dump(self.log.as_ref().map(|l| &l.stats));
                frame(key, v, c, &DeleteTopicsResponse::default().with_responses(ts))
            }
            _ => {
                eprintln!("unhandled {key:?} v{v}");
                return None;
            }
        };
        Some((k, Out::Ready(out)))
    }

    /// Appends plain batches to the log, and stages transactional ones.
    fn produce(&self, mut f: Bytes, v: i16, c: i32) -> Option<(usize, Out)> {
        let r = ProduceRequest::decode(&mut f, v).unwrap();
        let keep = self.log.is_some();
        let mut bufs = Vec::new();
        let mut batches = 0;
        let topics = r
            .topic_data
            .into_iter()
            .map(|t| {
                let ps = t
                    .partition_data
                    .into_iter()
                    .map(|p| {
                        batches += 1;
                        if keep && let Some(b) = p.records {
                            bufs.push(b);
                        }
                        let mut a = pr::PartitionProduceResponse::default()
                            .with_index(p.index)
                            .with_base_offset(-1)
                            .with_log_append_time_ms(-1);
                        if v >= 5 {
                            a = a.with_log_start_offset(0);
                        }
                        a
                    })
                    .collect();
                pr::TopicProduceResponse::default().with_name(t.name).with_partition_responses(ps)
            })
            .collect();
        self.stats.batches.fetch_add(batches, Relaxed);
        let b = frame(ApiKey::Produce, v, c, &ProduceResponse::default().with_responses(topics));
        let Some(log) = &self.log else { return Some((0, Out::Ready(b))) };
        match r.transactional_id {
            None => Some((0, Out::Wait(log.append(bufs), b))),
            Some(id) => {
                let mut g = self.stages.lock().unwrap();
                let st = g.entry(id.0).or_default();
                st.bufs.append(&mut bufs);
                if self.begin == Begin::FirstProduce && !st.begun {
                    st.begun = true;
                    return Some((0, Out::Wait(log.append(vec![Bytes::from_static(b"begin pid epoch")]), b)));
                }
                if let Some(rx) = st.begin.take() {
                    return Some((0, Out::Wait(rx, b)));
                }
                Some((0, Out::Ready(b)))
            }
        }
    }

    /// Serves one connection. Requests may be pipelined, and responses keep their order.
    async fn serve(self: Arc<Self>, mut s: tokio::net::TcpStream) {
        let mut rbuf = BytesMut::with_capacity(64 << 10);
        let mut wbuf = BytesMut::with_capacity(16 << 10);
        let mut pend: VecDeque<Pending> = VecDeque::new();
        let mut last: Option<(usize, Instant)> = None;
        let st = &self.stats;
        loop {
            // Handle every complete request in the buffer.
            let mut need = 0;
            while rbuf.len() >= 4 {
                let n = u32::from_be_bytes(rbuf[0..4].try_into().unwrap()) as usize;
                if rbuf.len() < 4 + n {
                    need = 4 + n - rbuf.len();
                    break;
                }
                let mut f = rbuf.split_to(4 + n).freeze();
                let _ = f.split_to(4);
                let at = Instant::now();
                let Some((key, out)) = self.handle(f) else { return };
                if let (Some((lk, t)), true) = (last, pend.is_empty()) {
                    st.gap_n[lk * K + key].fetch_add(1, Relaxed);
                    st.gap_ns[lk * K + key].fetch_add((at - t).as_nanos() as u64, Relaxed);
                }
                pend.push_back(Pending { key, at, out });
            }
            // Send the responses that are ready, up to the first one that still waits.
            let mut done: [(usize, Option<Instant>); 64] = [(0, None); 64];
            let mut nd = 0;
            while let Some(p) = pend.front_mut() {
                match &mut p.out {
                    Out::Ready(b) => wbuf.extend_from_slice(b),
                    Out::Wait(rx, b) => match rx.try_recv() {
                        Ok(()) => wbuf.extend_from_slice(b),
                        Err(oneshot::error::TryRecvError::Empty) => break,
                        Err(_) => return,
                    },
                }
                if nd < 64 {
                    done[nd] = (p.key, Some(p.at));
                    nd += 1;
                }
                pend.pop_front();
            }
            if !wbuf.is_empty() {
                st.writes.fetch_add(1, Relaxed);
                if s.write_all(&wbuf).await.is_err() {
                    return;
                }
                wbuf.clear();
                let now = Instant::now();
                for (k, at) in &done[..nd] {
                    st.served_ns[*k].fetch_add((now - at.unwrap()).as_nanos() as u64, Relaxed);
                }
                if nd > 0 {
                    last = Some((done[nd - 1].0, now));
                }
            }
            rbuf.reserve(need.max(16 << 10));
            let n = match pend.front_mut() {
                None => s.read_buf(&mut rbuf).await,
                Some(p) => {
                    let Out::Wait(rx, b) = &mut p.out else { continue };
                    tokio::select! { biased;
                        r = rx => {
                            if r.is_err() {
                                return;
                            }
                            let b = std::mem::take(b);
                            p.out = Out::Ready(b);
                            continue;
                        }
                        r = s.read_buf(&mut rbuf) => r,
                    }
                }
            };
            match n {
                Ok(0) | Err(_) => return,
                Ok(n) => {
                    st.reads.fetch_add(1, Relaxed);
                    st.in_bytes.fetch_add(n as u64, Relaxed);
                }
            }
        }
    }
}

fn main() {
    let a: Vec<String> = std::env::args().skip(1).collect();
    let opt = |n: &str, d: &str| a.iter().position(|x| x == n).map(|i| a[i + 1].clone()).unwrap_or(d.into());
    let port: u16 = opt("--port", "39500").parse().unwrap();
    let file = opt("--file", "floor.log");
    let size: u64 = opt("--file-mb", "512").parse::<u64>().unwrap() << 20;
    let variant = opt("--variant", "instant");
    if variant == "follower" {
        log::follower(port, &file, size);
    }
    let threads: usize = opt("--threads", "1").parse().unwrap();
    let begin = match opt("--begin", "no").as_str() {
        "first-produce" => Begin::FirstProduce,
        "first-request" => Begin::FirstRequest,
        _ => Begin::No,
    };
    let tv: i16 = opt("--tv", "2").parse().unwrap();
    let followers: Vec<String> = if variant == "fsync3" {
        opt("--followers", "127.0.0.1:39501,127.0.0.1:39502").split(',').map(String::from).collect()
    } else {
        vec![]
    };
    let rt = if threads <= 1 {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
    } else {
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap()
    };
    rt.block_on(async move {
        let log = if variant == "instant" { None } else { Some(log::Log::start(&file, size, &followers)) };
        let b = Arc::new(Broker {
            port,
            tv,
            begin,
            log,
            topics: Default::default(),
            stages: Default::default(),
            next_pid: AtomicI64::new(1000),
            stats: Stats::new(),
        });
        let l = tokio::net::TcpListener::bind(("127.0.0.1", port)).await.unwrap();
        eprintln!("ready variant {variant} tv {tv} begin {begin:?} threads {threads} on {port}");
        loop {
            let (s, _) = l.accept().await.unwrap();
            s.set_nodelay(true).unwrap();
            b.stats.conns.fetch_add(1, Relaxed);
            tokio::spawn(b.clone().serve(s));
        }
    });
}
