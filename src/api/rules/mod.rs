//! The authorization rule of each API. A row of [`APIS`](crate::api::APIS) cannot be written without one.
//!
//! A rule runs in front of the handler. It answers a denied request itself. If only some parts are denied, it removes
//! them from the request, and adds their errors to the handler's response. Names are checked before they are looked
//! up, so a denial does not reveal whether the resource exists.
//!
//! Produce and Fetch ask [`Access`] in their handlers, so that their records are not decoded twice. So do ShareFetch,
//! ShareAcknowledge and DescribeShareGroupOffsets.

pub(super) mod access;
pub(super) mod cluster;
pub(super) mod groups;
pub(super) mod metadata;
pub(super) mod queues;
pub(super) mod subjects;
pub(super) mod topics;
pub(super) mod transactions;

use bytes::BytesMut;
use kafka_protocol::protocol::{Decodable, Request};

use self::access::{Access, Resource};
use crate::api::catalog::CATALOG;
use crate::api::reply::joined;
use crate::api::{Api, Call, Encoded, Handler, Malformed, Reply, encode};
use crate::types::acl::{Operation, ResourceType};

/// Runs a handler for a client with limited rights.
pub(super) type Rule = fn(Call<'_>, Handler, Access) -> Result<Reply, Malformed>;

/// The rule of the APIs that need no rights.
pub(super) const OPEN: Rule = |call, handler, _| handler(call);
/// The rule of the APIs whose handler asks [`Access`] itself.
pub(super) const IN_HANDLER: Rule = OPEN;

/// Makes a [`Rule`] of a function that decides about a decoded request.
macro_rules! rule {
    ($module:ident :: $decide:ident) => {
        |call, handler, access| $crate::api::rules::apply(call, handler, &access, $crate::api::rules::$module::$decide)
    };
}
pub(super) use rule;

/// What a rule has decided.
pub(super) enum Decision<Response> {
    /// The request is unchanged, and the handler answers it.
    Allow,
    /// The handler does not run.
    Deny(Response),
    /// The handler gets the request as the rule left it, and this function completes its response.
    Amend(Box<dyn FnOnce(&mut Response) + Send>),
}

impl<Response> Decision<Response> {
    fn amend(amend: impl FnOnce(&mut Response) + Send + 'static) -> Self {
        Self::Amend(Box::new(amend))
    }

    /// Denies the whole request if there is an error code.
    fn unless(denied: Option<i16>, respond: impl FnOnce(i16) -> Response) -> Self {
        denied.map_or(Self::Allow, |code| Self::Deny(respond(code)))
    }

    /// Adds the responses of the denied parts to a list in the handler's response.
    fn adding<Part: Send + 'static>(denied: Vec<Part>, list: fn(&mut Response) -> &mut Vec<Part>) -> Self
    where
        Response: 'static,
    {
        if denied.is_empty() { Self::Allow } else { Self::amend(move |response| list(response).extend(denied)) }
    }
}

/// Removes the denied parts of a request, and returns their responses.
fn take_denied<Part, Denied>(
    parts: &mut Vec<Part>,
    denies: impl Fn(&Part) -> Option<i16>,
    respond: impl Fn(&Part, i16) -> Denied,
) -> Vec<Denied> {
    let mut denied = Vec::new();
    parts.retain(|part| denies(part).map(|code| denied.push(respond(part, code))).is_none());
    denied
}

fn topic(name: &str) -> Resource<'_> {
    (ResourceType::Topic, name)
}

fn group(id: &str) -> Resource<'_> {
    (ResourceType::Group, id)
}

fn transaction(id: &str) -> Resource<'_> {
    (ResourceType::TransactionalId, id)
}

/// Returns whether a list shows the topic.
fn is_visible(access: &Access, name: &str) -> bool {
    access.sees(Operation::Describe, topic(name))
}

/// Decodes the request, lets `decide` decide, and acts on the decision.
pub(super) fn apply<R: Request>(
    mut call: Call<'_>,
    handler: Handler,
    access: &Access,
    decide: fn(&mut R, &Access, &Api) -> Decision<R::Response>,
) -> Result<Reply, Malformed>
where
    R::Response: 'static,
{
    let version = call.version;
    let api = CATALOG.iter().find(|row| row.key as i16 == R::KEY).map_or("", |row| row.name);
    let mut request: R = call.decode(api)?;
    let amend = match decide(&mut request, access, call.api) {
        Decision::Allow => return handler(call),
        Decision::Deny(response) => return Ok(Reply::now(&response, version)),
        Decision::Amend(amend) => amend,
    };
    let mut body = BytesMut::new();
    request.encode(&mut body, version).map_err(|error| Malformed { api, version, reason: error.to_string() })?;
    call.body = body.freeze();
    let amended = move |encoded: Encoded| {
        let mut response = R::Response::decode(&mut joined(encoded)?, version).ok()?;
        amend(&mut response);
        Some(encode(&response, version))
    };
    Ok(handler(call)?.map(amended))
}
