//! Walks the documents of a JSON Schema, checks their keywords, and resolves each `$ref` among them.

use std::collections::BTreeMap;
use std::rc::Rc;

use url::Url;

use super::drafts::{Draft, Shape};
use super::rules::Keywords;
use super::{Decimal, EVERY_TYPE, Model, NodeId, Rule, Test};
use crate::schemas::comparison::Segment::{self, Index, Name};
use crate::schemas::comparison::pointer;
use crate::schemas::flaws::Flaws;
use crate::schemas::json::{Json, with_doubles};
use crate::schemas::limits::{Elements, check_chains};
use crate::schemas::{self, Budget, Checks, Error, Format, Referenced, Schema, identity};

const MAX_URL_BYTES: usize = 2048;

pub(in crate::schemas) fn parse(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    let mut elements = Elements::default();
    let (json, text) = Json::parse(text, &mut elements)?;
    let mut documents = Vec::new();
    for Referenced { name, text } in references {
        documents.push((*name, Json::parse(text, &mut elements).map_err(|error| error.within("reference", name))?.0));
    }
    let read_as = |draft, checks| read(&json, &documents, draft, checks);
    let (model, flaws) = read_as(Draft::Unstated, checks).or_else(|error| {
        // Confluent takes draft 7, and Redpanda any draft that fits. The meaning must not depend on the checks.
        let is_stated = json.get("$schema").and_then(Json::text).and_then(Draft::from_url).is_some();
        let fits = |checks, drafts: &[Draft]| drafts.iter().find_map(|draft| read_as(*draft, checks).ok());
        if is_stated {
            return Err(error);
        }
        let (model, flaws) = fits(checks, &[Draft::V7, Draft::V4]).ok_or(error)?;
        let lenient = flaws.are_sought().then(|| fits(Checks::Lenient, &[Draft::Unstated, Draft::V7]));
        Ok((lenient.flatten().map_or(model, |(model, _)| model), flaws))
    })?;
    let rules: usize = model.nodes.iter().flatten().map(|rule| size_of::<Rule>() + 96 * rule.steps).sum();
    let normal = json.to_string();
    let is_same = |one: &str, other: &str| Decimal::parse(one) == Decimal::parse(other);
    Ok(Schema {
        identities: [&text, &normal].map(|text| identity(Format::Json, &with_doubles(text, is_same))),
        spellings: [&text, &normal].map(|text| identity(Format::Json, text)),
        flaws: flaws.listed,
        model_bytes: rules + 64 * model.nodes.len(),
        model: schemas::Model::Json(model),
        text,
        normal,
    })
}

/// Reads a schema and its references. `draft` holds unless the schema states one.
fn read(json: &Json, documents: &[(&str, Json)], draft: Draft, checks: Checks) -> Result<(Model, Flaws), Error> {
    let mut parser = Parser { nodes: vec![Vec::new()], flaws: Flaws::new(checks), ..Parser::default() };
    let (root, scope) = parser.document(json, nowhere(), draft, checks)?;
    for (name, document) in documents {
        let base = parser.join(&scope.base, name)?;
        let read = parser.document(document, base, scope.draft, Checks::Lenient);
        parser.by_name.insert(name, read.map_err(|error| error.within("reference", name))?.1);
    }
    while let Some((id, target, scope)) = parser.unresolved.pop() {
        let rule = parser.resolve(target, &scope).map_err(|error| error.within("$ref", target))?;
        parser.nodes[id].reserve_exact(1);
        parser.nodes[id].push(rule);
    }
    let nodes = parser.nodes;
    check_chains(nodes.len(), &|id| nodes[id].iter().flat_map(|rule| rule.parts.iter().copied()).collect())?;
    Ok((Model { nodes, root }, parser.flaws))
}

/// Returns the base of a document without `$id`. URLs here are only ever keys.
fn nowhere() -> Url {
    Url::parse("schema:///").expect("a valid URL")
}

/// A document, or a subschema with an `$id`.
struct Resource<'a> {
    json: &'a Json,
    base: Url,
    draft: Draft,
    checks: Checks,
}

type Scope<'a> = Rc<Resource<'a>>;

