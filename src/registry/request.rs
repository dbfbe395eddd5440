//! The registry's requests, and the parsers of their bodies. As elsewhere, unknown fields and nulls are ignored.

use serde::Deserialize;
use serde::de::IgnoredAny;
use uuid::Uuid;

use super::error::{Code, Error};
use super::names::{DEFAULT, Pattern, context_of, split};
use super::values::{Config, Content, Mode, Name, Opaque, Reference, Scope, by_name};
use crate::schemas::{Format, MAX_REFERENCES};
use crate::types::atomic::{AtMost, TOO_MANY};

/// The most bytes of a schema's record. It fits the default `max.message.bytes`.
pub(super) const RECORD_BYTES_MAX: usize = 1_000_000;

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Read(Read),
    Register(Name, Submitted),
    LookUp(Name, Submitted),
    /// With one version, or with those that a registration would be compared with.
    Compare(Name, Option<Selector>, Submitted),
    DeleteSubject(Name),
    DeleteVersion(Name, Selector),
    DeleteContext(Scope),
    /// `None` deletes it.
    SetConfig(Scope, Option<Config>),
    SetMode(Scope, Option<Mode>),
}

/// A request that needs neither a parser nor a record.
#[derive(Clone, Debug)]
pub(crate) enum Read {
    Formats,
    /// Redpanda's ACLs of subjects, of which there are none. Its operator lists them for every user.
    Acls,
    Schemas,
    Id(i32, Shape),
    Guid(Uuid),
    IdsOfGuid(Uuid),
    Contexts,
    SubjectsOfId(i32),
    VersionsOfId(i32),
    Subjects,
    Versions(Name),
    Version(Name, Selector, Shape),
    ReferencedBy(Name, Selector),
    Config(Scope),
    Mode(Scope),
}

impl Read {
    /// Returns whether it may pass over all versions.
    pub fn is_list(&self) -> bool {
        !matches!(self, Self::Formats | Self::Id(..) | Self::Version(..) | Self::Config(_) | Self::Mode(_))
    }
}

/// How much of a version a response shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The schema's text, without JSON around it.
    Text,
    Schema,
    /// The schema, with its subject, version and id.
    Version,
    /// Only the subject and the version.
    Place,
}

/// A version as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

impl Selector {
    pub fn parse(text: &str) -> Result<Self, Error> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(Code::InvalidVersion.with(format!("A version is `latest`, or a number from 1 to {}.", i32::MAX))),
        }
    }
}

/// The query parameters, and the context of the base URL.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub deleted: bool,
    pub deleted_only: bool,
    pub latest_only: bool,
    pub normalize: bool,
    pub permanent: bool,
    pub verbose: bool,
    pub force: bool,
    pub default_to_global: bool,
    /// `format=serialized`.
    pub is_serialized: bool,
    /// `referenceFormat=qualified`.
    pub qualifies_references: bool,
    pub context_prefix: String,
    pub subject_prefix: Pattern,
    /// Where an id is searched.
    pub subject: Pattern,
    pub offset: usize,
    pub limit: Option<usize>,
}

/// Parses a body. `code` is for JSON with the wrong fields.
fn fields<'a, T: Deserialize<'a>>(body: &'a [u8], code: Code) -> Result<T, Error> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(Code::BadRequest.with("The body must be a JSON object."));
    }
    let malformed = |error: serde_json::Error| Code::BadRequest.with(format!("The body is not JSON: {error}"));
    let mut json = serde_json::Deserializer::from_slice(body);
    let fields = serde_path_to_error::deserialize(&mut json).map_err(|error| match error.to_string() {
        _ if !error.inner().is_data() => malformed(error.into_inner()),
        message if message.contains(TOO_MANY) => Code::TooLarge.with(message),
        message => code.with(format!("Invalid body: {message}")),
    })?;
    json.end().map_err(malformed).map(|()| fields)
}

/// A schema as a client sends it.
#[derive(Clone, Debug)]
pub(crate) struct Submitted {
    pub(super) content: Content,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
}

pub(super) fn too_large() -> Error {
    Code::TooLarge.with(format!("The schema is too large: its record may have {RECORD_BYTES_MAX} bytes."))
}

