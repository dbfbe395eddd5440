//! Reads an Avro schema into its types, and rewrites its JSON into the normal form on the way.

use std::collections::{BTreeMap, BTreeSet};

use super::identity::Definitions;
use super::{Body, Field, Model, Named, PRIMITIVES, RESERVED, Type, TypeId, defaults, layout, split};
use crate::schemas::flaws::Flaws;
use crate::schemas::json::Json;
use crate::schemas::limits::{Elements, MAX_NAME_BYTES, check_chains};
use crate::schemas::{self, Budget, Checks, Error, Format, Referenced, Schema, identity, is_identifier};

pub(in crate::schemas) fn parse(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Schema, Error> {
    let (mut parser, mut elements) = (Parser::default(), Elements::default());
    let (mut definitions, mut layout) = (Definitions::default(), layout::Builder::default());
    for reference in references {
        let (_, normal) = Json::parse(reference.text, &mut elements)
            .and_then(|(json, _)| parser.schema(json, ""))
            .map_err(|error| error.within("reference", reference.name))?;
        definitions.add(&normal);
        layout.add(&normal, "");
    }
    parser.flaws.checks = checks;
    let (json, text) = Json::parse(text, &mut elements)?;
    let (root, normal) = parser.schema(json, "")?;
    if let Some(name) = parser.names.keys().find(|name| !parser.is_defined(name)) {
        return Err(Error::invalid(format!("the type {name:?} is not defined in the schema or its references")));
    }
    for (record, name, id, value) in std::mem::take(&mut parser.defaults) {
        parser.check_default(record, &name, id, &value).map_err(|error| error.within("field", &name))?;
    }
    let layout = layout.finish(&normal);
    let (types, outline, normal) = (parser.types, definitions.add(&normal), normal.to_string());
    check_chains(types.len(), &|id| types[id].parts())?;
    Ok(Schema {
        identities: [definitions.identity(outline, &types, root); 2],
        spellings: [identity(Format::Avro, &normal); 2],
        flaws: parser.flaws.listed,
        model_bytes: 80 * elements.count() + parser.budget.spent() + layout.weight(),
        model: schemas::Model::Avro(Model { types, root, layout }),
        text,
        normal,
    })
}

/// The attributes of a type or a field. Those that Avro does not define stay as they are.
type Attributes = BTreeMap<String, Json>;

#[derive(Default)]
struct Parser {
    flaws: Flaws,
    types: Vec<Type>,
    names: BTreeMap<String, TypeId>,
    /// The types whose definitions have begun and not ended.
    open: Vec<TypeId>,
    /// Equal types without a name share an id, so that two definitions of a name can be compared.
    unnamed: BTreeMap<Type, TypeId>,
    /// The defaults to check again when all types are defined, each with its field's record, name and type.
    defaults: Vec<(TypeId, String, TypeId, Json)>,
    /// Each byte of a name that is kept costs a step.
    budget: Budget,
}

impl Parser {
    /// Returns a schema's type and normal form.
    fn schema(&mut self, json: Json, namespace: &str) -> Result<(TypeId, Json), Error> {
        match json {
            Json::String(name) => {
                let id = self.by_name(&name, namespace)?;
                Ok((id, Json::String(self.types[id].name().into())))
            }
            Json::Array(branches) => self.union(branches, namespace),
            Json::Object(members) => self.object(attributes(members), namespace),
            _ => Err(Error::invalid(format!("a type must be a name, an object or an array, not {json}"))),
        }
    }

    fn intern(&mut self, new: Type) -> TypeId {
        *self.unnamed.entry(new).or_insert_with_key(|new| {
            self.types.push(new.clone());
            self.types.len() - 1
        })
    }

    fn declare(&mut self, full_name: &str) -> TypeId {
        *self.names.entry(full_name.into()).or_insert_with(|| {
            let named = Named { full_name: full_name.into(), aliases: BTreeSet::new(), body: Body::Undefined };
            self.types.push(Type::Named(named.into()));
            self.types.len() - 1
        })
    }

    fn is_defined(&self, full_name: &str) -> bool {
        let found = self.names.get(full_name).map(|id| &self.types[*id]);
        matches!(found, Some(Type::Named(named)) if named.body != Body::Undefined)
    }

    fn full_name(&mut self, name: &str, namespace: &str) -> Result<String, Error> {
        let full_name = match split(name, namespace) {
            ("", name) => name.to_owned(),
            (namespace, name) => format!("{namespace}.{name}"),
        };
        if full_name.len() > MAX_NAME_BYTES {
            return Err(Error::invalid(format!("the name {full_name:?} has more than {MAX_NAME_BYTES} bytes")));
        }
        self.budget.spend(full_name.len())?;
        Ok(full_name)
    }

    fn by_name(&mut self, name: &str, namespace: &str) -> Result<TypeId, Error> {
        if let Some(primitive) = PRIMITIVES.into_iter().find(|primitive| *primitive == name) {
            return Ok(self.intern(Type::Primitive(primitive)));
        }
        if name.starts_with('.') {
            return Err(Error::invalid(format!("the name {name:?} begins with a dot")));
        }
        let full_name = self.full_name(name, namespace)?;
        Ok(self.declare(if !self.is_defined(&full_name) && self.is_defined(name) { name } else { &full_name }))
    }

    fn check_name(&mut self, name: &str) -> Result<(), Error> {
        if self.flaws.are_sought() && !is_identifier(name) {
            self.flaws.add(format!("the name {name:?} does not match [A-Za-z_][A-Za-z0-9_]*"))?;
        }
        self.budget.spend(name.len())
    }

    /// Java cannot parse a record, array or map with a custom property that is an integer beyond 64 bits.
    fn check_properties(&mut self, object: &Attributes) -> Result<(), Error> {
        let is_huge = |text: &str| !text.contains(['.', 'e', 'E']) && text.parse::<i64>().is_err();
        object.iter().try_for_each(|(key, value)| {
            let fits = !value.number().is_some_and(is_huge) || RESERVED.contains(&key.as_str());
            self.flaws.ensure(fits, key, "must be within 64 bits")
        })
    }

    fn check_default(&mut self, record: TypeId, field: &str, id: TypeId, value: &Json) -> Result<(), Error> {
        match defaults::fits(&self.types, &self.open, id, value, &mut self.budget) {
            Ok(true) => Ok(()),
            // The next version may promote the type, or move the record to another namespace.
            _ if self.flaws.checks == Checks::Listing => {
                self.budget.spend(1)?;
                let (_, record) = split(self.types[record].name(), "");
                self.flaws.add(format!("record {record:?}: field {field:?}: the default {value} does not fit its type"))
            }
            Ok(false) => self.flaws.add(format!("the default {value} does not fit the type {}", self.types[id].name())),
            Err(error) => Err(error),
        }
    }

    fn union(&mut self, branches: Vec<Json>, namespace: &str) -> Result<(TypeId, Json), Error> {
        let branches = branches.into_iter().map(|branch| self.schema(branch, namespace));
        let (ids, normal): (Vec<_>, Vec<_>) = branches.collect::<Result<_, _>>()?;
        let mut seen = BTreeSet::new();
        for branch in ids.iter().map(|id| &self.types[*id]) {
            if matches!(branch, Type::Union(_)) {
                return Err(Error::invalid("a union contains a union"));
            }
            if !seen.insert(branch.name()) {
                return Err(Error::invalid(format!("a union contains {} twice", branch.name())));
            }
        }
        Ok((self.intern(Type::Union(ids)), Json::Array(normal)))
    }

    /// Reads the type in an attribute.
    fn part(&mut self, object: &mut Attributes, key: &str, namespace: &str) -> Result<TypeId, Error> {
        let (id, normal) = self.schema(object.remove(key).ok_or_else(|| expected(key, "a type"))?, namespace)?;
        object.insert(key.into(), normal);
        Ok(id)
    }

    fn object(&mut self, mut object: Attributes, namespace: &str) -> Result<(TypeId, Json), Error> {
        let kind = required_text(&object, "type")?;
        if ["record", "error", "array", "map"].contains(&kind.as_str()) {
            self.check_properties(&object)?;
        }
        let id = match kind.as_str() {
            "array" => self.part(&mut object, "items", namespace).map(|id| self.intern(Type::Array(id)))?,
            "map" => self.part(&mut object, "values", namespace).map(|id| self.intern(Type::Map(id)))?,
            "record" | "error" | "enum" | "fixed" => self.named(&kind, &mut object, namespace)?,
            name => {
                if !PRIMITIVES.contains(&name) {
                    let kinds = "a primitive, record, error, enum, fixed, array or map";
                    self.flaws.add(format!("\"type\" must be {kinds}, not {name:?}"))?;
                }
                if object.len() == 1 {
                    return self.schema(Json::String(kind), namespace);
                }
                self.part(&mut object, "type", namespace)?
            }
        };
        Ok((id, Json::Object(object.into_iter().collect())))
    }

    fn named(&mut self, kind: &str, object: &mut Attributes, outer: &str) -> Result<TypeId, Error> {
        let given = object.remove("namespace");
        let full_name =
            self.full_name(&required_text(object, "name")?, given.as_ref().and_then(Json::text).unwrap_or(outer))?;
        full_name.split('.').try_for_each(|part| self.check_name(part))?;
        if PRIMITIVES.contains(&full_name.as_str()) {
            return Err(Error::invalid(format!("the name {full_name:?} belongs to a primitive")));
        }
        let (namespace, name) = split(&full_name, "");
        object.insert("name".into(), Json::String(name.into()));
        if namespace != outer {
            object.insert("namespace".into(), Json::String(namespace.into()));
        }
        let aliases = take_aliases(object)?
            .iter()
            .map(|alias| self.full_name(alias, namespace))
            .collect::<Result<BTreeSet<_>, _>>()?;
        let spell = |alias: &String| {
            if alias.contains('.') || namespace.is_empty() { alias.clone() } else { format!(".{alias}") }
        };
        put_aliases(object, aliases.iter().map(spell));
        let id = self.declare(&full_name);
        self.open.push(id);
        let body = match kind {
            "enum" => self.symbols(object),
            "fixed" => size(object),
            _ => self.fields(object, namespace),
        };
        let body = body.map_err(|error| error.within(kind, &full_name))?;
        self.open.pop();
        match &mut self.types[id] {
            Type::Named(known) if known.body == Body::Undefined => (known.aliases, known.body) = (aliases, body),
            Type::Named(known) if known.body == body => {}
            _ => return Err(Error::invalid(format!("the type {full_name:?} has two different definitions"))),
        }
        Ok(id)
    }

    fn symbols(&mut self, object: &Attributes) -> Result<Body, Error> {
        let mut symbols = BTreeSet::new();
        for symbol in
            object.get("symbols").and_then(Json::texts).ok_or_else(|| expected("symbols", "an array of strings"))?
        {
            self.check_name(symbol)?;
            if !symbols.insert(symbol.to_owned()) {
                return Err(Error::invalid(format!("the symbol {symbol:?} occurs twice")));
            }
        }
        let default = object.get("default").and_then(Json::text);
        let has_default = default.is_some_and(|symbol| symbols.contains(symbol));
        if let Some(default) = default.filter(|_| !has_default) {
            self.flaws.add(format!("\"default\" must be one of the symbols, not {default:?}"))?;
        }
        Ok(Body::Enum { symbols, has_default })
    }

    fn fields(&mut self, object: &mut Attributes, namespace: &str) -> Result<Body, Error> {
        let malformed = || expected("fields", "an array of objects");
        let Some(Json::Array(items)) = object.get_mut("fields") else { return Err(malformed()) };
        let mut fields = Vec::with_capacity(items.len());
        for (position, item) in items.iter_mut().enumerate() {
            let Json::Object(members) = item else { return Err(malformed()) };
            let mut field = attributes(std::mem::take(members));
            let name = required_text(&field, "name")?;
            fields.push(
                self.field(&name, position, &mut field, namespace).map_err(|error| error.within("field", &name))?,
            );
            members.extend(field);
        }
        fields.sort();
        match fields.windows(2).find(|pair| pair[0].name == pair[1].name) {
            Some(pair) => Err(Error::invalid(format!("the field {:?} occurs twice", pair[0].name))),
            None => Ok(Body::Record(fields)),
        }
    }

    fn field(&mut self, name: &str, position: usize, field: &mut Attributes, namespace: &str) -> Result<Field, Error> {
        self.check_name(name)?;
        let type_id = self.part(field, "type", namespace)?;
        match field.remove("order").map(|order| order.text().unwrap_or("").to_lowercase()).as_deref() {
            None | Some("ascending") => {}
            Some(order @ ("descending" | "ignore")) => drop(field.insert("order".into(), Json::String(order.into()))),
            Some(_) => return Err(expected("order", "ascending, descending or ignore")),
        }
        if let Some(default) = field.get_mut("default") {
            let is_float = matches!(self.types[type_id], Type::Primitive("float" | "double"));
            if !(is_float && normalize_float(default))
                && self.flaws.are_sought()
                && let Some(&record) = self.open.last()
            {
                self.check_default(record, name, type_id, default)?;
                self.defaults.push((record, name.into(), type_id, default.clone()));
            }
        }
        let aliases: Vec<String> = take_aliases(field)?.into_iter().collect();
        self.budget.spend(aliases.iter().map(String::len).sum())?;
        put_aliases(field, aliases.iter().cloned());
        Ok(Field { name: name.into(), position, aliases, type_id, has_default: field.contains_key("default") })
    }
}

fn attributes(members: Vec<(String, Json)>) -> Attributes {
    members.into_iter().filter(|(key, value)| key != "doc" || *value != Json::Null).collect()
}

fn expected(key: &str, what: &str) -> Error {
    Error::invalid(format!("{key:?} must be {what}"))
}

fn required_text(object: &Attributes, key: &str) -> Result<String, Error> {
    object.get(key).and_then(Json::text).map(str::to_owned).ok_or_else(|| expected(key, "a string"))
}

fn size(object: &Attributes) -> Result<Body, Error> {
    // The longest array in Java.
    const MAX: i32 = i32::MAX - 8;
    let size = object.get("size").and_then(|size| size.number()?.parse().ok()).filter(|size| (0..=MAX).contains(size));
    size.map(Body::Fixed).ok_or_else(|| expected("size", &format!("an integer from 0 to {MAX}")))
}

fn take_aliases(object: &mut Attributes) -> Result<BTreeSet<String>, Error> {
    let Some(aliases) = object.remove("aliases") else { return Ok(BTreeSet::new()) };
    Ok(aliases
        .texts()
        .ok_or_else(|| expected("aliases", "an array of strings"))?
        .into_iter()
        .map(str::to_owned)
        .collect())
}

fn put_aliases(object: &mut Attributes, aliases: impl ExactSizeIterator<Item = String>) {
    if aliases.len() > 0 {
        object.insert("aliases".into(), Json::Array(aliases.map(Json::String).collect()));
    }
}

/// Gives the default of a float one spelling, and returns whether it is a float. Java also reads it from a string.
fn normalize_float(default: &mut Json) -> bool {
    let (Json::Number(text) | Json::String(text)) = &*default else { return false };
    match text.trim().parse::<f64>() {
        Ok(value) if value.is_finite() => {
            *default = Json::Number(format!("{value:?}"));
            true
        }
        _ => ["NaN", "Infinity", "+Infinity", "-Infinity"].contains(&text.as_str()),
    }
}
