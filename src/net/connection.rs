//! One client connection: a future that reads requests, calls the service and writes the responses.
//!
//! ```text
//! socket ▸ FrameReader ▸ (parked until admitted) ▸ Service::call ▸ pending requests ▸ WriteQueue ▸ socket
//! ```
//!
//! Requests are called in arrival order, and responses leave in that order. Only the oldest pending request is polled.
//! The others still make progress, because the leader works without being polled.
//!
//! A connection closes after a malformed request, a reply that says so, the end of input, or a shutdown.
//! It then stops reading, sends the responses to the earlier requests, and ends. With a ShareFetch pending, the end of
//! input closes it at once.

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, RawFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Sleep;

use super::end::{self, End};
use super::frame::{Event, FrameReader};
use super::stream::Stream;
use super::write_queue::WriteQueue;
use super::{METRICS, NetSettings, Service};
use crate::api::{Answer, Called, Caller, Close, Frame, ReadPiece, Reply, metrics as api_metrics, spans};
use crate::config::limits::{BUDGET_WAIT_MS_MAX, OUTBOX_BYTES_MAX, PIPELINE_BYTES_MAX, PIPELINE_REQUESTS_MAX};
use crate::config::log_throttle::LogThrottle;
use crate::traces::{Moment, RequestTrace};

/// How soon the connection of an expired login, a deleted user or a stuck client is closed, if it sends nothing.
const CLIENT_CHECK_EVERY: Duration = Duration::from_secs(1);

/// However small its share of the log, a connection may have two requests in flight and one ready.
const READ_AHEAD_REQUESTS: usize = 3;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A request that was called and is not answered yet.
struct PendingRequest {
    called: Called,
    /// Its share of the byte budget.
    share: OwnedSemaphorePermit,
    received: Instant,
    /// The size of the response, if it was ready at once.
    ready_bytes: usize,
    /// The request's trace, if requests are traced.
    trail: Option<Arc<RequestTrace>>,
}

/// A request that waits until the log admits more writes.
struct ParkedRequest {
    frame: Frame,
    share: OwnedSemaphorePermit,
    received: Instant,
    admitted: Task,
}

/// The state that all connections share.
#[derive(Clone)]
pub struct Shared {
    /// The remaining byte budget for requests.
    pub requests: Arc<Semaphore>,
    /// The budget for small requests while that one is exhausted.
    pub reserve: Arc<Semaphore>,
    /// The bytes of responses in memory that clients have not read yet.
    pub answers: Arc<AtomicUsize>,
    /// Turns true when the node stops.
    pub stop: watch::Receiver<bool>,
}

/// One client's connection; the future ends with it.
pub struct Connection<S> {
    /// It is dropped before the stream, so that a closed socket is not sampled.
    write_queue: WriteQueue,
    stream: Stream,
    /// The socket below `stream`.
    socket: Option<RawFd>,
    peer: SocketAddr,
    service: S,
    caller: Arc<Caller>,
    settings: NetSettings,
    stopped: Task,
    reader: FrameReader,
    parked: Option<ParkedRequest>,
    queue: VecDeque<PendingRequest>,
    queue_bytes: usize,
    /// The bytes of ready responses in `queue` that wait behind earlier ones.
    ready_bytes: usize,
    /// Why the connection is closing. Once it is set, nothing more is read.
    ending: Option<End>,
    /// Whether dropping the connection [resets](Close::resets) it, as when the node sends all its clients away.
    is_reset: bool,
    /// When a byte last moved in either direction.
    last_active: Instant,
    /// When the client last read response bytes, or the write queue last became non-empty.
    last_taken: Instant,
    timer: Pin<Box<Sleep>>,
    /// The time between two checks of the timeouts and of the login.
    tick: Duration,
    /// Ends when a quota allows reading again.
    muted: Option<Pin<Box<Sleep>>>,
}