impl Submitted {
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        Some(Self::of_any_size(body)?).filter(|it| it.content.bytes() <= RECORD_BYTES_MAX).ok_or_else(too_large)
    }

    pub(super) fn of_any_size(body: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            schema: Box<str>,
            schema_type: Option<String>,
            references: Option<AtMost<Reference, MAX_REFERENCES>>,
            metadata: Option<Opaque>,
            rule_set: Option<Opaque>,
            id: Option<i32>,
            version: Option<i32>,
        }
        let Body { schema, schema_type, references, metadata, rule_set, id, version } =
            fields(body, Code::InvalidSchema)?;
        let name = schema_type.filter(|name| !name.is_empty()).map(|name| name.to_ascii_uppercase());
        let format = name.map_or(Some(Format::Avro), |name| Format::from_name(&name));
        let format = format.ok_or_else(|| Code::InvalidSchema.with("schemaType must be AVRO, JSON or PROTOBUF."))?;
        let references = references.unwrap_or_default().0;
        let content = Content { format, references, metadata, rule_set, text: schema, ..Content::default() };
        // Clients send −1 and 0 for what they leave to the registry.
        Ok(Self { content, id: id.filter(|id| *id >= 0), version: version.filter(|version| *version > 0) })
    }
}

impl Request {
    /// Returns the context that it may change.
    pub fn changed_context(&self) -> Option<Scope> {
        match self {
            Self::Read(_) | Self::LookUp(..) | Self::Compare(..) => None,
            Self::Register(name, _) | Self::DeleteSubject(name) | Self::DeleteVersion(name, _) => {
                Some(context_of(name))
            }
            Self::DeleteContext(scope) | Self::SetConfig(scope, _) | Self::SetMode(scope, _) => {
                Some(scope.as_deref().and_then(context_of))
            }
        }
    }

    /// Returns whether Katomic 0.2 would skip or misread its records.
    pub fn needs_upgrade(&self) -> bool {
        let has_context = |reference: &Reference| !matches!(split(&reference.subject).0, "" | DEFAULT);
        match self {
            Self::Register(_, schema) if schema.content.references.iter().any(has_context) => true,
            Self::SetConfig(_, Some(Config { validate: Some(_), .. })) => true,
            _ => self.changed_context().flatten().is_some(),
        }
    }

    /// Parses the body of `PUT /config`.
    pub fn set_config(scope: Scope, body: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            compatibility: Option<String>,
            compatibility_level: Option<String>,
            normalize: Option<bool>,
            alias: Option<IgnoredAny>,
            compatibility_group: Option<IgnoredAny>,
            compatibility_policy: Option<IgnoredAny>,
            default_metadata: Option<IgnoredAny>,
            override_metadata: Option<IgnoredAny>,
            default_rule_set: Option<IgnoredAny>,
            override_rule_set: Option<IgnoredAny>,
            validate_new_schemas: Option<bool>,
            validate_fields: Option<bool>,
            validate_rules: Option<bool>,
        }
        let body: Body = fields(body, Code::InvalidLevel)?;
        let others = [body.alias, body.compatibility_group, body.compatibility_policy];
        let inherited = [body.default_metadata, body.override_metadata, body.default_rule_set, body.override_rule_set];
        if others.iter().chain(&inherited).any(Option::is_some)
            || [body.validate_fields, body.validate_rules].contains(&Some(true))
        {
            return Err(
                Code::NotPermitted.with("Only `compatibility`, `normalize` and `validateNewSchemas` can be set.")
            );
        }
        let level = body.compatibility.or(body.compatibility_level).as_deref().map(by_name).transpose();
        let level = level.map_err(|error| Code::InvalidLevel.with(format!("Invalid compatibility level: {error}")))?;
        let config = Config { level, normalize: body.normalize, validate: body.validate_new_schemas };
        if config == Config::default() {
            return Err(Code::InvalidLevel.with("The body needs `compatibility`, `normalize` or `validateNewSchemas`."));
        }
        Ok(Self::SetConfig(scope, Some(config)))
    }

    /// Parses the body of `PUT /mode`.
    pub fn set_mode(scope: Scope, body: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Body {
            mode: String,
        }
        let mode = by_name(&fields::<Body>(body, Code::InvalidMode)?.mode);
        Ok(Self::SetMode(scope, Some(mode.map_err(|error| Code::InvalidMode.with(format!("Invalid mode: {error}")))?)))
    }
}
