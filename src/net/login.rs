//! A connection until its client has logged in: the TLS handshake, then ApiVersions and SASL.
//!
//! Anyone can get this far, so the limits are strict: one request at a time, 10 s for all of it, and a memory budget
//! apart from that of the clients that are logged in.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::end::{self, End};
use super::stream::Stream;
use super::{METRICS, Service, frame};
use crate::api::{Caller, Close, Encoded, Frame, Reply};
use crate::config::limits::LOGIN_REQUEST_BYTES_MAX;
use crate::tls::Tls;

const LOGIN_WITHIN: Duration = Duration::from_secs(10);
/// Requests up to this size take nothing from [`BUDGET`], so that slow senders of large ones block no ordinary login.
const SMALL_REQUEST_BYTES: usize = 8 << 10;
/// The most requests before a login. SCRAM needs five if ApiVersions is repeated in an older version.
const REQUESTS_MAX: usize = 8;

/// The bytes of all larger requests of clients that have not logged in.
static BUDGET: Semaphore = Semaphore::const_new(32 << 20);

/// Secures a connection, and sets the caller's principal if a certificate names it.
pub async fn establish<S: Service>(
    (socket, peer): (TcpStream, SocketAddr),
    tls: Option<&Tls>,
    service: S,
    caller: &mut Arc<Caller>,
) -> Result<Stream, End> {
    let establishing = async move {
        let fd = socket.as_raw_fd();
        let mut stream = match tls {
            None => Stream::Plain(socket),
            Some(tls) => match tls.accept(socket).await {
                Ok((stream, principal)) => {
                    if let Some(principal) = principal.filter(|_| !service.needs_login()) {
                        Arc::make_mut(caller).principal = principal.into();
                    }
                    Stream::Buffered(Box::new(stream))
                }
                Err(error) => {
                    tls.report(&peer, &error);
                    let is_failure = crate::tls::is_failure(&error);
                    return Err(if is_failure { End::closed(Close::LoginFailed, "TLS") } else { error.into() });
                }
            },
        };
        let Err(end) = log_in(&mut stream, service, caller).await else { return Ok(stream) };
        if end.resets() {
            // SAFETY: `stream` owns the descriptor, and is still open.
            end::reset(&unsafe { BorrowedFd::borrow_raw(fd) });
        } else {
            // Without TLS's close_notify, clients would report a TLS error.
            let _ = stream.io().shutdown().await;
        }
        Err(end)
    };
    let timed_out = |_| Err(End::closed(Close::LoginFailed, format!("no login within {} s", LOGIN_WITHIN.as_secs())));
    tokio::time::timeout(LOGIN_WITHIN, establishing).await.unwrap_or_else(timed_out)
}

/// Serves requests until the client has logged in.
async fn log_in<S: Service>(stream: &mut Stream, service: S, caller: &mut Arc<Caller>) -> Result<(), End> {
    for _ in 0..REQUESTS_MAX {
        if !service.needs_login() {
            return Ok(());
        }
        let (request, _share) = read_request(stream).await?;
        let (header, reply) = match service.raw_token(caller, &request) {
            Some(reply) => (Vec::new(), reply),
            None => {
                let called = Frame::parse(request).and_then(|frame| service.call(caller, frame))?;
                let tagged_fields = (called.header_version >= 1).then_some(0);
                (called.correlation_id.to_be_bytes().into_iter().chain(tagged_fields).collect(), called.reply)
            }
        };
        let (body, then) = match reply {
            Reply::Now(body) => (body, None),
            Reply::Last(body, reason) => (body, Some(reason)),
            Reply::Later(body) => (body.await?, None),
            Reply::Silent(_) => return Err(Close::Internal.into()),
        };
        write_response(stream, header, &body).await?;
        if let Some(reason) = then {
            // The response goes out before a reset could discard it.
            stream.io().shutdown().await?;
            return Err(reason.into());
        }
        if let Some(fault) = service.login_ended(true) {
            return Err(fault.into());
        }
    }
    if service.needs_login() {
        Err(End::closed(Close::LoginFailed, "too many requests without a login"))
    } else {
        Ok(())
    }
}

/// Reads exactly one frame, so that nothing is lost when the connection moves on to its own reader.
async fn read_request(stream: &mut Stream) -> Result<(Bytes, Option<SemaphorePermit<'static>>), End> {
    let length = stream.io().read_i32().await?;
    let Some(bytes) = u32::try_from(length).ok().filter(|bytes| *bytes as usize <= LOGIN_REQUEST_BYTES_MAX) else {
        return Err(frame::fault_of(length).into());
    };
    let is_small = bytes as usize <= SMALL_REQUEST_BYTES;
    let share = if is_small { None } else { BUDGET.acquire_many(bytes).await.ok() };
    let mut request = vec![0; bytes as usize];
    stream.io().read_exact(&mut request).await?;
    METRICS.received_bytes.increment(4 + u64::from(bytes));
    Ok((request.into(), share))
}

async fn write_response(stream: &mut Stream, mut response: Vec<u8>, body: &Encoded) -> io::Result<()> {
    for piece in body {
        response.extend_from_slice(&piece.load()?);
    }
    let whole = [&(response.len() as u32).to_be_bytes()[..], &response].concat();
    METRICS.sent_bytes.increment(whole.len() as u64);
    stream.io().write_all(&whole).await?;
    stream.io().flush().await
}