impl<S: Service> Connection<S> {
    /// Creates a connection. `socket` is the one below `stream`.
    pub fn new(
        (stream, socket): (Stream, Option<RawFd>),
        peer: SocketAddr,
        service: S,
        caller: Arc<Caller>,
        settings: NetSettings,
        shared: Shared,
    ) -> Self {
        let Shared { requests, reserve, answers, mut stop } = shared;
        let tick = if service.has_login() { CLIENT_CHECK_EVERY.min(tick(&settings)) } else { tick(&settings) };
        let mut sender = service.sender();
        if let Some(socket) = socket {
            sender.watch(socket);
        }
        Self {
            stream,
            socket,
            peer,
            service,
            caller,
            settings,
            stopped: Box::pin(async move {
                let _ = stop.wait_for(|stop| *stop).await;
            }),
            reader: FrameReader::new(requests, reserve),
            parked: None,
            queue: VecDeque::new(),
            queue_bytes: 0,
            ready_bytes: 0,
            write_queue: WriteQueue::new(answers, sender),
            ending: None,
            is_reset: true,
            last_active: Instant::now(),
            last_taken: Instant::now(),
            timer: Box::pin(tokio::time::sleep(tick)),
            tick,
            muted: None,
        }
    }

    /// Makes all possible progress. Returns ready when the connection is finished.
    fn poll_all(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        if self.ending.is_none() && self.stopped.as_mut().poll(cx).is_ready() {
            self.ending = Some(Close::Stopping.into());
        }
        loop {
            let mut progress = false;
            progress |= self.poll_answers(cx);
            while !self.write_queue.is_done() {
                match self.write_queue.poll_write(&mut self.stream, cx) {
                    Poll::Pending => break,
                    Poll::Ready(written) => {
                        METRICS.sent_bytes.increment(written? as u64);
                        self.last_active = Instant::now();
                        self.last_taken = self.last_active;
                        progress = true;
                    }
                }
            }
            if self.ending.is_none() {
                match self.poll_requests(cx) {
                    Ok(more) => progress |= more,
                    Err(end) => {
                        self.ending = Some(end);
                        progress = true;
                    }
                }
            }
            let locks_records = |next: &PendingRequest| crate::api::APIS[next.called.row].ends_with_client();
            if matches!(self.ending, Some(End::ByClient | End::Lost(_))) && self.queue.iter().any(locks_records) {
                return Poll::Ready(Ok(()));
            }
            if self.ending.is_some() && self.queue.is_empty() && self.write_queue.is_done() {
                return Poll::Ready(Ok(()));
            }
            if !progress {
                break;
            }
        }
        self.poll_timer(cx)
    }

    /// Moves finished responses from the front of `queue` to the write queue, while that accepts more.
    fn poll_answers(&mut self, cx: &mut Context<'_>) -> bool {
        let mut progress = false;
        while self.write_queue.takes_more()
            && let Some(front) = self.queue.front_mut()
        {
            let (trail, reply) = (front.trail.as_ref(), &mut front.called.reply);
            let polled = catch_unwind(AssertUnwindSafe(|| spans::errors_noted(trail, || poll_reply(reply, cx))));
            let answer = match polled {
                Ok(Poll::Pending) => break,
                Ok(Poll::Ready(answer)) => answer,
                Err(panic) => {
                    self.drop_queue(End::closed(Close::Internal, panic_message(panic.as_ref())));
                    return true;
                }
            };
            progress = true;
            let Some(done) = self.queue.pop_front() else { break };
            self.queue_bytes -= done.share.num_permits();
            self.ready_bytes -= done.ready_bytes;
            let took = done.received.elapsed();
            METRICS.latency.record(took);
            api_metrics::answered(done.called.row, took);
            let slow = super::is_slow(took) && !crate::api::APIS[done.called.row].waits_on_purpose();
            if slow {
                self.log_slow(&done.called, took);
            }
            if let Some(traced) = self.settings.tracer.zip(done.trail) {
                spans::answered(traced, &done.called, &self.caller, self.peer, took, slow);
            }
            match answer {
                Ok(body) if body.is_empty() => {}
                Ok(body) => {
                    if self.write_queue.bytes() == 0 {
                        self.last_taken = Instant::now();
                    }
                    let is_fetch = crate::api::APIS[done.called.row].is_fetch();
                    self.write_queue.push(done.called.correlation_id, done.called.header_version, is_fetch, body);
                }
                Err(reason) => {
                    self.drop_queue(End::closed(reason, crate::api::APIS[done.called.row].name));
                    return true;
                }
            }
        }
        progress
    }

