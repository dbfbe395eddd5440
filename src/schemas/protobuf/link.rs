//! Parses a file and its imports, and links them. An import is a reference or a built-in file, and never a path.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{DecodeContext, decode_key, skip_field};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor, Kind, ReflectMessage};

use super::unresolved::{self, Extensions, Unresolved};
use super::{as_descriptor, builtin, checks, measure, not_a_descriptor};
use crate::schemas::flaws::Flaws;
use crate::schemas::limits::{Elements, MAX_NAME_BYTES};
use crate::schemas::{Checks, Error, Referenced, without_bom};

/// The file name of the schema itself in errors.
const OWN_NAME: &str = "<schema>";
/// The linker's time grows with the square of the source positions, so larger schemas get errors without lines.
const MAX_ELEMENTS_WITH_POSITIONS: usize = 10_000;
/// The options that decide how a file is linked or a record is encoded.
const ESSENTIAL_OPTIONS: [&str; 4] = ["allow_alias", "map_entry", "message_set_wire_format", "packed"];

pub(super) struct Linked {
    pub(super) file: FileDescriptor,
    /// Only the imports, as they were written.
    pub(super) header: FileDescriptorProto,
    /// The full names of the entry messages that a text declares by `map<,>`.
    pub(super) implied: BTreeSet<String>,
    pub(super) unresolved: Unresolved,
    /// The imports that neither a reference nor a client supplies.
    pub(super) absent: BTreeSet<String>,
    pub(super) flaws: Flaws,
}

impl Linked {
    /// Encodes the file with its resolved options, and without the absent imports, on which a client would fail.
    pub(super) fn descriptor(&self) -> Result<Vec<u8>, Error> {
        // Clients replace the name.
        let mut header = FileDescriptorProto { name: Some("default".into()), ..FileDescriptorProto::default() };
        let is_needed =
            |name: &String| !self.absent.contains(name) || name == builtin::VALIDATE && self.uses_types_of(name);
        let needed = self.header.dependency.iter().zip(0..).filter(|(name, _)| is_needed(name));
        for ((name, old), new) in needed.zip(0..) {
            header.dependency.push(name.clone());
            header.public_dependency.extend(self.header.public_dependency.contains(&old).then_some(new));
            header.weak_dependency.extend(self.header.weak_dependency.contains(&old).then_some(new));
        }
        with_header(&self.file.encode_to_vec(), &header)
    }

    fn uses_types_of(&self, import: &str) -> bool {
        let is_there = |kind: Kind| kind.as_message().is_some_and(|message| message.parent_file().name() == import);
        let pool = self.file.parent_pool();
        let mut messages = pool.all_messages().filter(|one| one.parent_file() == self.file);
        let mut extensions = pool.all_extensions().filter(|one| one.parent_file() == self.file);
        messages.any(|message| message.fields().any(|field| is_there(field.kind())))
            || extensions.any(|one| is_there(one.kind()) || is_there(Kind::Message(one.containing_message())))
    }
}

