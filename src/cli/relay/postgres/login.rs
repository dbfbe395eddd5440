//! Opens a socket to one server, starts TLS, and logs in.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use socket2::{Socket, TcpKeepalive};

use super::connection::{Connection, Error, RESPONSE_WITHIN, Stream};
use super::settings::{Settings, Tls};
use crate::tls::{explain, lenient};
use crate::types::RELAY_SOFTWARE;

const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// Keepalives let the kernel notice a vanished server while the relay only waits.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);

/// Returns a connection that is ready for queries. One `for_replication` also takes the replication commands.
pub(super) fn open(settings: &Settings, (host, port): (&str, u16), for_replication: bool) -> Result<Connection, Error> {
    let is_local = host.starts_with('/');
    let socket =
        if is_local { UnixStream::connect(format!("{host}/.s.PGSQL.{port}"))?.into() } else { dial(host, port)? };
    socket.set_read_timeout(Some(CONNECT_WITHIN))?;
    socket.set_write_timeout(Some(RESPONSE_WITHIN))?;
    let stream = match settings.tls.as_ref().filter(|_| !is_local) {
        Some(tls) => secure(socket.try_clone()?, host, tls)?,
        None => Box::new(socket.try_clone()?),
    };
    let mut connection = Connection::over(socket, stream);
    let mut parameters = vec![("user", &*settings.user), ("database", &settings.database)];
    parameters.extend([("client_encoding", "UTF8"), ("application_name", RELAY_SOFTWARE)]);
    parameters.extend(settings.options.as_deref().map(|options| ("options", options)));
    parameters.extend(for_replication.then_some(("replication", "database")));
    connection.send(|out| frontend::startup_message(parameters, out))?;
    log_in(&mut connection, settings)?;
    connection.rows(Some(RESPONSE_WITHIN))?;
    Ok(connection)
}

fn dial(host: &str, port: u16) -> io::Result<Socket> {
    let mut dialled = Err(io::Error::new(io::ErrorKind::NotFound, "no such address"));
    for address in (host, port).to_socket_addrs()? {
        dialled = dialled.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_WITHIN));
    }
    let socket = Socket::from(dialled?);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_EVERY).with_interval(KEEPALIVE_EVERY))?;
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_user_timeout(&socket, RESPONSE_WITHIN.as_millis() as u32)?;
    Ok(socket)
}

fn secure(mut socket: Socket, host: &str, tls: &Tls) -> Result<Box<dyn Stream>, Error> {
    let (mut request, mut answer) = (BytesMut::new(), [0]);
    frontend::ssl_request(&mut request);
    socket.write_all(&request)?;
    // Only this byte is read, so that no plaintext can pass for a part of the encrypted stream.
    socket.read_exact(&mut answer)?;
    match answer {
        [b'S'] => {}
        [b'N'] if !tls.is_required => return Ok(Box::new(socket)),
        [b'N'] => return Err(Error::Login("the server has no TLS, which sslmode demands".to_owned())),
        _ => return Err(Error::Other("the server is overloaded, or is not PostgreSQL".to_owned())),
    }
    let refused = |error: &dyn std::fmt::Display| Error::Login(format!("TLS: {}", explain(error)));
    let name = ServerName::try_from(host.to_owned()).map_err(|error| refused(&error))?;
    let config = lenient::config(&tls.files, tls.verification).map_err(|error| refused(&error))?;
    let mut connection = rustls::ClientConnection::new(config, name).map_err(|error| refused(&error))?;
    match connection.complete_io(&mut socket) {
        Ok(_) => Ok(Box::new(rustls::StreamOwned::new(connection, socket))),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(refused(&error)),
        Err(error) => Err(error.into()),
    }
}

/// Returns the code and the data of the server's next Authentication message.
fn challenge(connection: &mut Connection) -> Result<(u32, Vec<u8>), Error> {
    let (tag, body) = connection.receive(Some(RESPONSE_WITHIN))?;
    let (code, data) = body.split_first_chunk().filter(|_| tag == b'R').ok_or_else(|| Error::unexpected(tag))?;
    Ok((u32::from_be_bytes(*code), data.to_vec()))
}

fn log_in(connection: &mut Connection, settings: &Settings) -> Result<(), Error> {
    const ACCEPTED: u32 = 0;
    const CLEARTEXT: u32 = 3;
    const MD5: u32 = 5;
    const SASL: u32 = 10;
    let missing = || Error::Login("the server asks for a password, and PGPASSWORD is not set".to_owned());
    let password = || settings.password.as_deref().map(str::as_bytes).ok_or_else(missing);
    let (code, data) = challenge(connection)?;
    match (code, <[u8; 4]>::try_from(&data[..])) {
        (ACCEPTED, _) => return Ok(()),
        (CLEARTEXT, _) => password().and_then(|it| connection.send(|out| frontend::password_message(it, out)))?,
        (MD5, Ok(salt)) => {
            let hash = md5_hash(settings.user.as_bytes(), password()?, salt);
            connection.send(|out| frontend::password_message(hash.as_bytes(), out))?;
        }
        (SASL, _) => {
            let failed = |error: io::Error| Error::Login(format!("SCRAM: {error}"));
            let mut scram = ScramSha256::new(password()?, ChannelBinding::unsupported());
            connection.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))?;
            scram.update(&challenge(connection)?.1).map_err(failed)?;
            connection.send(|out| frontend::sasl_response(scram.message(), out))?;
            scram.finish(&challenge(connection)?.1).map_err(failed)?;
        }
        _ => return Err(Error::Login("the server asks for neither a password nor a certificate".to_owned())),
    }
    let is_accepted = challenge(connection)?.0 == ACCEPTED;
    is_accepted.then_some(()).ok_or_else(|| Error::unexpected(b'R'))
}
