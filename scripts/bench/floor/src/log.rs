//! The log: one preallocated file, one writer thread, and one fdatasync for all appends that wait.
//!
//! The leader can also stream its appends to followers. Each frame is a body length (4 bytes), a sequence number
//! (8 bytes) and the body. A follower replies with the last sequence number that it has synced. All are little-endian.

use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;
use tokio::sync::{Notify, oneshot};

/// A file of fixed size. Writes start again at its beginning when they reach the end.
pub struct Disk {
    file: File,
    size: u64,
    pos: u64,
}

impl Disk {
    /// Fills the file with zeros. After `fallocate` alone, each sync would still have to write file metadata.
    pub fn open(path: &str, size: u64) -> Disk {
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).unwrap();
        let mut have = file.metadata().unwrap().len();
        if have < size {
            use std::io::{Seek, SeekFrom};
            file.seek(SeekFrom::Start(have)).unwrap();
            let z = vec![0u8; 1 << 20];
            while have < size {
                file.write_all(&z).unwrap();
                have += z.len() as u64;
            }
            file.sync_all().unwrap();
        }
        Disk { file, size, pos: 0 }
    }

    /// Writes all buffers, and returns their total length.
    pub fn write(&mut self, bufs: &[Bytes]) -> u64 {
        let total: u64 = bufs.iter().map(|b| b.len() as u64).sum();
        if self.pos + total > self.size {
            self.pos = 0;
        }
        let mut iov: Vec<libc::iovec> = bufs
            .iter()
            .filter(|b| !b.is_empty())
            .map(|b| libc::iovec { iov_base: b.as_ptr() as *mut _, iov_len: b.len() })
            .collect();
        let mut i = 0;
        while i < iov.len() {
            let n = (iov.len() - i).min(1024);
            // SAFETY: `iov[i..]` has at least `n` entries, and each points into `bufs`.
            let r = unsafe { libc::pwritev(self.file.as_raw_fd(), iov[i..].as_ptr(), n as i32, self.pos as i64) };
            if r < 0 {
                panic!("pwritev {}", std::io::Error::last_os_error());
            }
            self.pos += r as u64;
            let mut r = r as usize;
            while r > 0 {
                if r >= iov[i].iov_len {
                    r -= iov[i].iov_len;
                    i += 1;
                } else {
                    // SAFETY: `r` is less than the length of this buffer.
                    iov[i].iov_base = unsafe { (iov[i].iov_base as *mut u8).add(r) as *mut _ };
                    iov[i].iov_len -= r;
                    r = 0;
                }
            }
        }
        total
    }

    pub fn sync(&self) {
        // SAFETY: the file is open.
        let r = unsafe { libc::fdatasync(self.file.as_raw_fd()) };
        assert!(r == 0);
    }
}

#[derive(Default)]
pub struct LogStats {
    pub syncs: AtomicU64,
    pub sync_ns: AtomicU64,
    pub items: AtomicU64,
    pub bytes: AtomicU64,
    pub commit_ns: AtomicU64,
    pub commits: AtomicU64,
    /// Commits for which the local sync finished last.
    pub local_last: AtomicU64,
}

struct Waiter {
    seq: u64,
    at: Instant,
    tx: oneshot::Sender<()>,
}

struct Inner {
    /// The next sequence number.
    next: u64,
    /// Appends that the writer thread has not taken yet.
    queue: Vec<(u64, Arc<Vec<Bytes>>)>,
    /// Appends that have not been sent yet, for each follower.
    links: Vec<Vec<(u64, Arc<Vec<Bytes>>)>>,
    /// The last sequence number that is synced here.
    local: u64,
    /// The last sequence number that each follower has synced.
    remote: Vec<u64>,
    waiters: VecDeque<Waiter>,
    /// Whether the writer thread is waiting for work.
    idle: bool,
}

pub struct Log {
    inner: Mutex<Inner>,
    cv: Condvar,
    notify: Vec<Notify>,
    pub stats: LogStats,
}

impl Log {
    pub fn start(path: &str, size: u64, followers: &[String]) -> Arc<Log> {
        let n = followers.len();
        let log = Arc::new(Log {
            inner: Mutex::new(Inner {
                next: 1,
                queue: vec![],
                links: vec![vec![]; n],
                local: 0,
                remote: vec![0; n],
                waiters: VecDeque::new(),
                idle: false,
            }),
            cv: Condvar::new(),
            notify: (0..n).map(|_| Notify::new()).collect(),
            stats: Default::default(),
        });
        let mut disk = Disk::open(path, size);
        let l = log.clone();
        std::thread::Builder::new().name("log-writer".into()).spawn(move || l.writer(&mut disk)).unwrap();
        for (i, f) in followers.iter().enumerate() {
            let l = log.clone();
            let f = f.clone();
            tokio::spawn(async move { l.link(i, f).await });
        }
        log
    }

