//! Parses a file and its imports, and links them. An import is a reference or a built-in file, and never a path.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{DecodeContext, decode_key, skip_field};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor, ReflectMessage};

use super::{as_descriptor, builtin, checks, measure, not_a_descriptor};
use crate::schemas::limits::{Elements, MAX_NAME_BYTES};
use crate::schemas::{Checks, Error, Referenced, without_bom};

/// The file name of the schema itself in errors.
const OWN_NAME: &str = "<schema>";
/// The linker's time grows with the square of the source positions, so larger schemas get errors without lines.
const MAX_ELEMENTS_WITH_POSITIONS: usize = 10_000;

pub(super) struct Linked {
    pub(super) file: FileDescriptor,
    /// Only the imports, as they were written.
    pub(super) header: FileDescriptorProto,
    /// The full names of the entry messages that a text declares by `map<,>`.
    pub(super) implied: BTreeSet<String>,
}

impl Linked {
    /// Encodes the file, with its custom options.
    pub(super) fn descriptor(&self) -> Result<Vec<u8>, Error> {
        // Clients replace the name.
        with_header(
            &self.file.encode_to_vec(),
            &FileDescriptorProto { name: Some("default".into()), ..self.header.clone() },
        )
    }
}

pub(super) fn link(text: &str, references: &[Referenced<'_>], checks: Checks) -> Result<Linked, Error> {
    let references = references.iter().map(|reference| (reference.name, reference.text)).collect();
    let mut linker = Linker { references, ..Linker::default() };
    let source = linker.read(OWN_NAME, text, checks)?;
    let mut implied = BTreeSet::new();
    if source.encoded.is_none() {
        find_implied(source.file.package(), &source.file.message_type, &mut implied);
    }
    let header = linker.add(OWN_NAME, source)?;
    Ok(Linked { file: linker.pool.get_file_by_name(OWN_NAME).expect("it was just added"), header, implied })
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
}

impl Linker<'_> {
    fn read(&mut self, name: &str, text: &str, checks: Checks) -> Result<Source, Error> {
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
        checks::before_linking(&file, checks, &mut self.elements, &mut self.extended)?;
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
            } else {
                let missing = || Error::invalid(format!("the import {name:?} is neither a reference nor built in"));
                let text = self.references.get(name).copied().or_else(|| builtin::text(name)).ok_or_else(missing)?;
                self.read(name, text, Checks::Lenient).map_err(|error| error.within("reference", name))?
            };
            self.add(name, source)?;
        }
        self.exports[name].clone().ok_or_else(|| Error::invalid(format!("{name:?} imports itself")))
    }

    /// Links a file, and returns its imports.
    fn add(&mut self, name: &str, Source { mut file, encoded }: Source) -> Result<FileDescriptorProto, Error> {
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
            self.elements.add(files.iter().map(|name| 1 + name.len() / 32).sum())?;
            if header.public_dependency.contains(&position) {
                exports.extend(files.iter().cloned());
            }
            visible.extend(files);
        }
        self.exports.insert(name.into(), Some(exports));
        let (name, dependency) = (Some(name.into()), visible.into_iter().collect());
        let added = match encoded {
            Some(bytes) => {
                file = FileDescriptorProto { name, dependency, ..FileDescriptorProto::default() };
                self.pool.decode_file_descriptor_proto(&with_header(&bytes, &file)?[..])
            }
            None => self.pool.add_file_descriptor_proto(FileDescriptorProto { name, dependency, ..file }),
        };
        added.map_err(|error| Error::invalid(format!("{error:?}")))?;
        Ok(header)
    }
}
