//! Opens a socket to one server, starts TLS, and logs in, as libpq does.

mod authentication;
mod target;

use std::io::{self, Read, Write};
use std::sync::Once;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use socket2::Socket;

use super::connection::{Connection, Error, RESPONSE_WITHIN, Stream};
use super::settings::{Settings, Wanted, Wish};
use crate::cli::output::warn;
use crate::tls::lenient::{self, Fault, Session, Verification};
pub(super) use target::{Target, targets};

/// Without `connect_timeout`, the deadline of the connection, and of each read of the handshake.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The version 3.2 of the protocol. It changes only the key for cancelling a query, which the relay does not use.
const NEW_PROTOCOL: [u8; 4] = [0, 3, 0, 2];
/// The SQLSTATE of a server that starts or stops.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// Returns a connection that is ready for queries. One `for_replication` also takes the replication commands.
pub(super) fn open(settings: &Settings, target: &Target, for_replication: bool) -> Result<Connection, Error> {
    let deadline = settings.connect_within.map(|within| Instant::now() + within);
    let attempt = Attempt { settings, target, for_replication, deadline };
    let wish = if target.address.is_some() { settings.encryption } else { Wish::Disable };
    let mut connection = match (wish, attempt.log_in(wish)) {
        (Wish::Allow, Err(Failed::Refused { error, .. })) => match attempt.log_in(Wish::Require) {
            Err(Failed::NoTls) => Err(error),
            second => second.map_err(|second| both(error, "with", second.into())),
        },
        (Wish::Prefer, Err(Failed::Refused { error, has_tls: true })) => {
            static WARNING: Once = Once::new();
            let second = attempt.log_in(Wish::Disable);
            if second.is_ok() && error.state().is_empty() {
                WARNING
                    .call_once(|| warn(&format!("PostgreSQL: {error}. As sslmode is prefer, the relay uses no TLS")));
            }
            second.map_err(|second| both(error, "without", second.into()))
        }
        (_, only) => only.map_err(Error::from),
    }?;
    connection.rows(Some(attempt.left(RESPONSE_WITHIN)?))?;
    Ok(connection)
}

/// Returns why `target_session_attrs` rejects such a server.
pub(super) fn unwanted(settings: &Settings, is_standby: bool, is_read_only: bool) -> Option<&'static str> {
    match (settings.wanted, is_standby, is_standby || is_read_only) {
        (Wanted::ReadWrite, _, true) => Some("the server is read-only, and target_session_attrs is read-write"),
        (Wanted::ReadOnly, _, false) => Some("the server is writable, and target_session_attrs is read-only"),
        (Wanted::Primary, true, _) => Some("the server is a standby, and target_session_attrs is primary"),
        (Wanted::Standby, false, _) => Some("the server is a primary, and target_session_attrs is standby"),
        _ => None,
    }
}

/// Joins the errors of two tries, the second `with` or `without` TLS. The result is final only if both are.
fn both(first: Error, way: &str, second: Error) -> Error {
    let is_final = |error: &Error| matches!(error, Error::Login(_)) || error.state().starts_with("28");
    if first.to_string() == second.to_string() {
        return second;
    }
    let is_passing = is_final(&second) && !is_final(&first);
    let joined = |second: &dyn std::fmt::Display| format!("{first}; then {way} TLS: {second}");
    match second {
        Error::Server { state, message, context } if !is_passing => {
            Error::Server { state, message: joined(&message), context }
        }
        Error::Login(why) if !is_passing => Error::Login(joined(&why)),
        second => Error::Other(joined(&second)),
    }
}

/// How one try has ended.
enum Failed {
    /// The handshake has failed, or the server has refused the login. The other kind of encryption may work.
    Refused {
        error: Error,
        has_tls: bool,
    },
    /// TLS was required, and the server has none.
    NoTls,
    Otherwise(Error),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Otherwise(error)
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Otherwise(error.into())
    }
}

impl From<Failed> for Error {
    fn from(failed: Failed) -> Self {
        match failed {
            Failed::Refused { error, .. } | Failed::Otherwise(error) => error,
            Failed::NoTls => Self::Login("the server has no TLS, which sslmode demands".to_owned()),
        }
    }
}

/// What the authentication needs to know of a connection's TLS. See [`Session`].
struct Protection {
    has_sent_certificate: bool,
    end_point: Option<Vec<u8>>,
}

