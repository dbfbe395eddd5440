//! Turns the method, the path and the query of a request into one of the registry's requests.
//!
//! Every route is also below `/contexts/NAME`, where a subject without a qualifier is one of that context.

use std::borrow::Cow;

use hyper::header::ALLOW;
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use uuid::Uuid;

use super::render::Refusal;
use crate::config::boolean;
use crate::http::reply::Failure;
use crate::registry::{
    Code, Error, Name, Options, Pattern, Read, Request, Scope, Selector, Shape, Submitted, parse_context, parse_scope,
    parse_subject,
};

type Parse = Box<dyn FnOnce(&[u8]) -> Result<Request, Error> + Send + Sync>;

pub(in crate::http) enum Route {
    Root,
    Ready,
    Plain(Box<Request>),
    /// With its name in metrics.
    WithBody(&'static str, Parse),
}

fn decoded(name: &str) -> Result<Cow<'_, str>, Error> {
    percent_decode_str(name).decode_utf8().map_err(|_| Code::InvalidSubject.with("Invalid subject: it is not UTF-8."))
}

/// Returns the context of the base URL, if it has one, and the rest of a path.
fn split_base(path: &str) -> Result<(Option<Scope>, &str), Error> {
    // A base URL that ends in a slash leads to two.
    let path = path.trim_matches('/');
    Ok(match path.strip_prefix("contexts/").and_then(|rest| rest.split_once('/')).filter(|it| !it.0.is_empty()) {
        Some((name, rest)) => (Some(parse_context(&decoded(name)?)?), rest.trim_start_matches('/')),
        None => (None, path),
    })
}

fn id(text: &str) -> Result<i32, Error> {
    text.parse().map_err(|_| Code::SchemaNotFound.with("Schema not found: an id is a number."))
}

fn guid(text: &str) -> Result<Uuid, Error> {
    text.parse().map_err(|_| Code::SchemaNotFound.with("Schema not found: a GUID has 32 hexadecimal digits."))
}

/// Returns the methods that a path takes, if it exists.
fn methods(path: &[&str]) -> Option<&'static str> {
    Some(match path {
        [] | ["status", "ready"] | ["subjects" | "schemas"] | ["schemas", "types"] => "GET, HEAD",
        ["schemas", "ids", _] | ["schemas", "ids", _, "schema" | "subjects" | "versions"] => "GET, HEAD",
        ["contexts"] | ["schemas", "guids", _] | ["schemas", "guids", _, "ids"] => "GET, HEAD",
        ["contexts", _] => "GET, HEAD, DELETE",
        ["security", "acls"] => "GET, HEAD, POST, DELETE",
        ["subjects", _] => "POST, DELETE",
        ["subjects", _, "versions"] => "GET, HEAD, POST",
        ["subjects", _, "versions", _] => "GET, HEAD, DELETE",
        ["subjects", _, "versions", _, "schema" | "referencedby" | "referencedBy"] => "GET, HEAD",
        ["compatibility", "subjects", _, "versions"] | ["compatibility", "subjects", _, "versions", _] => "POST",
        ["config" | "mode"] | ["config" | "mode", _] => "GET, HEAD, PUT, DELETE",
        _ => return None,
    })
}

impl Route {
    pub fn of(method: &Method, path: &str) -> Result<Self, Refusal> {
        let (base, path) = split_base(path)?;
        let path: Vec<&str> = path.split_terminator('/').take(6).collect();
        let unknown = || Failure::new(StatusCode::NOT_FOUND, "NOT_FOUND", "The schema registry has no such route.");
        let allowed = methods(&path).ok_or_else(unknown)?;
        if !allowed.split(", ").any(|name| name == method) {
            let failure = Failure::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", format!("Use {allowed}."));
            return Err(failure.with_header(ALLOW, allowed).into());
        }
        Ok(Self::known(method.as_str(), &base.flatten(), &path)?)
    }

