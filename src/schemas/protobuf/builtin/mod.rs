//! The files that serializers import without registering them. Those of `google/protobuf` come with the linker.

macro_rules! files {
    ($($name:literal,)*) => { &[$(($name, include_str!($name))),*] };
}

const FILES: &[(&str, &str)] = files![
    "confluent/meta.proto",
    "confluent/type/decimal.proto",
    "confluent/type/variant.proto",
    "confluent/types/decimal.proto",
    "google/type/calendar_period.proto",
    "google/type/color.proto",
    "google/type/date.proto",
    "google/type/datetime.proto",
    "google/type/dayofweek.proto",
    "google/type/decimal.proto",
    "google/type/expr.proto",
    "google/type/fraction.proto",
    "google/type/interval.proto",
    "google/type/latlng.proto",
    "google/type/localized_text.proto",
    "google/type/money.proto",
    "google/type/month.proto",
    "google/type/phone_number.proto",
    "google/type/postal_address.proto",
    "google/type/quaternion.proto",
    "google/type/timeofday.proto",
];

/// Confluent's options, which its clients use without this import.
pub(super) const META: &str = "confluent/meta.proto";
pub(super) const META_NUMBER: i32 = 1088;

/// Redpanda supplies this file of protovalidate. Here its options stay unresolved, so that any version of them passes.
pub(super) const VALIDATE: &str = "buf/validate/validate.proto";
pub(super) const VALIDATE_OPTIONS: [&str; 4] =
    ["buf.validate.field", "buf.validate.message", "buf.validate.oneof", "buf.validate.predefined"];
pub(super) const VALIDATE_NUMBERS: [u32; 2] = [1159, 1160];

/// Returns a text for [`VALIDATE`] with only the names of the messages that other files use or extend.
pub(super) fn validate_names() -> String {
    let ruled = "Any Bool Bytes Double Duration Enum Field FieldMask Fixed32 Fixed64 Float Int32 Int64 Map Message \
                 Oneof Repeated SFixed32 SFixed64 SInt32 SInt64 String Timestamp UInt32 UInt64";
    let rules = ruled.split(' ').map(|kind| format!("message {kind}Rules {{ extensions 1000 to max; }}"));
    let others = ["FieldPath", "Rule", "Violation", "Violations"].map(|name| format!("message {name} {{}}"));
    rules.chain(others).chain(["package buf.validate;".into()]).collect()
}

pub(super) fn text(name: &str) -> Option<&'static str> {
    FILES.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use crate::schemas::{Checks, Format, Schema};

    #[test]
    fn all_built_in_files_link_together() {
        let imports: String = super::FILES.iter().map(|(name, _)| format!("import {name:?};")).collect();
        let text = imports + "message M { optional google.type.Money a = 1; optional confluent.type.Decimal b = 2; }";
        assert_eq!(Schema::parse(Format::Protobuf, &text, &[], Checks::Strict).err(), None);
    }
}
