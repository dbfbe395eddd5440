//! Encodes spans as an OTLP `ExportTraceServiceRequest` in protocol buffers.
//!
//! The field numbers are those of opentelemetry-proto 1.x, which are stable. Only a few messages are written and none
//! is read, so no code generator is used. The wire test decodes them with OpenTelemetry's own types.

use super::spans::{Span, Value};
use crate::types::varint;

const INTERNAL: u64 = 1;
const SERVER: u64 = 2;
const ERROR: u64 = 2;

/// Wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const SIZED: u64 = 2;

/// A protocol buffers message under construction.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(&mut self, value: u64) {
        varint::write(value, |byte| self.0.push(byte));
    }

    fn number(&mut self, field: u64, value: u64) {
        self.varint((field << 3) | VARINT);
        self.varint(value);
    }

    fn fixed(&mut self, field: u64, value: u64) {
        self.varint((field << 3) | FIXED_64);
        self.0.extend(value.to_le_bytes());
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.varint((field << 3) | SIZED);
        self.varint(bytes.len() as u64);
        self.0.extend(bytes);
    }

    fn message(&mut self, field: u64, write: impl FnOnce(&mut Message)) {
        let mut message = Message::default();
        write(&mut message);
        self.bytes(field, &message.0);
    }

    fn attribute(&mut self, field: u64, name: &str, value: &Value) {
        self.message(field, |pair| {
            pair.bytes(1, name.as_bytes());
            pair.message(2, |any| match value {
                Value::Text(text) => any.bytes(1, text.as_bytes()),
                // int64: a negative one is its two's complement.
                Value::Number(number) => any.number(3, *number as u64),
            });
        });
    }

    fn span(&mut self, span: &Span) {
        self.bytes(1, &span.trace);
        self.bytes(2, &span.id);
        if let Some(parent) = &span.parent {
            self.bytes(4, parent);
        }
        self.bytes(5, span.name.as_bytes());
        self.number(6, if span.parent.is_none() { SERVER } else { INTERNAL });
        self.fixed(7, span.began);
        self.fixed(8, span.ended);
        for (name, value) in &span.attributes {
            self.attribute(9, name, value);
        }
        if let Some(cause) = &span.cause {
            self.message(13, |link| {
                link.bytes(1, &cause.trace);
                link.bytes(2, &cause.span);
            });
        }
        if span.failed {
            self.message(15, |status| status.number(3, ERROR));
        }
    }
}

/// Encodes the request for the collector.
pub(super) fn encode(resource: &[(&str, Value)], spans: &[Span]) -> Vec<u8> {
    let mut request = Message::default();
    request.message(1, |of_resource| {
        of_resource.message(1, |message| {
            for (name, value) in resource {
                message.attribute(1, name, value);
            }
        });
        of_resource.message(2, |of_scope| {
            of_scope.message(1, |scope| {
                scope.bytes(1, b"katomic");
                scope.bytes(2, env!("CARGO_PKG_VERSION").as_bytes());
            });
            for span in spans {
                of_scope.message(2, |message| message.span(span));
            }
        });
    });
    request.0
}