    /// Queues one append. The receiver completes when it is synced here and, if there are followers, on one of them.
    pub fn append(&self, mut bufs: Vec<Bytes>) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        let len: usize = bufs.iter().map(|b| b.len()).sum();
        let wake;
        {
            let mut g = self.inner.lock().unwrap();
            let seq = g.next;
            g.next += 1;
            let mut h = BytesMut::with_capacity(12);
            h.put_u32_le(len as u32);
            h.put_u64_le(seq);
            bufs.insert(0, h.freeze());
            let bufs = Arc::new(bufs);
            for q in g.links.iter_mut() {
                q.push((seq, bufs.clone()));
            }
            g.queue.push((seq, bufs));
            g.waiters.push_back(Waiter { seq, at: Instant::now(), tx });
            wake = g.idle;
        }
        for n in &self.notify {
            n.notify_one();
        }
        if wake {
            self.cv.notify_one();
        }
        rx
    }

    fn writer(&self, disk: &mut Disk) {
        let mut take = vec![];
        let mut flat: Vec<Bytes> = vec![];
        loop {
            {
                let mut g = self.inner.lock().unwrap();
                while g.queue.is_empty() {
                    g.idle = true;
                    g = self.cv.wait(g).unwrap();
                }
                g.idle = false;
                std::mem::swap(&mut take, &mut g.queue);
            }
            let last = take.last().unwrap().0;
            for (_, b) in &take {
                flat.extend(b.iter().cloned());
            }
            let n = disk.write(&flat);
            let t = Instant::now();
            disk.sync();
            let s = &self.stats;
            s.sync_ns.fetch_add(t.elapsed().as_nanos() as u64, Relaxed);
            s.syncs.fetch_add(1, Relaxed);
            s.items.fetch_add(take.len() as u64, Relaxed);
            s.bytes.fetch_add(n, Relaxed);
            flat.clear();
            take.clear();
            self.advance(|g| g.local = last, true);
        }
    }

    /// Records progress with `f`, and completes the appends that are committed as a result.
    fn advance(&self, f: impl FnOnce(&mut Inner), local: bool) {
        let mut done = vec![];
        {
            let mut g = self.inner.lock().unwrap();
            f(&mut g);
            let c = if g.remote.is_empty() { g.local } else { g.local.min(*g.remote.iter().max().unwrap()) };
            while g.waiters.front().is_some_and(|w| w.seq <= c) {
                done.push(g.waiters.pop_front().unwrap());
            }
        }
        let s = &self.stats;
        let now = Instant::now();
        for w in done {
            s.commits.fetch_add(1, Relaxed);
            s.commit_ns.fetch_add((now - w.at).as_nanos() as u64, Relaxed);
            if local {
                s.local_last.fetch_add(1, Relaxed);
            }
            let _ = w.tx.send(());
        }
    }

    /// Streams appends to follower `i`, and reads its acknowledgements.
    async fn link(self: Arc<Self>, i: usize, addr: String) {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let s = loop {
            match tokio::net::TcpStream::connect(&addr).await {
                Ok(s) => break s,
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            }
        };
        s.set_nodelay(true).unwrap();
        let (mut r, mut w) = s.into_split();
        let me = self.clone();
        tokio::spawn(async move {
            let mut buf = BytesMut::with_capacity(4096);
            loop {
                if r.read_buf(&mut buf).await.unwrap() == 0 {
                    panic!("follower gone");
                }
                let whole = buf.len() / 8 * 8;
                if whole >= 8 {
                    let seq = u64::from_le_bytes(buf[whole - 8..whole].try_into().unwrap());
                    let _ = buf.split_to(whole);
                    me.advance(|g| g.remote[i] = seq, false);
                }
            }
        });
        let mut take = vec![];
        loop {
            self.notify[i].notified().await;
            loop {
                {
                    let mut g = self.inner.lock().unwrap();
                    std::mem::swap(&mut take, &mut g.links[i]);
                }
                if take.is_empty() {
                    break;
                }
                let mut list = BufList(
                    take.drain(..)
                        .flat_map(|(_, b)| b.iter().cloned().collect::<Vec<_>>())
                        .filter(|b| !b.is_empty())
                        .collect(),
                );
                w.write_all_buf(&mut list).await.unwrap();
            }
        }
    }
}