#[derive(Default)]
struct Parser<'a> {
    nodes: Vec<Vec<Rule>>,
    /// The subschemas that were read, by their address in the tree.
    known: BTreeMap<*const Json, NodeId>,
    by_url: BTreeMap<Url, Scope<'a>>,
    by_name: BTreeMap<&'a str, Scope<'a>>,
    /// By resource and name.
    anchors: BTreeMap<(*const Json, &'a str), NodeId>,
    unresolved: Vec<(NodeId, &'a str, Scope<'a>)>,
    path: Vec<Segment<'a>>,
    budget: Budget,
    flaws: Flaws,
}

impl<'a> Parser<'a> {
    fn document(
        &mut self,
        json: &'a Json,
        base: Url,
        draft: Draft,
        checks: Checks,
    ) -> Result<(NodeId, Scope<'a>), Error> {
        let outer = Rc::new(Resource { json, base: base.clone(), draft: self.draft_of(json, draft, checks)?, checks });
        let scope = self.enter(json, &outer)?;
        self.by_url.entry(base).or_insert_with(|| scope.clone());
        Ok((self.node(json, &outer)?, scope))
    }

    fn join(&mut self, base: &Url, address: &str) -> Result<Url, Error> {
        if address.len() > MAX_URL_BYTES {
            return Err(Error::invalid(format!("the URL {address:?} has more than {MAX_URL_BYTES} bytes")));
        }
        self.budget.spend(base.as_str().len() + address.len())?;
        // Nothing is relative to a URN, and the name of a reference can be any text.
        let joined = base.join(address).or_else(|_| nowhere().join(&format!("./{address}")));
        joined.map_err(|error| Error::invalid(format!("{address:?} is not a URL: {error}")))
    }

