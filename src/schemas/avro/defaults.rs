//! Checks the default of an Avro field against its type.

use super::{Body, Type, TypeId};
use crate::schemas::json::Json;
use crate::schemas::{Budget, Error};

/// Whether a value fits a type. Unions do not nest, so the value's depth bounds the recursion.
/// `open` lists the records around the field, which Java cannot read a default of.
pub(super) fn fits(
    types: &[Type],
    open: &[TypeId],
    id: TypeId,
    value: &Json,
    budget: &mut Budget,
) -> Result<bool, Error> {
    budget.read(value.number().unwrap_or(""))?;
    let mut all = true;
    match (&types[id], value) {
        (Type::Primitive("null"), Json::Null)
        | (Type::Primitive("boolean"), Json::Bool(_))
        | (Type::Primitive("float" | "double"), Json::Number(_))
        | (Type::Primitive("bytes" | "string"), Json::String(_)) => {}
        (Type::Primitive("int"), Json::Number(text)) => return Ok(text.parse::<i32>().is_ok()),
        (Type::Primitive("long"), Json::Number(text)) => return Ok(text.parse::<i64>().is_ok()),
        (Type::Array(item), Json::Array(items)) => {
            for value in items {
                all &= fits(types, open, *item, value, budget)?;
            }
        }
        (Type::Map(item), Json::Object(members)) => {
            for (_, value) in members {
                all &= fits(types, open, *item, value, budget)?;
            }
        }
        (Type::Union(branches), _) => {
            for branch in branches {
                if fits(types, open, *branch, value, budget)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        (Type::Named(named), _) => match (&named.body, value) {
            (Body::Undefined, Json::Object(_)) if open.contains(&id) => {
                return Err(Error::invalid(format!(
                    "the default may be a {} inside its own definition",
                    named.full_name
                )));
            }
            // Java checks neither the symbol nor the length, and takes a type that is not defined yet for a record.
            (Body::Enum { .. } | Body::Fixed(_), Json::String(_)) | (Body::Undefined, Json::Object(_)) => {}
            (Body::Record(fields), Json::Object(_)) => {
                for field in fields {
                    budget.read(&field.name)?;
                    all &= match value.get(&field.name) {
                        Some(value) => fits(types, open, field.type_id, value, budget)?,
                        None => field.has_default,
                    };
                }
            }
            _ => return Ok(false),
        },
        _ => return Ok(false),
    }
    Ok(all)
}