/// The login at one target.
struct Attempt<'a> {
    settings: &'a Settings,
    target: &'a Target,
    for_replication: bool,
    /// When `connect_timeout` ends.
    deadline: Option<Instant>,
}

impl Attempt<'_> {
    /// Returns how long the next step may take.
    fn left(&self, usually: Duration) -> io::Result<Duration> {
        let left = self.deadline.map_or(usually, |deadline| deadline.saturating_duration_since(Instant::now()));
        // For a socket, a timeout that rounds to zero would mean none.
        Some(left).filter(|it| it.as_millis() > 0).ok_or_else(timed_out)
    }

    /// Makes one try, up to the server's acceptance. It asks for TLS only if that is preferred or required.
    fn log_in(&self, wish: Wish) -> Result<Connection, Failed> {
        let (settings, socket) = (self.settings, self.target.dial(self.settings, self.left(CONNECT_WITHIN)?)?);
        let session = if matches!(wish, Wish::Prefer | Wish::Require) { self.secure(&socket)? } else { None };
        let (stream, tls): (Box<dyn Stream>, _) = match session {
            Some(Session { connection, has_sent_certificate, end_point }) => {
                let stream = rustls::StreamOwned::new(connection, socket.try_clone()?);
                (Box::new(stream), Some(Protection { has_sent_certificate, end_point }))
            }
            None if wish == Wish::Require => return Err(Failed::NoTls),
            None => (Box::new(socket.try_clone()?), None),
        };
        let mut connection = Connection::over(socket, stream);
        let mut parameters = vec![("user", &*settings.user), ("database", &settings.database)];
        parameters.extend([("client_encoding", "UTF8"), ("application_name", &settings.application)]);
        parameters.extend(settings.options.as_deref().map(|options| ("options", options)));
        parameters.extend(self.for_replication.then_some(("replication", "database")));
        connection.send(|out| {
            frontend::startup_message(parameters, out)?;
            if settings.needs_new_protocol {
                out[4..8].copy_from_slice(&NEW_PROTOCOL);
            }
            Ok(())
        })?;
        match self.authenticate(&mut connection, tls.as_ref()) {
            Ok(()) => Ok(connection),
            Err(error) if matches!(error.state(), "" | CANNOT_CONNECT_NOW) => Err(error.into()),
            Err(error) => Err(Failed::Refused { error, has_tls: tls.is_some() }),
        }
    }

    /// Starts TLS. Returns None if the server has none.
    fn secure(&self, socket: &Socket) -> Result<Option<Session>, Failed> {
        let (options, host, mut socket) = (&self.settings.tls, &self.target.name, Timed { socket, attempt: self });
        if options.verification == Verification::Full && host.is_empty() {
            return Err(Error::Login("sslmode=verify-full needs a host beside hostaddr".to_owned()).into());
        }
        if !options.is_direct {
            let (mut request, mut answer) = (BytesMut::new(), [0]);
            frontend::ssl_request(&mut request);
            socket.write_all(&request)?;
            // Only this byte is read, so that no plaintext can pass for a part of the encrypted stream.
            socket.read_exact(&mut answer)?;
            match answer {
                [b'S'] => {}
                [b'N'] => return Ok(None),
                _ => return Err(Error::Other("the server is overloaded, or is not PostgreSQL".to_owned()).into()),
            }
        }
        lenient::connect(&mut socket, host, options).map(Some).map_err(|fault| {
            let why = format!("TLS: {fault}");
            match fault {
                Fault::Invalid(_) => Failed::Refused { error: Error::Login(why), has_tls: true },
                Fault::Unsupported(_) => Error::Login(why).into(),
                Fault::Broken(error) if error.kind() == io::ErrorKind::TimedOut => Error::Other(why).into(),
                Fault::Broken(_) if options.is_direct => {
                    Error::Other(format!("{why}; sslnegotiation=direct needs PostgreSQL 17 with TLS")).into()
                }
                Fault::Broken(_) => Failed::Refused { error: Error::Other(why), has_tls: true },
            }
        })
    }
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no answer in time; see connect_timeout")
}

/// A socket whose reads end at the deadline.
struct Timed<'a> {
    socket: &'a Socket,
    attempt: &'a Attempt<'a>,
}

impl Read for Timed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.socket.set_read_timeout(Some(self.attempt.left(CONNECT_WITHIN)?))?;
        self.socket.read(buffer).map_err(|it| if it.kind() == io::ErrorKind::WouldBlock { timed_out() } else { it })
    }
}

impl Write for Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