/// Buffers for one vectored write.
struct BufList(VecDeque<Bytes>);
impl bytes::Buf for BufList {
    fn remaining(&self) -> usize {
        self.0.iter().map(|b| b.len()).sum()
    }
    fn chunk(&self) -> &[u8] {
        self.0.front().map(|b| &b[..]).unwrap_or(&[])
    }
    fn advance(&mut self, mut n: usize) {
        while n > 0 {
            let f = self.0.front_mut().unwrap();
            if n >= f.len() {
                n -= f.len();
                self.0.pop_front();
            } else {
                bytes::Buf::advance(f, n);
                n = 0;
            }
        }
    }

    fn chunks_vectored<'a>(&'a self, dst: &mut [std::io::IoSlice<'a>]) -> usize {
        let mut n = 0;
        for (d, b) in dst.iter_mut().zip(self.0.iter()) {
            *d = std::io::IoSlice::new(b);
            n += 1;
        }
        n
    }
}

/// What a follower has received and not yet written.
#[derive(Default)]
struct Received {
    chunks: Vec<Bytes>,
    /// The sequence number of the last complete frame.
    last: u64,
    bytes: usize,
}

/// Runs a follower: writes the leader's stream to the file, syncs, and acknowledges the last complete frame.
pub fn follower(port: u16, path: &str, size: u64) -> ! {
    let mut disk = Disk::open(path, size);
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    eprintln!("follower ready on {port}");
    let (mut conn, _) = listener.accept().unwrap();
    conn.set_nodelay(true).unwrap();
    let mut back: TcpStream = conn.try_clone().unwrap();
    // The first condition variable signals new data, and the second free space.
    let q: Arc<(Mutex<Received>, Condvar, Condvar)> = Default::default();
    let q2 = q.clone();
    std::thread::Builder::new()
        .name("log-writer".into())
        .spawn(move || {
            let mut take: Vec<Bytes> = vec![];
            let mut acked = 0;
            loop {
                let last;
                {
                    let mut g = q2.0.lock().unwrap();
                    while g.chunks.is_empty() {
                        g = q2.1.wait(g).unwrap();
                    }
                    std::mem::swap(&mut take, &mut g.chunks);
                    last = g.last;
                    g.bytes = 0;
                    q2.2.notify_one();
                }
                disk.write(&take);
                disk.sync();
                take.clear();
                if last > acked {
                    acked = last;
                    back.write_all(&last.to_le_bytes()).unwrap();
                }
            }
        })
        .unwrap();
    // Only the frame headers are parsed, to find the last complete frame.
    let mut hdr: Vec<u8> = vec![];
    let mut left = 0usize; // Bytes of the current frame's body that are still to come.
    let mut seq = 0u64;
    let mut last = 0u64;
    let mut buf = BytesMut::new();
    loop {
        buf.reserve(256 << 10);
        let cap = buf.capacity() - buf.len();
        let n = {
            let s = buf.spare_capacity_mut();
            // SAFETY: the slice covers exactly the spare capacity, and a socket read only writes to it.
            let s = unsafe { std::slice::from_raw_parts_mut(s.as_mut_ptr() as *mut u8, cap) };
            conn.read(s).unwrap()
        };
        if n == 0 {
            std::process::exit(0);
        }
        // SAFETY: the read has filled `n` bytes of the spare capacity.
        unsafe {
            buf.set_len(buf.len() + n);
        }
        let chunk = buf.split().freeze();
        let mut p = 0;
        while p < chunk.len() {
            if left == 0 {
                let need = 12 - hdr.len();
                let k = need.min(chunk.len() - p);
                hdr.extend_from_slice(&chunk[p..p + k]);
                p += k;
                if hdr.len() == 12 {
                    left = u32::from_le_bytes(hdr[0..4].try_into().unwrap()) as usize;
                    seq = u64::from_le_bytes(hdr[4..12].try_into().unwrap());
                    hdr.clear();
                    if left == 0 {
                        last = seq;
                    }
                }
            } else {
                let k = left.min(chunk.len() - p);
                left -= k;
                p += k;
                if left == 0 {
                    last = seq;
                }
            }
        }
        let mut g = q.0.lock().unwrap();
        while g.bytes > 64 << 20 {
            g = q.2.wait(g).unwrap();
        }
        g.chunks.push(chunk);
        g.last = last;
        g.bytes += n;
        drop(g);
        q.1.notify_one();
    }
}
