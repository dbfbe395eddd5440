//! Writes Avro's binary encoding as JSON. A union is the value of its branch, with its name where that is needed.

use super::input::{Input, utf8};
use super::logical;
use super::output::{Output, deeper};
use crate::schemas::avro::{Layout, Node};

pub(super) fn write(layout: &Layout, payload: &[u8], out: &mut Output) -> Result<(), String> {
    // Confluent's serializers write no length if the whole schema is `bytes`, and others do.
    if let Node::Bytes(logical) = layout.nodes[layout.root] {
        let mut input = Input(payload);
        logical::bytes(input.sized().ok().filter(|_| input.0.is_empty()).unwrap_or(payload), logical, out);
        return Ok(());
    }
    let mut walk = Walk { layout, input: Input(payload), out };
    walk.value(layout.root, 0)?;
    walk.input.end()
}

struct Walk<'a> {
    layout: &'a Layout,
    input: Input<'a>,
    out: &'a mut Output,
}

impl<'a> Walk<'a> {
    fn value(&mut self, node: usize, depth: usize) -> Result<(), String> {
        match &self.layout.nodes[node] {
            Node::Null => self.out.push("null"),
            Node::Boolean => match self.input.array()? {
                [0] => self.out.push("false"),
                [1] => self.out.push("true"),
                [other] => return Err(format!("a boolean is {other}")),
            },
            Node::Int(logical) => {
                let value = i32::try_from(self.input.signed()?).map_err(|_| "an int has more than 32 bits")?;
                logical::integer(value.into(), *logical, self.out);
            }
            Node::Long(logical) => logical::integer(self.input.signed()?, *logical, self.out),
            Node::Float => self.out.float(f32::from_le_bytes(self.input.array()?)),
            Node::Double => self.out.float(f64::from_le_bytes(self.input.array()?)),
            Node::Bytes(logical) => logical::bytes(self.input.sized()?, *logical, self.out),
            Node::Fixed(size, logical) => logical::bytes(self.input.take(*size)?, *logical, self.out),
            Node::String => self.out.string(utf8(self.input.sized()?)?),
            Node::Enum(symbols) => {
                let symbol = self.one_of(symbols, "an enum has no symbol")?;
                self.out.string(symbol);
            }
            // No branch is a union, so the depth bounds this too.
            Node::Union(branches) => {
                let branch = self.one_of(branches, "a union has no branch")?;
                let Some(label) = self.layout.label(node, *branch) else { return self.value(*branch, depth) };
                self.out.push("{");
                self.out.key(label);
                self.value(*branch, depth)?;
                self.out.push("}");
            }
            Node::Array(item) => self.blocks(*item, false, deeper(depth)?)?,
            Node::Map(item) => self.blocks(*item, true, deeper(depth)?)?,
            Node::Record(fields) => {
                let depth = deeper(depth)?;
                self.out.push("{");
                for (name, node) in fields {
                    self.out.count_item()?;
                    self.out.key(name);
                    self.value(*node, depth)?;
                }
                self.out.push("}");
            }
        }
        Ok(())
    }

    fn one_of<T>(&mut self, all: &'a [T], problem: &str) -> Result<&'a T, String> {
        let index = self.input.signed()?;
        usize::try_from(index).ok().and_then(|index| all.get(index)).ok_or_else(|| format!("{problem} {index}"))
    }

    fn blocks(&mut self, item: usize, is_map: bool, depth: usize) -> Result<(), String> {
        self.out.push(if is_map { "{" } else { "[" });
        while let count @ (..=-1 | 1..) = self.input.signed()? {
            let size = (count < 0).then(|| self.input.signed()).transpose()?;
            let before = self.input.0.len();
            for _ in 0..count.unsigned_abs() {
                self.out.count_item()?;
                if is_map {
                    self.out.key(utf8(self.input.sized()?)?);
                } else {
                    self.out.comma();
                }
                self.value(item, depth)?;
            }
            if size.is_some_and(|size| usize::try_from(size) != Ok(before - self.input.0.len())) {
                return Err("a block does not have the size that it states".into());
            }
        }
        self.out.push(if is_map { "}" } else { "]" });
        Ok(())
    }
}