    /// Returns the route for a method that [`methods`] allows.
    fn known(method: &str, base: &Scope, path: &[&str]) -> Result<Self, Error> {
        let subject = |name: &str| parse_subject(base, &decoded(name)?);
        let scope = |rest: &[&str]| rest.first().map_or(Ok(base.clone()), |name| parse_scope(base, &decoded(name)?));
        let plain = |request| Self::Plain(Box::new(request));
        let (read, version) = (|read| plain(Request::Read(read)), Selector::parse);
        Ok(match (method, path) {
            ("POST", ["subjects", name]) => Self::with_schema("registry_look_up", subject(name)?, Request::LookUp),
            ("POST", ["subjects", name, _]) => {
                Self::with_schema("registry_register", subject(name)?, Request::Register)
            }
            ("POST", ["compatibility", _, name, _, rest @ ..]) => {
                let with = rest.first().map(|text| version(text)).transpose()?;
                Self::with_schema("registry_compare", subject(name)?, move |name, it| Request::Compare(name, with, it))
            }
            ("PUT", [kind, rest @ ..]) => {
                let (scope, parse) =
                    (scope(rest)?, if *kind == "mode" { Request::set_mode } else { Request::set_config });
                Self::WithBody("registry_configure", Box::new(move |body| parse(scope, body)))
            }
            ("DELETE", ["subjects", name]) => plain(Request::DeleteSubject(subject(name)?)),
            ("DELETE", ["subjects", name, _, at]) => plain(Request::DeleteVersion(subject(name)?, version(at)?)),
            ("DELETE", ["config", rest @ ..]) => plain(Request::SetConfig(scope(rest)?, None)),
            ("DELETE", ["mode", rest @ ..]) => plain(Request::SetMode(scope(rest)?, None)),
            ("DELETE", ["contexts", name]) => plain(Request::DeleteContext(parse_context(&decoded(name)?)?)),
            ("POST" | "DELETE", ["security", _]) => {
                return Err(
                    Code::NotPermitted.with("Subjects have no ACLs of their own; those of their topics decide.")
                );
            }
            (_, ["security", _]) => read(Read::Acls),
            (_, ["contexts"]) => read(Read::Contexts),
            (_, ["config", rest @ ..]) => read(Read::Config(scope(rest)?)),
            (_, ["mode", rest @ ..]) => read(Read::Mode(scope(rest)?)),
            (_, ["schemas"]) => read(Read::Schemas),
            (_, ["schemas", "types"]) => read(Read::Formats),
            (_, ["schemas", "guids", text]) => read(Read::Guid(guid(text)?)),
            (_, ["schemas", "guids", text, _]) => read(Read::IdsOfGuid(guid(text)?)),
            (_, ["schemas", _, number]) => read(Read::Id(id(number)?, Shape::Schema)),
            (_, ["schemas", _, number, "schema"]) => read(Read::Id(id(number)?, Shape::Text)),
            (_, ["schemas", _, number, "subjects"]) => read(Read::SubjectsOfId(id(number)?)),
            (_, ["schemas", _, number, "versions"]) => read(Read::VersionsOfId(id(number)?)),
            (_, ["subjects"]) => read(Read::Subjects),
            (_, ["subjects", name, _]) => read(Read::Versions(subject(name)?)),
            (_, ["subjects", name, _, at]) => read(Read::Version(subject(name)?, version(at)?, Shape::Version)),
            (_, ["subjects", name, _, at, "schema"]) => read(Read::Version(subject(name)?, version(at)?, Shape::Text)),
            (_, ["subjects", name, _, at, _]) => read(Read::ReferencedBy(subject(name)?, version(at)?)),
            (_, ["status", "ready"]) => Self::Ready,
            _ => Self::Root,
        })
    }

    fn with_schema(
        label: &'static str,
        subject: Name,
        request: impl FnOnce(Name, Submitted) -> Request + Send + Sync + 'static,
    ) -> Self {
        Self::WithBody(label, Box::new(|body| Ok(request(subject, Submitted::parse(body)?))))
    }

    pub fn label(&self) -> &'static str {
        match self {
            Self::Root | Self::Ready => "registry_ready",
            Self::WithBody(label, _) => label,
            Self::Plain(request) => match **request {
                Request::Read(Read::Id(..) | Read::Guid(_)) => "registry_id",
                Request::Read(_) => "registry_read",
                Request::SetConfig(..) | Request::SetMode(..) => "registry_configure",
                _ => "registry_delete",
            },
        }
    }
}

/// Parses a query. Unknown parameters and empty values are ignored, because clients send both.
pub(super) fn options(path: &str, query: &str) -> Result<Options, Error> {
    let (base, path) = split_base(path)?;
    let base_or_default = Some(base.clone().flatten());
    let mut options = Options::default();
    options.subject.context = base.clone();
    // As in Confluent's registry, only the list of subjects spans all contexts without being asked to.
    options.subject_prefix.context = if path == "subjects" { base.clone() } else { base_or_default.clone() };
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')).filter(|it| !it.1.is_empty()) {
        let value = value.replace('+', " ");
        let value = &*percent_decode_str(&value).decode_utf8_lossy();
        let bad = |expected| Code::BadRequest.with(format!("The parameter {name} must be {expected}."));
        // That is how JavaScript and Python print a value that was left out.
        let unset = ["undefined", "null", "None"].contains(&value).then_some(false);
        let flag = || boolean::parse(value).or(unset).ok_or_else(|| bad("true or false"));
        let count = || value.parse::<i64>().map(|it| usize::try_from(it).ok()).map_err(|_| bad("a whole number"));
        match name {
            "deleted" => options.deleted = flag()?,
            "deletedOnly" => options.deleted_only = flag()?,
            "latestOnly" => options.latest_only = flag()?,
            "normalize" => options.normalize = flag()?,
            "permanent" => options.permanent = flag()?,
            "verbose" => options.verbose = flag()?,
            "force" => options.force = flag()?,
            "defaultToGlobal" => options.default_to_global = flag()?,
            "format" => options.is_serialized = value.eq_ignore_ascii_case("serialized"),
            // Python's client sends the second name.
            "referenceFormat" | "reference_format" => {
                options.qualifies_references = value.eq_ignore_ascii_case("qualified")
            }
            "contextPrefix" => options.context_prefix = value.to_owned(),
            "subjectPrefix" => options.subject_prefix = Pattern::parse(base_or_default.clone(), value)?,
            "subject" => options.subject = Pattern::parse(base.clone(), value)?,
            "offset" => options.offset = count()?.unwrap_or(0),
            "limit" => options.limit = count()?,
            _ => {}
        }
    }
    // A client takes its base URL for a whole registry, which always has a level and a mode.
    options.default_to_global |= matches!(path, "config" | "mode");
    Ok(options)
}
