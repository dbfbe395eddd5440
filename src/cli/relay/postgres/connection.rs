//! One blocking connection to PostgreSQL: its messages, its errors, and simple queries.

use std::io::{self, Read, Write};
use std::str::FromStr;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::message::backend::Header;
use postgres_protocol::message::frontend;
use socket2::Socket;

use crate::cli::output::{size, warn};
use crate::cli::relay::failure::{Failure, Stop, WayOn};
use crate::config::escape;
use crate::types::relay::Cause;

/// The deadline of a query, and of unacknowledged bytes.
pub(in crate::cli::relay) const RESPONSE_WITHIN: Duration = Duration::from_secs(60);
/// The size limit of a row as text. `bytea` takes twice its size there.
const ROW_BYTES_MAX: usize = 128 << 20;
/// The size limit of any other message, and of a query's result.
const ANSWER_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;
const COPY_DATA: u8 = b'd';
const DATA_ROW: u8 = b'D';
/// The SQLSTATE of a stream that has reached a time without its publication.
pub(in crate::cli::relay) const UNDEFINED_OBJECT: &str = "42704";

/// A socket, with or without TLS.
pub(super) trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// A row of a result, as text. NULL is empty.
pub(super) type Row = Vec<String>;

/// Why a connection cannot go on.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli::relay) enum Error {
    /// The server's error, with its SQLSTATE. In a stream, the context names the change at which it occurred.
    #[error("{message} ({state})")]
    Server { state: String, message: String, context: String },
    /// TLS or the login has failed in a way that no retry changes.
    #[error("{0}")]
    Login(String),
    /// The connection skips the row, and can go on.
    #[error("a row has {}, and the relay reads at most {}", size(*.0 as u64), size(ROW_BYTES_MAX as u64))]
    RowTooLarge(usize),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub fn unexpected(tag: u8) -> Self {
        Self::Other(format!("an unexpected or damaged message of type {}", tag.escape_ascii()))
    }

    /// Reads the fields of an ErrorResponse or a NoticeResponse.
    fn of_server(body: &[u8]) -> Self {
        let field = |kind: u8| {
            let value = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]))?;
            Some(escape::line(&String::from_utf8_lossy(value)))
        };
        let message = Vec::from_iter(b"MDH".iter().copied().filter_map(field)).join("; ");
        Self::Server { state: field(b'C').unwrap_or_default(), message, context: field(b'W').unwrap_or_default() }
    }

    /// Returns whether a row cannot be read. Class 22 has the texts that are not valid in UTF-8.
    pub fn is_about_row(&self) -> bool {
        matches!(self, Self::RowTooLarge(_)) || self.state().starts_with("22")
    }

    /// Returns the SQLSTATE, or nothing.
    pub fn state(&self) -> &str {
        if let Self::Server { state, .. } = self { state } else { "" }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        const LOGIN: &str = "Check the user, the password, the database and sslmode, and the server's pg_hba.conf.";
        const POOLER: &str = "Connect to PostgreSQL itself, and not through a pooler such as PgBouncer.";
        const RIGHTS: &str = "Grant the right. To replicate, the user needs `ALTER ROLE NAME REPLICATION`, or on Amazon \
                              RDS the role rds_replication.";
        let cause = format!("PostgreSQL: {error}");
        let remedy = match error.state() {
            _ if matches!(error, Error::Login(_)) => LOGIN,
            state if state.starts_with("28") || state == "3D000" => LOGIN,
            // A pooler refuses a replication connection or its commands, or mixes up the sessions' prepared statements.
            "08P01" if cause.contains("startup parameter") => POOLER,
            "42601" | "42P05" | "26000" => POOLER,
            "42501" => RIGHTS,
            UNDEFINED_OBJECT if cause.contains("publication") => return Stop::gap(cause, WayOn::Unpublished).into(),
            state if state.starts_with("42") => "Remove the cause, and start the relay again.",
            _ => return Self::Passing(Cause::Postgres, cause),
        };
        Self::stop(Cause::Postgres, cause, remedy)
    }
}

/// See the module.
pub(in crate::cli::relay) struct Connection {
    /// The socket below `stream`, for its timeouts.
    socket: Socket,
    stream: Box<dyn Stream>,
    received: BytesMut,
    /// The space for one read.
    chunk: Vec<u8>,
    /// What is left of a row that is too large.
    skipped_bytes: usize,
    /// Whether the server has sent a warning since the last statement.
    pub(super) has_warned: bool,
}