    /// Returns the scope inside a subschema.
    fn enter(&mut self, json: &'a Json, outer: &Scope<'a>) -> Result<Scope<'a>, Error> {
        let (address, _) = id_of(json, outer.draft);
        let beside_ref = outer.draft < Draft::V2019 && json.get("$ref").is_some() && !std::ptr::eq(json, outer.json);
        if address.is_empty() || beside_ref {
            return Ok(outer.clone());
        }
        let (base, draft) = (self.join(&outer.base, address)?, self.draft_of(json, outer.draft, outer.checks)?);
        let scope = Rc::new(Resource { json, base: base.clone(), draft, checks: outer.checks });
        self.by_url.entry(base).or_insert_with(|| scope.clone());
        Ok(scope)
    }

    fn node(&mut self, json: &'a Json, outer: &Scope<'a>) -> Result<NodeId, Error> {
        let id = *self.known.entry(json).or_insert(self.nodes.len());
        if id < self.nodes.len() {
            return Ok(id);
        }
        self.nodes.push(Vec::new());
        match json {
            Json::Bool(true) => {}
            Json::Bool(false) => self.nodes[id] = vec![Rule::new("type", EVERY_TYPE, Test::Type(0), Vec::new())],
            Json::Object(_) => {
                let scope = self.enter(json, outer)?;
                self.nodes[id] = self.object(id, json, &scope)?;
                // A `$ref` can lead into a constant, so a value may be kept more than once.
                self.budget.spend(self.nodes[id].iter().map(|rule| 16 * rule.steps).sum())?;
            }
            _ => return Err(Error::invalid("a schema must be an object, true or false")),
        }
        Ok(id)
    }

    fn object(&mut self, id: NodeId, json: &'a Json, scope: &Scope<'a>) -> Result<Vec<Rule>, Error> {
        let mut keywords = Keywords::default();
        for (keyword, value) in json.members().into_iter().flatten() {
            let Some(shape) = scope.draft.shape(keyword) else { continue };
            self.path.push(Name(keyword));
            match scope.draft.check(shape, value) {
                Ok(()) => keywords.insert(keyword, value, self.subschemas(shape, value, scope)?),
                Err(_) if scope.checks == Checks::Lenient => {}
                Err(wanted) => {
                    self.budget.spend(16 * self.path.len())?;
                    self.flaws.add(format!("{} must be {wanted}", pointer(&self.path)))?;
                }
            }
            self.path.pop();
        }
        let text = |keyword| keywords.value(keyword).and_then(Json::text);
        let anchors = ["$anchor", "$dynamicAnchor"].into_iter().filter_map(text).chain([id_of(json, scope.draft).1]);
        for anchor in anchors.filter(|anchor| !anchor.is_empty()) {
            self.anchors.entry((scope.json, anchor)).or_insert(id);
        }
        for target in ["$ref", "$recursiveRef", "$dynamicRef"].into_iter().filter_map(text) {
            self.unresolved.push((id, target, scope.clone()));
        }
        Ok(if scope.draft.has_only_ref(json) { Vec::new() } else { keywords.rules(id, scope.draft) })
    }

    fn draft_of(&mut self, json: &Json, outer: Draft, checks: Checks) -> Result<Draft, Error> {
        let Some(url) = json.get("$schema").and_then(Json::text) else { return Ok(outer) };
        let draft = Draft::from_url(url);
        if draft.is_none() && checks != Checks::Lenient {
            self.flaws.add(format!("$schema {url:?} is none of the drafts 4, 6, 7, 2019-09 and 2020-12"))?;
        }
        Ok(draft.unwrap_or(outer))
    }

    /// Reads the subschemas in the value of a keyword.
    fn subschemas(&mut self, shape: Shape, value: &'a Json, scope: &Scope<'a>) -> Result<Vec<NodeId>, Error> {
        let parts: Vec<_> = match (shape, value) {
            (Shape::SchemaList | Shape::SchemaOrList, Json::Array(items)) => (0..).map(Index).zip(items).collect(),
            (Shape::SchemaMap | Shape::PatternMap | Shape::SchemaOrNamesMap, Json::Object(members)) => {
                members.iter().filter(|(_, part)| part.items().is_none()).map(|(key, part)| (Name(key), part)).collect()
            }
            (Shape::Schema | Shape::SchemaOrFlag | Shape::SchemaOrList, _) => {
                return Ok(vec![self.node(value, scope)?]);
            }
            _ => Vec::new(),
        };
        let mut ids = Vec::with_capacity(parts.len());
        for (segment, part) in parts {
            self.path.push(segment);
            ids.push(self.node(part, scope)?);
            self.path.pop();
        }
        Ok(ids)
    }

    fn resolve(&mut self, target: &str, from: &Scope<'a>) -> Result<Rule, Error> {
        let missing = || Error::invalid("not found in the schema or its references");
        let (address, fragment) = target.split_once('#').unwrap_or((target, ""));
        let mut scope = from.clone();
        if !address.is_empty() {
            let url = self.join(&from.base, address)?;
            let named = [address, target].into_iter().find_map(|name| self.by_name.get(name));
            scope = match self.by_url.get(&url).or(named) {
                Some(found) => found.clone(),
                None if Draft::from_url(address).is_some() => {
                    return Ok(Rule::new(
                        "$ref",
                        EVERY_TYPE,
                        Test::Unchanged(format!("{address}#{fragment}")),
                        Vec::new(),
                    ));
                }
                None => return Err(missing()),
            };
        }
        let fragment = percent_encoding::percent_decode_str(fragment).decode_utf8_lossy();
        let id = if fragment.is_empty() || fragment.starts_with('/') {
            let mut json = scope.json;
            for token in fragment.split('/').skip(1) {
                let item = || json.items()?.get(token.parse::<usize>().ok()?);
                json = json.get(&token.replace("~1", "/").replace("~0", "~")).or_else(item).ok_or_else(missing)?;
            }
            self.node(json, &scope)?
        } else {
            *self.anchors.get(&(scope.json, &fragment)).ok_or_else(missing)?
        };
        Ok(Rule::new("$ref", EVERY_TYPE, Test::All, vec![id]))
    }
}

/// Returns the address and the fragment of a subschema's id. Either may be empty.
fn id_of(json: &Json, draft: Draft) -> (&str, &str) {
    let id = json.get(if draft == Draft::V4 { "id" } else { "$id" }).and_then(Json::text).unwrap_or("");
    id.split_once('#').unwrap_or((id, ""))
}
