//! The TLS and SASL side of the Kafka client.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use rustls::pki_types::ServerName;

use super::{Client, Error, check, text};
use crate::config::security::Mechanism;
use crate::config::security::client::{ClientTls, SaslLogin};
use crate::sasl::scram;

/// A connection with or without TLS.
pub(super) trait Stream: Read + Write + Send + std::fmt::Debug {}

impl<T: Read + Write + Send + std::fmt::Debug> Stream for T {}

/// Runs the TLS handshake, if there are settings for it.
pub(super) fn wrap(mut socket: TcpStream, address: &str, tls: Option<&ClientTls>) -> Result<Box<dyn Stream>, Error> {
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let refused = |error: &dyn std::fmt::Display| Error::refused("TLS", crate::tls::explain(error));
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(|error| refused(&error))?;
    let config = crate::tls::client::config(tls).map_err(|error| refused(&error))?;
    let mut connection = rustls::ClientConnection::new(config, name).map_err(|error| refused(&error))?;
    match connection.complete_io(&mut socket) {
        Ok(_) => Ok(Box::new(rustls::StreamOwned::new(connection, socket))),
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => Err(refused(&error)),
        Err(error) => Err(format!("TLS: {error}; does this listener use TLS?").into()),
    }
}

impl Client {
    /// Logs in, if there is a login. Returns how many milliseconds it lasts, or 0 if it does not end.
    pub(super) fn log_in(&mut self) -> Result<i64, Error> {
        let Some(SaslLogin { mechanism, user, password }) = self.options.credentials.login.clone() else {
            return Ok(0);
        };
        let (user, password) = (user.as_str(), password.0);
        let offered = self.request(&SaslHandshakeRequest::default().with_mechanism(text(mechanism.name())), 1)?;
        let names: Vec<&str> = offered.mechanisms.iter().map(|name| name.as_str()).collect();
        let hint = if names.is_empty() { "no SASL".to_owned() } else { names.join(", ") };
        check(offered.error_code, Some(&format!("this listener has {hint}")))
            .map_err(|why| Error::refused("login", why))?;
        match mechanism {
            Mechanism::Plain => Ok(self.authenticate(format!("\0{user}\0{password}"))?.1),
            Mechanism::OAuthBearer => {
                let token = password.trim().trim_start_matches("token:");
                Ok(self.authenticate(format!("n,,\x01auth=Bearer {token}\x01\x01"))?.1)
            }
            Mechanism::Scram(hash) => {
                let client = scram::Client::new(hash, user, scram::nonce());
                let (challenge, _) = self.authenticate(client.first())?;
                let (last, expected) = client.answer(&challenge, password.as_bytes())?;
                let (proof, lasts_ms) = self.authenticate(last)?;
                let wrong = || Error::refused("login", "the broker does not know this user's credential");
                (proof == expected).then_some(lasts_ms).ok_or_else(wrong)
            }
        }
    }

    fn authenticate(&mut self, token: String) -> Result<(Bytes, i64), Error> {
        let response = self.request(&SaslAuthenticateRequest::default().with_auth_bytes(token.into()), 2)?;
        check(response.error_code, response.error_message.as_deref()).map_err(|why| Error::refused("login", why))?;
        Ok((response.auth_bytes, response.session_lifetime_ms))
    }
}
