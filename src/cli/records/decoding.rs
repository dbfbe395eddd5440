//! The flags with which `topic consume` decodes keys and values, and the decoding of one record.

use std::path::PathBuf;

use clap::Args;
use serde_json::Value;

use super::registry::{Failure, Registry, Subjects, context_name};
use crate::cli::hosts::Hosts;
use crate::cli::login;
use crate::cli::output::warn;
use crate::config::address::Address;
use crate::schemas::decode::{Choice, Decoded, Part, SchemaKey, decode, original_topic, schema_header};
use crate::types::records::reader::Record;
use crate::types::records::writer::Content;

const REGISTRY_PORT: u16 = 8081;
const TEXT_BYTES_MAX: usize = 64 << 20;
const PARTS: [(Part, &str); 2] = [(Part::Key, "key"), (Part::Value, "value")];

// A doc comment here would replace the help text of the command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Decoding")]
pub(super) struct DecodeArgs {
    /// Decodes keys and values: with their schema from the registry, or else as JSON, text or hex.
    #[arg(long)]
    decode: bool,
    /// Decodes keys as auto, schema, json, text, hex, int16, int32, int64, float or double.
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<Choice>,
    /// The same for values.
    #[arg(long, value_name = "FORMAT")]
    value_format: Option<Choice>,
    /// The schema registry; https:// turns TLS on [default: port 8081 on the hosts of --bootstrap]
    #[arg(long, value_name = "HOST:PORT,…", aliases = ["schema-registry", "schema-registry-addr"])]
    registry: Option<String>,
    /// PEM file of the CA certificates to trust for the registry [default: the system's]
    #[arg(long, value_name = "FILE")]
    registry_tls_ca: Option<PathBuf>,
    /// PEM file of this client's certificate chain for the registry.
    #[arg(long, value_name = "FILE")]
    registry_tls_cert: Option<PathBuf>,
    /// PEM file of its private key [default: --registry-tls-cert]
    #[arg(long, value_name = "FILE", requires = "registry_tls_cert")]
    registry_tls_key: Option<PathBuf>,
    /// The context of the schemas' ids [default: the one in which the topic's subject has the id]
    #[arg(long, value_name = "CONTEXT", value_parser = context_name)]
    schema_context: Option<String>,
}

impl DecodeArgs {
    /// Returns the decoder that the flags ask for. `is_share` says that giving records back counts as their failure.
    pub fn decoder(&self, bootstrap: &str, is_share: bool) -> Result<Option<Decoder>, String> {
        let choices = [self.key_format, self.value_format].map(|choice| choice.or(self.decode.then_some(Choice::Auto)));
        let has = |choice| choices.contains(&Some(choice));
        let names_registry = self.registry.as_ref().or(self.schema_context.as_ref()).is_some()
            || self.registry_tls_ca.as_ref().or(self.registry_tls_cert.as_ref()).is_some();
        if names_registry && !has(Choice::Auto) && !has(Choice::Schema) {
            return Err("the flags for the registry need --decode, or auto or schema as a format".to_owned());
        }
        if choices == [None; 2] {
            return Ok(None);
        }
        let mut registry = Registry::new(self.hosts(bootstrap)?, self.schema_context.as_deref());
        if names_registry || has(Choice::Schema) || is_share && has(Choice::Auto) {
            registry.check()?;
        }
        Ok(Some(Decoder { choices, registry, is_rpk: false }))
    }

    fn hosts(&self, bootstrap: &str) -> Result<Hosts, String> {
        const EXPECTED: &str = "--registry takes HOST:PORT, also after http:// or https://; a login goes into --user \
            and --password, and a context into --schema-context";
        let list = self.registry.as_deref().unwrap_or(bootstrap).to_ascii_lowercase();
        let mut addresses = Vec::new();
        for text in list.split(',').map(|text| text.trim().trim_end_matches('/')).filter(|text| !text.is_empty()) {
            let address = Address::parse_or(text, Some(REGISTRY_PORT));
            let address = match self.registry {
                Some(_) => address.ok().filter(|address| !address.host.contains(['/', '@', '?'])).ok_or(EXPECTED)?,
                None => Address { port: REGISTRY_PORT, ..address.map_err(|it| format!("{text}: expected {it}"))? },
            };
            addresses.push(address.to_string());
        }
        if addresses.is_empty() {
            return Err(EXPECTED.to_owned());
        }
        let files = [&self.registry_tls_ca, &self.registry_tls_cert, &self.registry_tls_key].map(Clone::clone);
        let login = login::get().with_tls(list.contains("https://"), files);
        Ok(Hosts::at(addresses, "schema registry; see --registry and --registry-tls-ca", login))
    }
}

