//! Answers the server's request for authentication, unless the settings forbid that way.

use std::io;

use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;

use super::{Attempt, Protection};
use crate::cli::relay::postgres::connection::{Connection, Error, RESPONSE_WITHIN};
use crate::cli::relay::postgres::settings::Wish;

/// The codes of the Authentication messages.
const ACCEPTED: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const GSS: u32 = 7;
const SSPI: u32 = 9;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

fn refuse<T>(why: &str) -> Result<T, Error> {
    Err(Error::Login(why.to_owned()))
}

impl Attempt<'_> {
    /// Reads up to the server's acceptance. Every demand of the settings is checked before a password is sent.
    pub(super) fn authenticate(&self, connection: &mut Connection, tls: Option<&Protection>) -> Result<(), Error> {
        let (settings, target) = (self.settings, self.target);
        let (code, data) = self.challenge(connection)?;
        let offers = |mechanism: &str| data.split(|it| *it == 0).any(|it| it == mechanism.as_bytes());
        let method = match code {
            ACCEPTED => "none",
            CLEARTEXT => "password",
            MD5 => "md5",
            SASL if offers(SCRAM_SHA_256) || offers(SCRAM_SHA_256_PLUS) => "scram-sha-256",
            SASL if offers("OAUTHBEARER") => return refuse("the server asks for OAuth, which the relay does not have"),
            GSS | SSPI => return refuse("the server asks for GSSAPI or SSPI, which the relay does not have"),
            _ => return refuse("the server asks for neither a password nor a certificate"),
        };
        if !settings.methods.contains(&method) {
            return refuse(&format!("the server's method of authentication is {method}, which require_auth forbids"));
        }
        if settings.needs_certificate && !tls.is_some_and(|it| it.has_sent_certificate) {
            return refuse("sslcertmode is require, but the server has asked for no certificate, or there is none");
        }
        let (mechanism, binding) = binding(settings.binding, tls, code == SASL && offers(SCRAM_SHA_256_PLUS))?;
        if code == ACCEPTED {
            return Ok(());
        }
        let login = [&*target.in_passfile, &target.port.to_string(), &settings.database, &settings.user];
        let password = settings.password.get(login)?;
        match code {
            CLEARTEXT => connection.send(|out| frontend::password_message(&password, out))?,
            MD5 => {
                let salt = data.try_into().map_err(|_| Error::unexpected(b'R'))?;
                let hash = md5_hash(settings.user.as_bytes(), &password, salt);
                connection.send(|out| frontend::password_message(hash.as_bytes(), out))?;
            }
            _ => {
                let failed = |error: io::Error| Error::Login(format!("SCRAM: {error}"));
                let mut scram = ScramSha256::new(&password, binding);
                connection.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;
                scram.update(&self.expect(connection, SASL_CONTINUE)?).map_err(failed)?;
                connection.send(|out| frontend::sasl_response(scram.message(), out))?;
                scram.finish(&self.expect(connection, SASL_FINAL)?).map_err(failed)?;
            }
        }
        self.expect(connection, ACCEPTED).map(drop)
    }

    /// Returns the code and the data of the server's next Authentication message.
    fn challenge(&self, connection: &mut Connection) -> Result<(u32, Vec<u8>), Error> {
        let (tag, body) = match connection.receive(Some(self.left(RESPONSE_WITHIN)?)) {
            // In TLS 1.3, the server refuses a client's certificate only after the handshake.
            Err(Error::Other(why)) if why.contains("fatal alert") => return refuse(&format!("TLS: {why}")),
            // NegotiateProtocolVersion.
            Ok((b'v', _)) => return refuse("the server's protocol is older than min_protocol_version"),
            message => message?,
        };
        let (code, data) = body.split_first_chunk().filter(|_| tag == b'R').ok_or_else(|| Error::unexpected(tag))?;
        Ok((u32::from_be_bytes(*code), data.to_vec()))
    }

    /// Returns the data of the next Authentication message, which must have this code.
    fn expect(&self, connection: &mut Connection, code: u32) -> Result<Vec<u8>, Error> {
        let (own, data) = self.challenge(connection)?;
        (own == code).then_some(data).ok_or_else(|| Error::unexpected(b'R'))
    }
}

/// Chooses SCRAM's mechanism, and what it says about channel binding.
fn binding(wish: Wish, tls: Option<&Protection>, is_offered: bool) -> Result<(&'static str, ChannelBinding), Error> {
    match (wish, tls, is_offered) {
        (_, None, true) => refuse("the server offers channel binding without TLS, so a proxy has removed the TLS"),
        (Wish::Require, None, _) => refuse("channel_binding is require, but the connection has no TLS"),
        (Wish::Require, _, false) => refuse("channel_binding is require, but the server offers no SCRAM-SHA-256-PLUS"),
        (Wish::Disable, ..) | (_, None, _) => Ok((SCRAM_SHA_256, ChannelBinding::unsupported())),
        // This lets the server notice if its offer was removed on the way.
        (_, Some(_), false) => Ok((SCRAM_SHA_256, ChannelBinding::unrequested())),
        (_, Some(Protection { end_point: Some(hash), .. }), true) => {
            Ok((SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash.clone())))
        }
        _ => refuse("the signature of the server's certificate has no hash to bind to; set channel_binding=disable"),
    }
}
