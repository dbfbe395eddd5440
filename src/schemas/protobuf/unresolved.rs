//! Options without a definition. They are taken out before linking, and count in the identity as trees of words.
//!
//! Registries respell options: `(a).b.c = 1`, `(a) = { b: { c: 1 } }` or `(.a) = { b { c: 1 } }`. All give one tree.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption};

use super::measure::token_length;

/// The printed options of each element, by its path in the descriptor.
pub(super) type Unresolved = BTreeMap<Vec<i32>, Vec<String>>;

/// The full names of extensions, each after a dot. They are kept backwards, to be found by their ends.
#[derive(Default)]
pub(super) struct Extensions(BTreeSet<Vec<u8>>);

fn backwards(name: &str) -> Vec<u8> {
    name.trim_start_matches('.').bytes().rev().chain(*b".").collect()
}

impl Extensions {
    pub(super) fn add(&mut self, file: &FileDescriptorProto) {
        self.0.extend(file.extension.iter().map(|one| backwards(&format!("{}.{}", file.package(), one.name()))));
        self.add_nested(file.package(), &file.message_type);
    }

    fn add_nested(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let scope = format!("{scope}.{}", message.name());
            self.0.extend(message.extension.iter().map(|one| backwards(&format!("{scope}.{}", one.name()))));
            self.add_nested(&scope, &message.nested_type);
        }
    }

    /// Returns whether each name in an option may mean an extension. One that can only be a full name gets a leading
    /// dot: Java prints none, even where a package such as `io.confluent` hides the name.
    pub(super) fn resolve(&self, option: &mut UninterpretedOption) -> bool {
        option.name.iter_mut().filter(|part| part.is_extension).all(|part| {
            let end = backwards(&part.name_part);
            let found: Vec<_> = self.0.range(end.clone()..).take(2).filter(|name| name.starts_with(&end)).collect();
            if found == [&end] && !part.name_part.starts_with('.') {
                part.name_part.insert(0, '.');
            }
            !found.is_empty()
        })
    }
}

/// Returns the first part of an option's name.
pub(super) fn name(option: &UninterpretedOption) -> &str {
    option.name.first().map_or("", |part| part.name_part.trim_start_matches('.'))
}

/// Takes the options that `is_taken` chooses out of a file that was parsed from text.
pub(super) fn take(
    file: &mut FileDescriptorProto,
    is_taken: &mut dyn FnMut(&mut UninterpretedOption) -> bool,
) -> Unresolved {
    let mut walk = Walk { is_taken, path: Vec::new(), taken: Unresolved::new() };
    walk.file(file);
    walk.taken
}

struct Walk<'a> {
    is_taken: &'a mut dyn FnMut(&mut UninterpretedOption) -> bool,
    path: Vec<i32>,
    taken: Unresolved,
}

/// The kinds of elements share no trait.
macro_rules! options {
    ($element:ident) => {
        $element.options.as_mut().map(|options| &mut options.uninterpreted_option)
    };
}

impl Walk<'_> {
    /// Visits a list, which has this number in `descriptor.proto`.
    fn each<T>(&mut self, number: i32, list: &mut [T], visit: fn(&mut Self, &mut T)) {
        for (position, element) in (0..).zip(list) {
            self.path.extend([number, position]);
            visit(self, element);
            self.path.truncate(self.path.len() - 2);
        }
    }

    fn file(&mut self, file: &mut FileDescriptorProto) {
        self.options(options!(file));
        self.each(4, &mut file.message_type, Self::message);
        self.each(5, &mut file.enum_type, Self::enumeration);
        self.each(6, &mut file.service, |this, service| {
            this.options(options!(service));
            this.each(2, &mut service.method, |this, method| this.options(options!(method)));
        });
        self.each(7, &mut file.extension, |this, field| this.options(options!(field)));
    }

    fn message(&mut self, message: &mut DescriptorProto) {
        self.options(options!(message));
        self.each(2, &mut message.field, |this, field| this.options(options!(field)));
        self.each(3, &mut message.nested_type, Self::message);
        self.each(4, &mut message.enum_type, Self::enumeration);
        self.each(5, &mut message.extension_range, |this, range| this.options(options!(range)));
        self.each(6, &mut message.extension, |this, field| this.options(options!(field)));
        self.each(8, &mut message.oneof_decl, |this, oneof| this.options(options!(oneof)));
    }

    fn enumeration(&mut self, values: &mut EnumDescriptorProto) {
        self.options(options!(values));
        self.each(2, &mut values.value, |this, value| this.options(options!(value)));
    }

    fn options(&mut self, options: Option<&mut Vec<UninterpretedOption>>) {
        let Some(options) = options else { return };
        let mut tree = Tree::default();
        for option in options.extract_if(.., &mut self.is_taken) {
            let names = option.name.iter().zip(0..).map(|(part, depth)| match part.name_part.trim_start_matches('.') {
                name if !part.is_extension => name.to_owned(),
                name if depth == 0 => format!("({name})"),
                name => format!("[{name}]"),
            });
            tree.0.extend(Tree::at(names, values_of(&option)).0);
        }
        if !tree.0.is_empty() {
            self.taken.insert(self.path.clone(), tree.printed(" = "));
        }
    }
}

