//! Decides by Avro's rules of schema resolution whether a reader can read all that a writer may write.

use super::{Body, Field, Model, Named, Type, TypeId, split};
use crate::schemas::comparison::Segment::{Index, Name};
use crate::schemas::comparison::{Comparison, Progress, Verdict};
use crate::schemas::{Budget, Error, Incompatibility};

pub(in crate::schemas) fn compare(
    reader: &Model,
    writer: &Model,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, Error> {
    let mut walk = Walk { reader: &reader.types, writer: &writer.types, progress: Progress::new(budget) };
    walk.reads(reader.root, writer.root)?;
    Ok(walk.progress.findings)
}

struct Walk<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    progress: Progress<'a, (TypeId, TypeId)>,
}

impl<'a> Comparison<'a> for Walk<'a> {
    type Pair = (TypeId, TypeId);

    fn progress(&mut self) -> &mut Progress<'a, Self::Pair> {
        &mut self.progress
    }
}

impl<'a> Walk<'a> {
    fn reads(&mut self, reader: TypeId, writer: TypeId) -> Verdict {
        self.progress.budget.read(self.reader[reader].name())?;
        match (&self.reader[reader], &self.writer[writer]) {
            (_, Type::Union(branches)) => self.all(branches, |this, branch| this.reads(reader, *branch)),
            (Type::Union(branches), _) => self.union(branches, writer),
            (Type::Array(read), Type::Array(written)) => self.at(&[Name("items")], |this| this.reads(*read, *written)),
            (Type::Map(read), Type::Map(written)) => self.at(&[Name("values")], |this| this.reads(*read, *written)),
            (Type::Named(read), Type::Named(written)) if names_match(read, written) => {
                self.once((reader, writer), |this| this.named(read, written))
            }
            (Type::Named(read), Type::Named(written)) => self.at(&[Name("name")], |this| {
                let (read, written) = (&read.full_name, &written.full_name);
                this.fail("NAME_MISMATCH", format_args!("the reader's {read} has no alias for the writer's {written}"))
            }),
            (Type::Primitive(read), Type::Primitive(written)) if promotes(written, read) => Ok(true),
            (read, written) => self.fail(
                "TYPE_MISMATCH",
                format_args!("the reader's {} cannot read the writer's {}", read.name(), written.name()),
            ),
        }
    }

    fn union(&mut self, branches: &[TypeId], writer: TypeId) -> Verdict {
        if self.any(branches, |this, branch| this.reads(*branch, writer))? {
            return Ok(true);
        }
        let name = self.writer[writer].name();
        self.fail(
            "MISSING_UNION_BRANCH",
            format_args!("no branch of the reader's union can read the writer's {name}"),
        )?;
        // The branch of the same name has the cause.
        if self.progress.is_reporting()
            && let Some(at) = branches.iter().position(|branch| self.reader[*branch].name() == name)
        {
            self.at(&[Index(at)], |this| this.reads(branches[at], writer))?;
        }
        Ok(false)
    }

    fn named(&mut self, reader: &'a Named, writer: &'a Named) -> Verdict {
        let name = &reader.full_name;
        match (&reader.body, &writer.body) {
            (Body::Record(read), Body::Record(written)) => self.all(read, |this, field| {
                this.at(&[Name("fields"), Index(field.position)], |this| this.field(field, written))
            }),
            (Body::Enum { has_default: true, .. }, Body::Enum { .. }) => Ok(true),
            (Body::Enum { symbols: read, .. }, Body::Enum { symbols: written, .. }) => {
                self.at(&[Name("symbols")], |this| {
                    this.all(written, |this, symbol| {
                        this.progress.budget.read(symbol)?;
                        let detail =
                            format_args!("the reader's {name} has neither the symbol {symbol:?} nor a default");
                        this.require(read.contains(symbol), "MISSING_ENUM_SYMBOLS", detail)
                    })
                })
            }
            (Body::Fixed(read), Body::Fixed(written)) => self.at(&[Name("size")], |this| {
                let detail = format_args!("the reader's {name} has {read} bytes, and the writer's {written}");
                this.require(read == written, "FIXED_SIZE_MISMATCH", detail)
            }),
            _ => self
                .fail("TYPE_MISMATCH", format_args!("the reader's {name} is another kind of type than the writer's")),
        }
    }

    fn field(&mut self, field: &Field, written: &[Field]) -> Verdict {
        let (name, mut sources) = (&field.name, Vec::new());
        for name in field.aliases.iter().chain([name]) {
            self.progress.budget.read(name)?;
            sources.extend(written.binary_search_by(|field| field.name.cmp(name)));
        }
        match sources[..] {
            [] => {
                let detail = format_args!("the reader's field {name:?} has no default, and the writer lacks it");
                self.require(field.has_default, "READER_FIELD_MISSING_DEFAULT_VALUE", detail)
            }
            [at] => self.at(&[Name("type")], |this| this.reads(field.type_id, written[at].type_id)),
            _ => {
                let detail = format_args!("the writer has more than one of the names of the reader's field {name:?}");
                self.fail("AMBIGUOUS_FIELD_ALIAS", detail)
            }
        }
    }
}

fn names_match(reader: &Named, writer: &Named) -> bool {
    split(&reader.full_name, "").1 == split(&writer.full_name, "").1 || reader.aliases.contains(&writer.full_name)
}

fn promotes(written: &str, read: &str) -> bool {
    match (written, read) {
        ("int", "long") | ("int" | "long", "float" | "double") | ("float", "double") => true,
        ("string", "bytes") | ("bytes", "string") => true,
        _ => written == read,
    }
}
