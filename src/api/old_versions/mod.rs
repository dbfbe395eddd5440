//! Serves the request versions that Kafka 4 has dropped (KIP-896) and Redpanda still serves.
//!
//! A request is rewritten to the lowest version that its handler decodes, and takes that version's path. The response
//! is rewritten back. So handlers, authorization rules and the leader, whatever its release, never see an old version.
//!
//! Most versions differ only in the fields that `layouts` lists. `produce` also converts message sets, and
//! `list_offsets` builds lists of offsets. All these versions have the same headers, and no tagged fields.

mod layouts;
mod list_offsets;
mod produce;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, DescribeConfigsResponse};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::catalog::CATALOG;
use super::frame::decode_header;
use super::reply::joined;
use super::resources::values::DEFAULT;
use super::{APIS, Api, Call, Called, Caller, Fault, Frame, Malformed, Reply, encode};
use layouts::{Layout, rewrite};

/// Takes a rewritten frame to its handler, on this node or on the leader.
type Route = fn(&Api, &mut Arc<Caller>, Frame) -> Result<Called, Fault>;

/// Returns whether the request is older than its handler.
#[inline]
pub(super) fn is_old(frame: &Frame) -> bool {
    (0..APIS[frame.row].served_from).contains(&frame.version)
}

/// Serves an old request.
///
/// # Errors
/// If the request cannot be decoded.
#[inline(never)]
pub(super) fn call(api: &Api, caller: &mut Arc<Caller>, frame: Frame, route: Route) -> Result<Called, Fault> {
    let old = OldRequest::of(&frame)?;
    let (key, back) = (APIS[frame.row].key, old.response_rewriter());
    let reply = match key {
        ApiKey::Produce => {
            let call = Call { api, caller: &mut *caller, version: frame.version, body: Bytes::new(), trail: None };
            let access = call.access(key);
            produce::serve(api, access.as_ref(), &old, |new| Ok(route(api, caller, new)?.reply))?
        }
        ApiKey::ListOffsets => list_offsets::serve(&old, |new| Ok(route(api, caller, new)?.reply))?,
        ApiKey::DescribeConfigs => {
            map_response(route(api, caller, old.rewritten()?)?.reply, move |body| back(with_is_default(body)?))
        }
        _ => map_response(route(api, caller, old.rewritten()?)?.reply, back),
    };
    Ok(Called { row: frame.row, correlation_id: frame.correlation_id, header_version: 0, reply })
}

/// Returns the frame in a version that `kafka-protocol` decodes. Message sets are not converted.
pub(super) fn decodable(frame: &Frame) -> Option<Frame> {
    if is_old(frame) { OldRequest::of(frame).ok()?.rewritten().ok() } else { Some(frame.clone()) }
}

/// An old request that has passed the schema check.
struct OldRequest<'a> {
    frame: &'a Frame,
    body: Bytes,
    layout: &'static Layout,
    /// The version that it is rewritten to.
    target: i16,
}

impl<'a> OldRequest<'a> {
    fn of(frame: &'a Frame) -> Result<Self, Fault> {
        let (spec, version, mut body) = (&CATALOG[frame.row], frame.version, frame.bytes.clone());
        let layout = layouts::of(spec.key).ok_or(Fault::UnsupportedVersion { api: spec.name, version })?;
        decode_header(spec, version, &mut body)?;
        let checked = spec.schema.check(version, &body);
        checked.map_err(|fault| Malformed { api: spec.name, version, reason: fault.to_string() })?;
        Ok(Self { frame, body, layout, target: APIS[frame.row].served_from })
    }

    /// Returns the fault for what the schema check leaves to decoders.
    fn malformed(&self) -> Fault {
        let reason = "a required field is null, or a name is not UTF-8".to_owned();
        Malformed { api: self.frame.api(), version: self.frame.version, reason }.into()
    }

    /// Returns a frame of the target version with this request's header, and the body that `write` appends.
    fn with_body(&self, write: impl FnOnce(&mut BytesMut) -> Option<()>) -> Result<Frame, Fault> {
        let mut bytes = BytesMut::from(&self.frame.bytes[..self.frame.bytes.len() - self.body.len()]);
        bytes[2..4].copy_from_slice(&self.target.to_be_bytes());
        write(&mut bytes).ok_or_else(|| self.malformed())?;
        Ok(Frame { version: self.target, bytes: bytes.freeze(), ..self.frame.clone() })
    }

    fn with_request(&self, request: &impl Encodable) -> Result<Frame, Fault> {
        self.with_body(|out| {
            out.reserve(request.compute_size(self.target).ok()?);
            request.encode(out, self.target).ok()
        })
    }

    fn rewritten(&self) -> Result<Frame, Fault> {
        let (fields, versions) = (CATALOG[self.frame.row].schema.fields, (self.frame.version, self.target));
        self.with_body(|out| rewrite(fields, versions, self.layout.added, &self.body, out))
    }

    /// Returns the function that rewrites a response body from the target version to the client's.
    fn response_rewriter(&self) -> impl FnOnce(Bytes) -> Option<Bytes> + Send + use<> {
        let (fields, versions) = (self.layout.response, (self.target, self.frame.version));
        move |body: Bytes| {
            let mut out = BytesMut::with_capacity(body.len());
            rewrite(fields, versions, &[], &body, &mut out)?;
            Some(out.freeze())
        }
    }
}

/// Changes the body of a response. `None` means that it cannot be read.
fn map_response(reply: Reply, change: impl FnOnce(Bytes) -> Option<Bytes> + Send + 'static) -> Reply {
    reply.map(|encoded| Some(vec![change(joined(encoded)?)?.into()]))
}

/// DescribeConfigs v0 has `is_default` in the byte where v1 has the source.
fn with_is_default(mut body: Bytes) -> Option<Bytes> {
    let mut response = DescribeConfigsResponse::decode(&mut body, 1).ok()?;
    for config in response.results.iter_mut().flat_map(|result| &mut result.configs) {
        config.config_source = i8::from(config.config_source == DEFAULT);
    }
    joined(encode(&response, 1))
}

#[cfg(test)]
mod tests;
