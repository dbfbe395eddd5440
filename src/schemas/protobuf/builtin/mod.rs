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