impl Connection {
    pub(super) fn over(socket: Socket, stream: Box<dyn Stream>) -> Self {
        let (received, chunk) = (BytesMut::new(), vec![0; READ_BYTES]);
        Self { socket, stream, received, chunk, skipped_bytes: 0, has_warned: false }
    }

    pub(super) fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), Error> {
        let mut message = BytesMut::new();
        encode(&mut message)?;
        Ok(self.stream.write_all(&message).and_then(|()| self.stream.flush())?)
    }

    /// Reads once, for at most this time. Returns whether anything has arrived.
    fn fill(&mut self, within: Duration) -> Result<bool, Error> {
        // A timeout of zero would mean none.
        let is_at_once = within < Duration::from_millis(1);
        if is_at_once {
            self.socket.set_nonblocking(true)?
        } else {
            self.socket.set_read_timeout(Some(within))?
        }
        let read = self.stream.read(&mut self.chunk);
        if is_at_once {
            self.socket.set_nonblocking(false)?;
        }
        match read {
            Ok(0) => return Err(Error::Other("the connection was closed".to_owned())),
            Ok(count) => self.received.extend_from_slice(&self.chunk[..count]),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                return Ok(false);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    /// Returns the tag and the body of the next message that has arrived whole. Prints warnings.
    fn take(&mut self) -> Result<Option<(u8, Bytes)>, Error> {
        let skipped = self.skipped_bytes.min(self.received.len());
        self.received.advance(skipped);
        self.skipped_bytes -= skipped;
        while let Some(header) = Header::parse(&self.received)? {
            let (tag, length) = (header.tag(), header.len() as usize);
            match tag {
                COPY_DATA | DATA_ROW if length > ROW_BYTES_MAX => {
                    self.skipped_bytes = 1 + length;
                    return Err(Error::RowTooLarge(length));
                }
                _ if !matches!(tag, COPY_DATA | DATA_ROW) && length > ANSWER_BYTES_MAX => {
                    return Err(Error::unexpected(tag));
                }
                _ if self.received.len() <= length => break,
                _ => {}
            }
            let body = self.received.split_to(1 + length).freeze().slice(5..);
            if length > ANSWER_BYTES_MAX {
                // The large buffer is freed with the row.
                self.received = BytesMut::from(&self.received[..]);
            }
            match tag {
                b'E' => return Err(Error::of_server(&body)),
                b'N' => {
                    self.has_warned = true;
                    warn(&format!("PostgreSQL: {}", Error::of_server(&body)));
                }
                // ParameterStatus and BackendKeyData.
                b'S' | b'K' => {}
                _ => return Ok(Some((tag, body))),
            }
        }
        Ok(None)
    }

    /// Waits for the next message.
    pub(super) fn receive(&mut self, within: Option<Duration>) -> Result<(u8, Bytes), Error> {
        let began = Instant::now();
        loop {
            if let Some(message) = self.take()? {
                return Ok(message);
            }
            let left = within.map_or(Some(RESPONSE_WITHIN), |within| within.checked_sub(began.elapsed()));
            self.fill(left.ok_or_else(|| Error::Other(format!("no answer within {} s", began.elapsed().as_secs())))?)?;
        }
    }

    /// Returns whether a message has arrived within this time, and leaves it unread.
    pub(super) fn has_answered(&mut self, within: Duration) -> Result<bool, Error> {
        Ok(!self.received.is_empty() || self.fill(within)?)
    }

    /// Sends statements, whose result [`Self::rows`] reads.
    pub(super) fn ask(&mut self, sql: &str) -> Result<(), Error> {
        self.has_warned = false;
        self.send(|out| frontend::query(sql, out))
    }

    /// Returns the next row's message, or None when the server is ready again or has begun the replication stream.
    pub(super) fn next_row(&mut self, within: Option<Duration>) -> Result<Option<Bytes>, Error> {
        loop {
            match self.receive(within)? {
                // ReadyForQuery and CopyBothResponse.
                (b'Z' | b'W', _) => return Ok(None),
                (DATA_ROW, body) => return Ok(Some(body)),
                // RowDescription and CommandComplete.
                (b'T' | b'C', _) => {}
                (tag, _) => return Err(Error::unexpected(tag)),
            }
        }
    }

    /// Reads a small result.
    pub(super) fn rows(&mut self, within: Option<Duration>) -> Result<Vec<Row>, Error> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(body) = self.next_row(within)? {
            bytes += 5 + body.len();
            let texts =
                texts(&body).filter(|_| bytes <= ANSWER_BYTES_MAX).ok_or_else(|| Error::unexpected(DATA_ROW))?;
            rows.push(texts.iter().map(|text| String::from_utf8_lossy(text.unwrap_or(b"")).into_owned()).collect());
        }
        Ok(rows)
    }

    pub(super) fn query(&mut self, sql: &str) -> Result<Vec<Row>, Error> {
        self.ask(sql).and_then(|()| self.rows(Some(RESPONSE_WITHIN)))
    }

    /// Returns the next message of the replication stream, or None if a read has brought nothing in this time.
    pub fn next_in_stream(&mut self, within: Duration) -> Result<Option<Bytes>, Error> {
        loop {
            match self.take()? {
                Some((COPY_DATA, body)) => return Ok(Some(body)),
                Some(_) => return Err(Error::Other("the server has ended the stream".to_owned())),
                None if self.fill(within)? => {}
                None => return Ok(None),
            }
        }
    }

    pub fn send_in_stream(&mut self, data: &[u8]) -> Result<(), Error> {
        self.send(|out| frontend::CopyData::new(data).map(|message| message.write(out)))
    }
}