    /// Logs a slow request with its correlation id, which clients' logs show too.
    fn log_slow(&self, called: &Called, took: Duration) {
        static THROTTLE: LogThrottle = LogThrottle::new();
        let row = &crate::api::APIS[called.row];
        if let Some(left_out) = THROTTLE.allow() {
            let (peer, client_id, correlation_id) = (self.peer, &*self.caller.client_id, called.correlation_id);
            let took_ms = took.as_millis() as u64;
            tracing::warn!(%peer, client_id, api = row.name, correlation_id, took_ms, left_out, "slow request");
        }
    }

    /// Drops all pending requests and closes the connection. Responses are ordered, so none can follow a missing one.
    fn drop_queue(&mut self, end: End) {
        self.queue.clear();
        self.queue_bytes = 0;
        self.ready_bytes = 0;
        self.parked = None;
        self.ending = Some(end);
    }

    /// Calls the requests that have arrived, and keeps reading while the connection is within its limits.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let mut progress = false;
        if let Some(parked) = &mut self.parked {
            if parked.admitted.as_mut().poll(cx).is_pending() {
                return Ok(false);
            }
            if let Some(ParkedRequest { frame, share, received, .. }) = self.parked.take() {
                if let Some(trail) = frame.trail() {
                    trail.reached(Moment::Admitted, Instant::now());
                }
                self.call(frame, share, received)?;
            }
            progress = true;
        }
        while self.can_accept() && !self.is_muted(cx) {
            match self.reader.poll_frame(cx) {
                Poll::Pending => return Ok(progress),
                Poll::Ready(Err(fault)) => return Err(fault.into()),
                Poll::Ready(Ok(Some(frame))) => {
                    progress = true;
                    self.take(Frame::parse(frame.bytes)?, frame.share, cx)?;
                }
                Poll::Ready(Ok(None)) => match self.reader.poll_read(self.stream.io(), cx) {
                    Poll::Pending => return Ok(progress),
                    Poll::Ready(Err(error)) => return Err(error.into()),
                    Poll::Ready(Ok(Event::End)) => return Err(End::ByClient),
                    Poll::Ready(Ok(Event::Bytes(count))) => {
                        METRICS.received_bytes.increment(count as u64);
                        self.last_active = Instant::now();
                        progress = true;
                    }
                },
            }
        }
        Ok(progress)
    }

    /// Returns whether a quota forbids reading now. The task is woken when that ends.
    fn is_muted(&mut self, cx: &mut Context<'_>) -> bool {
        self.muted = self.service.muted_until().map(|until| Box::pin(tokio::time::sleep_until(until.into())));
        let Some(muted) = &mut self.muted else { return false };
        self.last_active = muted.deadline().into_std();
        muted.as_mut().poll(cx).is_pending()
    }

    fn can_accept(&self) -> bool {
        self.parked.is_none()
            && self.ending.is_none()
            && self.queue.len() < PIPELINE_REQUESTS_MAX
            && self.queue_bytes < PIPELINE_BYTES_MAX
            && (self.queue.len() < READ_AHEAD_REQUESTS || self.queue_bytes < self.service.read_ahead_bytes())
            && self.write_queue.bytes() + self.ready_bytes < OUTBOX_BYTES_MAX
    }

    /// Calls the service, or parks a write request until the log admits it. Later requests wait behind a parked one.
    fn take(&mut self, mut frame: Frame, share: OwnedSemaphorePermit, cx: &mut Context<'_>) -> Result<(), End> {
        let received = Instant::now();
        if let Some(tracer) = self.settings.tracer {
            spans::follow(tracer, &mut frame, received);
        }
        if frame.waits_for_admission() {
            let mut admitted: Task = Box::pin(self.service.admitted());
            if admitted.as_mut().poll(cx).is_pending() {
                self.parked = Some(ParkedRequest { frame, share, received, admitted });
                return Ok(());
            }
        }
        self.call(frame, share, received)
    }

    fn call(&mut self, frame: Frame, share: OwnedSemaphorePermit, received: Instant) -> Result<(), End> {
        tracing::trace!(peer = %self.peer, api = frame.api(), bytes = share.num_permits(), "request");
        let (service, caller, trail) = (&self.service, &mut self.caller, frame.trail().cloned());
        let call = || spans::errors_noted(trail.as_ref(), || service.call(caller, frame));
        let called = catch_unwind(AssertUnwindSafe(call))
            .map_err(|panic| End::closed(Close::Internal, panic_message(panic.as_ref())))??;
        self.queue_bytes += share.num_permits();
        if let Reply::Last(_, reason) = called.reply {
            // A reset could discard the response.
            (self.ending, self.is_reset) = (Some(reason.into()), false);
        }
        let ready_bytes = match &called.reply {
            Reply::Now(body) | Reply::Last(body, _) => body.iter().map(ReadPiece::bytes_held).sum(),
            Reply::Later(_) | Reply::Silent(_) => 0,
        };
        self.ready_bytes += ready_bytes;
        self.queue.push_back(PendingRequest { called, share, received, ready_bytes, trail });
        Ok(())
    }

    /// Closes a connection that has made no progress for too long. Traffic does not reset the timer.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        if self.tick > CLIENT_CHECK_EVERY && self.service.watches_client() {
            self.tick = CLIENT_CHECK_EVERY;
            self.timer.as_mut().reset(tokio::time::Instant::now() + self.tick);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            let still = self.last_active.elapsed();
            let stalled = self.reader.is_inside_a_frame() && self.queue.is_empty() && self.parked.is_none();
            let is_idle = self.queue.is_empty() && self.parked.is_none() && self.write_queue.is_done();
            let end = if let Some(fault) = self.service.login_ended(is_idle) {
                Some(fault.into())
            } else if is_idle && self.service.is_client_stuck() {
                Some(Close::StuckProducer.into())
            } else if self.reader.waits_for_budget() && still >= Duration::from_millis(BUDGET_WAIT_MS_MAX) {
                Some(Close::Overloaded.into())
            } else if self.write_queue.bytes() > 0 && self.last_taken.elapsed() >= self.unread_timeout() {
                Some(End::after(Close::NotReading, self.unread_timeout()))
            } else if stalled && still >= self.settings.stall_timeout {
                Some(End::after(Close::Stalled, self.settings.stall_timeout))
            } else if self.queue.is_empty() && self.parked.is_none() && still >= self.settings.idle_timeout {
                Some(End::after(Close::Idle, self.settings.idle_timeout))
            } else {
                None
            };
            if let Some(end) = end {
                self.ending = Some(end);
                return Poll::Ready(Ok(()));
            }
            self.timer.as_mut().reset(tokio::time::Instant::now() + self.tick);
        }
        Poll::Pending
    }

    /// Returns how long the client may leave its responses unread. A consumer without a group reads its socket only
    /// when it polls, so a pause of minutes is normal. The shorter timeout applies if the connection holds request
    /// budget, or if response memory is short.
    fn unread_timeout(&self) -> Duration {
        let holds_others_up = !self.queue.is_empty() || self.parked.is_some() || self.write_queue.is_memory_short();
        if holds_others_up { self.settings.write_stall_timeout } else { self.settings.idle_timeout }
    }
}