/// Links a schema. The linker does not tell which options it refuses, so after a failure it gets only the essential
/// ones: first of the references, and then of the schema too.
pub(super) fn link(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Linked, Error> {
    let (mut stripped, mut own_failure) = (Stripped::default(), None);
    loop {
        let references = references.iter().map(|reference| (reference.name, reference.text)).collect();
        let mut linker = Linker { references, stripped, flaws: Flaws::new(checks), ..Linker::default() };
        own_failure.iter().try_for_each(|problem| linker.flaws.add(problem))?;
        match (linker.link(text), linker.failure) {
            (Err(_), Some(Failure::Reference)) if !stripped.references => stripped.references = true,
            (Err(_), Some(Failure::Own(problem))) if !stripped.own && checks != Checks::Strict => {
                (stripped.own, own_failure) = (true, Some(problem));
            }
            (result, _) => return result,
        }
    }
}

/// The files that keep only their essential options.
#[derive(Clone, Copy, Default)]
struct Stripped {
    references: bool,
    own: bool,
}

/// The file that the linker has refused.
enum Failure {
    Reference,
    /// With the problem, but not its line.
    Own(String),
}

/// Until a text is linked, the option of an entry that it spells out is uninterpreted.
fn find_implied(scope: &str, messages: &[DescriptorProto], found: &mut BTreeSet<String>) {
    for message in messages {
        let name = if scope.is_empty() { message.name().to_owned() } else { format!("{scope}.{}", message.name()) };
        find_implied(&name, &message.nested_type, found);
        if message.options.as_ref().is_some_and(|options| options.map_entry()) {
            found.insert(name);
        }
    }
}

/// Replaces the name and the imports of an encoded file, and drops its source positions.
fn with_header(mut rest: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, Error> {
    /// `name`, `dependency`, `source_code_info`, `public_dependency` and `weak_dependency`.
    const REPLACED: [u32; 5] = [1, 3, 9, 10, 11];
    let mut result = header.encode_to_vec();
    while !rest.is_empty() {
        let field = rest;
        let (number, wire_type) = decode_key(&mut rest).map_err(not_a_descriptor)?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).map_err(not_a_descriptor)?;
        if !REPLACED.contains(&number) {
            result.extend_from_slice(&field[..field.len() - rest.len()]);
        }
    }
    Ok(result)
}

fn syntax_error(error: &protox_parse::ParseError, text: &str) -> Error {
    // The debug form begins with the file, the line and the column.
    let mut message = format!("{error:?}");
    // The parser uses the message for a group's name also for that of an import.
    if error.span().and_then(|span| text.get(span)).is_some_and(|found| found.starts_with(['"', '\''])) {
        message = message.replace("invalid group name", "an import must be a relative path without . or .. in it");
    }
    Error::invalid(message)
}

/// A file before linking.
struct Source {
    file: FileDescriptorProto,
    /// The descriptor as it was sent. Decoding it into `file` has dropped its custom options.
    encoded: Option<Vec<u8>>,
}

#[derive(Default)]
struct Linker<'a> {
    references: BTreeMap<&'a str, &'a str>,
    pool: DescriptorPool,
    /// For each file, those that importing it makes visible. `None` while its own imports are being read.
    exports: BTreeMap<String, Option<BTreeSet<String>>>,
    elements: Elements,
    extended: checks::Extended,
    extensions: Extensions,
    absent: BTreeSet<String>,
    stripped: Stripped,
    failure: Option<Failure>,
    /// Those of the schema itself. A reference may have any.
    flaws: Flaws,
}