impl Drop for Connection {
    /// Says goodbye if the socket takes it at once, so that the server logs no error.
    fn drop(&mut self) {
        let terminate = |out: &mut BytesMut| {
            frontend::terminate(out);
            Ok(())
        };
        let _ = self.socket.set_nonblocking(true).map(|()| self.send(terminate));
    }
}

/// Returns the columns of a DataRow, with None for NULL.
pub(in crate::cli::relay) fn texts(mut body: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    let count = body.try_get_u16().ok()?;
    let column = |_| match usize::try_from(body.try_get_i32().ok()?) {
        Ok(length) => body.split_off(..length).map(Some),
        Err(_) => Some(None),
    };
    (0..count).map(column).collect()
}

/// Parses a column of the first row.
pub(super) fn field<T: FromStr>(rows: &[Row], at: usize) -> Result<T, Error> {
    rows.first().and_then(|row| row.get(at)?.parse().ok()).ok_or_else(|| Error::unexpected(DATA_ROW))
}

pub(super) fn is_true(rows: &[Row], at: usize) -> Result<bool, Error> {
    Ok(field::<String>(rows, at)? == "t")
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::fuzz;

    /// Returns a connection whose server has sent these bytes, and the server's socket.
    fn receiving(bytes: &[u8]) -> (Connection, UnixStream) {
        let (client, mut server) = UnixStream::pair().unwrap();
        server.write_all(bytes).unwrap();
        (Connection::over(client.try_clone().unwrap().into(), Box::new(client)), server)
    }

    #[test]
    fn an_oversized_message_is_an_error_before_its_body_arrives() {
        let (mut stream, _server) = receiving(b"d\x7f\0\0\0");
        assert!(matches!(stream.next_in_stream(Duration::ZERO), Err(Error::RowTooLarge(_))));
        let (mut query, _server) = receiving(b"HTTP/1.1 400 Bad Request");
        assert!(matches!(query.rows(None), Err(Error::Other(_))));
    }

    #[test]
    fn a_servers_error_stays_on_one_line() {
        let (mut connection, _server) = receiving(b"E\0\0\0\x13C42501\0Ma\n\x1bb\0\0\0");
        let Failure::Stop(stop) = connection.rows(None).unwrap_err().into() else { panic!("class 42 is a stop") };
        assert!(stop.cause.contains("42501") && !stop.cause.contains(['\n', '\x1b']), "{}", stop.cause);
    }

    proptest! {
        #![proptest_config(fuzz::cases(1_000))]

        #[test]
        fn hostile_messages_of_postgresql_cause_no_panic_and_take_little_memory(damage in fuzz::damage()) {
            let good = b"D\0\0\0\x10\0\x02\0\0\0\x02ab\xff\xff\xff\xffZ\0\0\0\x05Id\0\0\0\x06wwE\0\0\0\x08Ma\0\0";
            let (mut connection, server) = receiving(&fuzz::damaged(good, &damage));
            drop(server);
            let ((), bytes) = fuzz::held_by(|| {
                let _ = connection.rows(None);
                while connection.next_in_stream(RESPONSE_WITHIN).is_ok() {}
            });
            prop_assert!(bytes < 8 << 10, "{bytes} bytes");
        }
    }
}