impl<S: Service> Future for Connection<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let result = ready!(self.poll_all(cx));
        let end = self.ending.take().or(result.err().map(End::Lost)).unwrap_or(End::ByClient);
        end.record(self.peer, &self.caller.client_id);
        self.is_reset &= end.resets();
        if !self.is_reset {
            // TLS sends its closing alert if the socket takes it at once.
            let _ = Pin::new(self.stream.io()).poll_shutdown(cx);
        }
        Poll::Ready(())
    }
}

impl<S> Drop for Connection<S> {
    fn drop(&mut self) {
        if let Some(socket) = self.socket.filter(|_| self.is_reset) {
            // SAFETY: `self.stream` owns the descriptor, and is dropped after this.
            end::reset(&unsafe { BorrowedFd::borrow_raw(socket) });
        }
    }
}

/// Returns the interval between timeout checks, which is also the most by which a timeout can be late.
fn tick(settings: &NetSettings) -> Duration {
    let least = settings.stall_timeout.min(settings.write_stall_timeout).min(settings.idle_timeout);
    least.min(Duration::from_millis(BUDGET_WAIT_MS_MAX))
}

/// Polls for a response. An empty response is not sent.
fn poll_reply(reply: &mut Reply, cx: &mut Context<'_>) -> Poll<Answer> {
    match reply {
        Reply::Now(encoded) | Reply::Last(encoded, _) => Poll::Ready(Ok(std::mem::take(encoded))),
        Reply::Later(answer) => answer.as_mut().poll(cx),
        Reply::Silent(done) => done.as_mut().poll(cx).map_ok(|()| Vec::new()),
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no panic message".to_owned())
}