impl Linker<'_> {
    fn link(&mut self, text: &str) -> Result<Linked, Error> {
        let source = self.read(OWN_NAME, text)?;
        let mut implied = BTreeSet::new();
        if source.encoded.is_none() {
            find_implied(source.file.package(), &source.file.message_type, &mut implied);
        }
        let (header, unresolved) = self.add(OWN_NAME, source)?;
        let file = self.pool.get_file_by_name(OWN_NAME).expect("it was just added");
        let (absent, flaws) = (std::mem::take(&mut self.absent), std::mem::take(&mut self.flaws));
        Ok(Linked { file, header, implied, unresolved, absent, flaws })
    }

    fn read(&mut self, name: &str, text: &str) -> Result<Source, Error> {
        let encoded = as_descriptor(text);
        let no_editions = || Error::invalid("Protobuf editions are not supported: use proto2 or proto3");
        let mut file = if let Some(bytes) = &encoded {
            measure::encoded(bytes, &FileDescriptorProto::default().descriptor(), 0, &mut self.elements)?;
            FileDescriptorProto::decode(&bytes[..]).map_err(not_a_descriptor)?
        } else {
            let text = measure::text(without_bom(text), &mut self.elements)?;
            if text.trim_start().starts_with("edition") {
                return Err(no_editions());
            }
            protox_parse::parse(name, &text).map_err(|error| syntax_error(&error, &text))?
        };
        if file.syntax() == "editions" {
            return Err(no_editions());
        }
        if self.elements.count() > MAX_ELEMENTS_WITH_POSITIONS {
            file.source_code_info = None;
        }
        let flaws = if name == OWN_NAME { &mut self.flaws } else { &mut Flaws::default() };
        checks::before_linking(&file, flaws, &mut self.elements, &mut self.extended)?;
        if file.syntax() == "proto3" {
            checks::put_zero_first(&mut file.message_type, &mut file.enum_type, flaws)?;
        }
        self.extensions.add(&file);
        Ok(Source { file, encoded })
    }

    /// Links an import, unless that was done, and returns the files that it makes visible.
    fn import(&mut self, name: &str) -> Result<BTreeSet<String>, Error> {
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::invalid(format!("the import {name:?} has more than {MAX_NAME_BYTES} bytes")));
        }
        if !self.exports.contains_key(name) {
            // The linker relies on its own descriptor.proto, so no reference replaces one of its files.
            let source = if let Some(known) = DescriptorPool::global().get_file_by_name(name) {
                Source { file: known.file_descriptor_proto().clone(), encoded: None }
            } else if let Some(text) = self.references.get(name).copied().or_else(|| builtin::text(name)) {
                self.read(name, text).map_err(|error| error.within("reference", name))?
            } else {
                self.absent.insert(name.into());
                if name != builtin::VALIDATE {
                    // As many as there may be references.
                    self.elements.add(250)?;
                    return Ok(BTreeSet::new());
                }
                self.read(name, &builtin::validate_names())?
            };
            self.add(name, source)?;
        }
        self.exports[name].clone().ok_or_else(|| Error::invalid(format!("{name:?} imports itself")))
    }

    /// Returns whether a file seems to use Confluent's options, and no other file than theirs defines them.
    fn needs_meta(&self, file: &mut FileDescriptorProto, encoded: Option<&[u8]>) -> bool {
        /// How a descriptor begins an option with their number.
        const KEY: [u8; 2] = [0x82, 0x44];
        let is_linked = self.pool.get_file_by_name(builtin::META).is_some();
        let mut is_used = encoded.is_some_and(|bytes| bytes.windows(2).any(|pair| pair == KEY));
        unresolved::take(file, &mut |option| {
            is_used |=
                unresolved::name(option).starts_with("confluent.") && (is_linked || !self.extensions.resolve(option));
            false
        });
        is_used && (is_linked || !self.extended.contains_key(&builtin::META_NUMBER))
    }

    /// Takes the options without a definition out of a file.
    fn take_unresolved(&mut self, name: &str, file: &mut FileDescriptorProto) -> Result<Unresolved, Error> {
        let (is_own, mut result) = (name == OWN_NAME, Ok(()));
        let is_stripped = if is_own { self.stripped.own } else { self.stripped.references };
        let taken = unresolved::take(file, &mut |option| {
            let (is_defined, name) = (self.extensions.resolve(option), unresolved::name(option));
            let is_supplied = self.absent.contains(builtin::VALIDATE) && builtin::VALIDATE_OPTIONS.contains(&name);
            if is_own && !is_defined && !is_supplied && result.is_ok() {
                result = self.flaws.add(format!("the option ({name}) is not defined in the schema or its imports"));
            }
            !is_defined || is_stripped && !ESSENTIAL_OPTIONS.contains(&name)
        });
        result.map(|()| taken)
    }

    /// Links a file, and returns its imports and its unresolved options.
    fn add(
        &mut self,
        name: &str,
        Source { mut file, encoded }: Source,
    ) -> Result<(FileDescriptorProto, Unresolved), Error> {
        let header = FileDescriptorProto {
            dependency: std::mem::take(&mut file.dependency),
            public_dependency: std::mem::take(&mut file.public_dependency),
            weak_dependency: std::mem::take(&mut file.weak_dependency),
            ..FileDescriptorProto::default()
        };
        self.exports.insert(name.into(), None);
        // prost-reflect follows only one `import public`, and takes exponential time on diamonds of them. So it gets
        // every visible file as a plain import.
        let (mut visible, mut exports) = (BTreeSet::new(), BTreeSet::from([name.to_owned()]));
        for (position, import) in (0..).zip(&header.dependency) {
            let files = self.import(import)?;
            if files.is_empty() && name == OWN_NAME {
                self.flaws.add(format!("the import {import:?} is neither a reference nor built in"))?;
            }
            self.elements.add(files.iter().map(|name| 1 + name.len() / 32).sum())?;
            if header.public_dependency.contains(&position) {
                exports.extend(files.iter().cloned());
            }
            visible.extend(files);
        }
        if !visible.contains(builtin::META) && self.needs_meta(&mut file, encoded.as_deref()) {
            visible.extend(self.import(builtin::META)?);
        }
        self.exports.insert(name.into(), Some(exports));
        let (is_own, unresolved) = (name == OWN_NAME, self.take_unresolved(name, &mut file)?);
        let (name, dependency) = (Some(name.into()), visible.into_iter().collect());
        let added = match encoded {
            Some(bytes) => {
                file = FileDescriptorProto { name, dependency, ..FileDescriptorProto::default() };
                self.pool.decode_file_descriptor_proto(&with_header(&bytes, &file)?[..])
            }
            None => self.pool.add_file_descriptor_proto(FileDescriptorProto { name, dependency, ..file }),
        };
        added.map(|()| (header, unresolved)).map_err(|error| {
            self.failure = Some(if is_own { Failure::Own(error.to_string()) } else { Failure::Reference });
            let absent = self.absent.iter().find(|name| *name != builtin::VALIDATE);
            let cause = absent.map(|name| format!("the import {name:?} is neither a reference nor built in: "));
            Error::invalid(format!("{}{error:?}", cause.unwrap_or_default()))
        })
    }
}