/// The fields of a message with their values. A name may occur several times.
#[derive(Default)]
struct Tree(Vec<(String, Vec<Value>)>);

enum Value {
    Word(String),
    Message(Tree),
    /// More fields for the last message of this name, as a dotted name sets them.
    Part(Tree),
}

impl Tree {
    /// Returns the tree that has only these values, under a dotted name.
    fn at(names: impl Iterator<Item = String>, values: Vec<Value>) -> Self {
        let mut names: Vec<_> = names.collect();
        let last = names.pop().unwrap_or_default();
        names.into_iter().rfold(Self(vec![(last, values)]), |inner, name| Self(vec![(name, vec![Value::Part(inner)])]))
    }

    fn printed(self, sign: &str) -> Vec<String> {
        let mut fields: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for (name, mut values) in self.0.into_iter().filter(|(_, values)| !values.is_empty()) {
            let known = fields.entry(name).or_default();
            match (known.last_mut(), &mut values[..]) {
                (Some(Value::Part(tree) | Value::Message(tree)), [Value::Part(more)]) => tree.0.append(&mut more.0),
                _ => known.append(&mut values),
            }
        }
        let text = |value| match value {
            Value::Word(word) => word,
            Value::Message(tree) | Value::Part(tree) => format!("{{ {} }}", tree.printed(": ").join(", ")),
        };
        let line = |(name, values): (String, Vec<Value>)| match &values.into_iter().map(text).collect::<Vec<_>>()[..] {
            [one] => format!("{name}{sign}{one}"),
            all => format!("{name}{sign}[{}]", all.join(", ")),
        };
        fields.into_iter().map(line).collect()
    }
}

fn values_of(option: &UninterpretedOption) -> Vec<Value> {
    if let Some(text) = &option.aggregate_value {
        let whole = |text| {
            let mut reader = Reader(text);
            reader.values().filter(|_| reader.0.is_empty())
        };
        // `measure::text` puts braces around a list and around `-inf`.
        let braced = format!("{{ {text} }}");
        return whole(&braced).or_else(|| whole(text)).unwrap_or_else(|| vec![Value::Word(braced.clone())]);
    }
    let words = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|value| value.to_string()),
        option.negative_int_value.map(|value| value.to_string()),
        option.double_value.map(float),
        option.string_value.as_ref().map(|bytes| format!("\"{}\"", bytes.escape_ascii())),
    ];
    words.into_iter().flatten().map(Value::Word).collect()
}

fn float(value: f64) -> String {
    format!("{value:?}").trim_end_matches(".0").to_owned()
}

/// Reads the text format, whose strings and integers the parser has given one spelling.
struct Reader<'a>(&'a str);

impl<'a> Reader<'a> {
    fn token(&mut self) -> Option<&'a str> {
        let (token, rest) = self.0.split_at(token_length(self.0).ok().filter(|length| *length > 0)?);
        self.0 = rest.trim_start();
        Some(token)
    }

    fn skip(&mut self, marks: &[char]) -> bool {
        self.0.starts_with(marks) && self.token().is_some()
    }

    fn word(&mut self) -> Option<&'a str> {
        self.token().filter(|token| token.starts_with(|c: char| c.is_ascii_alphanumeric() || "_.".contains(c)))
    }

    fn values(&mut self) -> Option<Vec<Value>> {
        if !self.skip(&['[']) {
            return Some(vec![self.value()?]);
        }
        let mut values = Vec::new();
        while !self.skip(&[']']) {
            values.push(self.value()?);
            self.skip(&[',']);
        }
        Some(values)
    }

    fn value(&mut self) -> Option<Value> {
        if self.skip(&['{', '<']) {
            return self.fields().map(Value::Message);
        }
        if self.0.starts_with('"') {
            let mut joined = String::from('"');
            while self.0.starts_with('"') {
                joined += self.token()?[1..].strip_suffix('"')?;
            }
            return Some(Value::Word(joined + "\""));
        }
        let word = [if self.skip(&['-']) { "-" } else { "" }, self.word()?].concat();
        Some(Value::Word(word.parse().ok().filter(|_| word.contains('.')).map_or(word, float)))
    }

    fn fields(&mut self) -> Option<Tree> {
        let mut tree = Tree::default();
        while !self.skip(&['}', '>']) {
            let name = if self.skip(&['[']) {
                let mut name = String::from('[');
                while !self.skip(&[']']) {
                    name += if self.skip(&['/']) { "/" } else { self.word()? };
                }
                name + "]"
            } else {
                self.word()?.to_owned()
            };
            self.skip(&[':']);
            tree.0.push((name, self.values()?));
            self.skip(&[',', ';']);
        }
        Some(tree)
    }
}