pub(in crate::cli) struct Decoder {
    /// For the key and the value.
    choices: [Option<Choice>; 2],
    registry: Registry,
    /// rpk leaves a part that fails as it is, prints its record to standard error, and still exits with 0.
    pub(super) is_rpk: bool,
}

/// The decoded key and value of a record. One that is null, or was not asked for, is `None`.
#[derive(Default)]
pub(in crate::cli) struct Parts([Option<Decoded>; 2]);

impl Decoder {
    /// Returns the decoder of rpk's `--use-schema-registry`, for the key and the value as `wanted`.
    pub fn of_rpk(hosts: Hosts, context: Option<&str>, wanted: [bool; 2]) -> Result<Self, String> {
        let mut registry = Registry::new(hosts, context);
        registry.check()?;
        Ok(Self { choices: wanted.map(|is_wanted| is_wanted.then_some(Choice::Schema)), registry, is_rpk: true })
    }

    /// Decodes a record. Fails only if the registry does.
    pub(super) fn decode(&mut self, record: &Record<'_>) -> Result<Parts, String> {
        let mut parts = Parts::default();
        for (at, bytes) in [record.content.key, record.content.value].into_iter().enumerate() {
            let Some((bytes, choice)) = bytes.zip(self.choices[at]) else { continue };
            let ((part, name), mut fatal) = (PARTS[at], None);
            let mut lookup = |key| {
                let original = original_topic(record.content.headers()).map(|topic| format!("{topic}-{name}"));
                let subjects = Subjects { own: format!("{}-{name}", record.topic), original };
                self.registry.schema(subjects, key).map_err(|failure| match failure {
                    Failure::Registry(why) => fatal.insert(why).clone(),
                    Failure::Schema(why) => format!("schema {key} cannot be used: {why}"),
                })
            };
            let header = schema_header(part, record.content.headers());
            let mut decoded = decode(bytes, header, choice, TEXT_BYTES_MAX, &mut lookup);
            if let Some(why) = fatal {
                return Err(format!("stopped before {}, whose {name} needs the registry: {why}", place(record)));
            }
            if decoded.is_cut {
                decoded.error.get_or_insert(format!("its text has more than {} MiB", TEXT_BYTES_MAX >> 20));
            }
            parts.0[at] = Some(decoded);
        }
        Ok(parts)
    }

    /// Returns the record with the decoded parts in place of its own. No part is ever printed cut.
    pub(super) fn shown<'a>(&self, record: &Record<'a>, parts: &'a Parts) -> Record<'a> {
        let stays = |part: &Decoded| part.is_cut || self.is_rpk && part.error.is_some();
        let text = |at: usize| parts.0[at].as_ref().filter(|part| !stays(part)).map(|part| part.text.as_bytes());
        let (key, value) = (text(0).or(record.content.key), text(1).or(record.content.value));
        Record { content: Content { key, value, ..record.content }, ..*record }
    }
}

fn place(record: &Record<'_>) -> String {
    format!("offset {} of {}-{}", record.offset, record.topic, record.partition)
}

impl Parts {
    fn named(&self) -> impl Iterator<Item = (&'static str, &Decoded)> {
        PARTS.iter().zip(&self.0).filter_map(|((_, name), part)| Some((*name, part.as_ref()?)))
    }

    pub(super) fn has_error(&self) -> bool {
        self.named().any(|(_, part)| part.error.is_some())
    }

    pub(super) fn warn(&self, record: &Record<'_>) {
        for (name, error) in self.named().filter_map(|(name, part)| Some((name, part.error.as_ref()?))) {
            warn(&format!("the {name} at {} cannot be decoded: {error}", place(record)));
        }
    }

    /// Adds to a record's JSON how its parts were read.
    pub(super) fn describe(&self, record: &mut Value) {
        for (name, part) in self.named() {
            if !part.is_cut {
                record[format!("{name}_format")] = part.format.name().into();
            }
            match part.schema {
                Some(SchemaKey::Id(id)) => record[format!("{name}_schema_id")] = id.into(),
                Some(guid) => record[format!("{name}_schema_guid")] = guid.to_string().into(),
                None => {}
            }
            if let Some(error) = &part.error {
                record[format!("{name}_error")] = error.as_str().into();
            }
        }
    }
}
