//! Parses the JSON of an atomic write. Unknown and repeated fields are refused, and no list grows beyond its limit.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::{self, DecodePaddingMode, GeneralPurposeConfig};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::reply::Failure;
use crate::types::atomic::{AtMost, Blob, PARTS_MAX, RECORDS_MAX, TOO_MANY};
use crate::types::atomic::{WireAck, WireCondition, WireOffset, WireRecord, WireRequest};
use crate::types::varint::{put_signed, put_sized};

const ANY_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub(super) static BASE64: LazyLock<engine::Simd> = LazyLock::new(|| engine::Simd::standard(ANY_PADDING));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub(super) static BASE64: LazyLock<engine::GeneralPurpose> =
    LazyLock::new(|| engine::GeneralPurpose::new(&base64::alphabet::STANDARD, ANY_PADDING));

/// A struct that must be written as an object. serde's derived code would also take a list of its values.
pub(super) struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields))
            }
        }
        from.deserialize_map(Fields(PhantomData)).map(Self)
    }
}

/// A string, which is copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

/// Keeps `null` as the JSON value that it is.
fn raw<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// Returns the bytes of a key or a value, which may be given in one of three forms.
fn bytes<'a>(
    name: &str,
    forms: (Option<Text<'a>>, Option<Text<'a>>, Option<&'a RawValue>),
) -> Result<Option<Blob<'a>>, String> {
    Ok(Some(Blob(match forms {
        (None, None, None) => return Ok(None),
        (Some(Text(Cow::Borrowed(text))), None, None) => text.as_bytes().into(),
        (Some(Text(Cow::Owned(text))), None, None) => text.into_bytes().into(),
        (None, Some(Text(text)), None) => {
            BASE64.decode(&*text).map_err(|error| format!("{name}_base64 is not base64: {error}"))?.into()
        }
        (None, None, Some(json)) => json.get().as_bytes().into(),
        _ => return Err(format!("give only one of {name}, {name}_base64 and {name}_json")),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    #[serde(borrow)]
    name: Text<'a>,
    #[serde(borrow)]
    value: Option<Text<'a>>,
    #[serde(borrow)]
    value_base64: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "raw")]
    value_json: Option<&'a RawValue>,
}

/// A record's headers as it stores them. They are encoded one by one, because their number has no limit.
struct Headers(Vec<u8>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Items;
        impl<'de> Visitor<'de> for Items {
            type Value = Headers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Headers, A::Error> {
                let (mut count, mut encoded, mut all) = (0, Vec::new(), Vec::new());
                while let Some(Object(header)) = items.next_element::<Object<Header<'de>>>()? {
                    let value = bytes("value", (header.value, header.value_base64, header.value_json));
                    let value = value.map_err(|why| A::Error::custom(format_args!("header {count}: {why}")))?;
                    put_sized(&mut encoded, Some(header.name.0.as_bytes()));
                    put_sized(&mut encoded, value.as_ref().map(|value| &*value.0));
                    count += 1;
                }
                put_signed(&mut all, count);
                all.append(&mut encoded);
                Ok(Headers(all))
            }
        }
        from.deserialize_seq(Items)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow)]
    topic: Text<'a>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    #[serde(borrow)]
    key: Option<Text<'a>>,
    #[serde(borrow)]
    key_base64: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "raw")]
    key_json: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<Text<'a>>,
    #[serde(borrow)]
    value_base64: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "raw")]
    value_json: Option<&'a RawValue>,
    headers: Option<Headers>,
}

impl<'a> Record<'a> {
    fn into_wire(self) -> Result<WireRecord<'a>, String> {
        Ok(WireRecord {
            topic: self.topic.0,
            partition: self.partition,
            timestamp: self.timestamp,
            key: bytes("key", (self.key, self.key_base64, self.key_json))?,
            value: bytes("value", (self.value, self.value_base64, self.value_json))?,
            headers: Blob(self.headers.map_or(Cow::Borrowed(&[0]), |headers| headers.0.into())),
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    group: String,
    topic: String,
    partition: i32,
    offset: i64,
    metadata: Option<String>,
    expected: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    records: Option<AtMost<Object<Record<'a>>, RECORDS_MAX>>,
    offsets: Option<AtMost<Object<Offset>, PARTS_MAX>>,
    conditions: Option<AtMost<Object<WireCondition>, PARTS_MAX>>,
    acks: Option<AtMost<Object<WireAck>, PARTS_MAX>>,
}

fn items<T, const MAX: usize>(list: Option<AtMost<Object<T>, MAX>>) -> impl Iterator<Item = T> {
    list.unwrap_or_default().0.into_iter().map(|Object(item)| item)
}

/// Parses a body. Tracking the path costs time, so only a body that has failed is parsed again for it.
pub(super) fn object<'a, T: Deserialize<'a>>(body: &'a [u8], invalid: fn(String) -> Failure) -> Result<T, Failure> {
    // Windows' tools write a byte order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    serde_json::from_slice(body).map(|Object(request)| request).map_err(|error| {
        let again = serde_path_to_error::deserialize::<_, Object<T>>(&mut serde_json::Deserializer::from_slice(body));
        let path = again.err().filter(|again| again.path().iter().len() > 0).map(|again| again.path().to_string());
        let message = format!("{}: {error}", path.as_deref().unwrap_or("the body"));
        let is_too_long = error.to_string().starts_with("at most") && message.contains(TOO_MANY);
        if is_too_long { Failure::too_large(message) } else { invalid(message) }
    })
}

/// Returns the request in a body, with its idempotency key.
pub(super) fn parse(body: &[u8], key: Option<String>) -> Result<WireRequest<'_>, Failure> {
    let given: Request<'_> = object(body, Failure::invalid)?;
    let record = |(at, record): (usize, _)| {
        Record::into_wire(record).map_err(|why| Failure::invalid(format!("records[{at}]: {why}")))
    };
    let offset = |Offset { group, topic, partition, offset, metadata, expected }| WireOffset {
        group,
        topic,
        partition,
        offset,
        metadata: metadata.unwrap_or_default(),
        expected,
    };
    let hash = || *blake3::hash(body).as_bytes().first_chunk().expect("a hash has 32 bytes");
    let request = WireRequest {
        key: key.map(|key| (key, hash())),
        records: AtMost(items(given.records).enumerate().map(record).collect::<Result<_, _>>()?),
        offsets: AtMost(items(given.offsets).map(offset).collect()),
        conditions: AtMost(items(given.conditions).collect()),
        acks: AtMost(items(given.acks).collect()),
    };
    request.check().map_err(Failure::invalid)?;
    Ok(request)
}
