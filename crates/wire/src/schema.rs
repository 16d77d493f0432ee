//! The wire layout of Kafka messages, and the macros that compile `schemas.in` into static tables.
//!
//! A field is written `Name [since N] [until N] [tag N]: type,` with inclusive version bounds.
//! A type is a Kafka primitive, a struct `{ fields }`, `(nullable { fields })` or an array `[type]`.

/// The fields of a message or nested struct, in wire order.
pub(crate) type Schema = &'static [Field];

/// One field of a Kafka message and the versions that contain it.
#[derive(Debug)]
pub struct Field {
    pub(crate) kind: Kind,
    pub(crate) since: i16,
    pub(crate) until: i16,
    /// The tag number, if this is a tagged field (KIP-482).
    pub(crate) tag: Option<u32>,
}

impl Field {
    pub(crate) const fn exists_in(&self, version: i16) -> bool {
        self.since <= version && version <= self.until
    }
}

/// The wire encoding of a field.
#[derive(Debug)]
pub(crate) enum Kind {
    /// A number, boolean or UUID of this many bytes.
    Fixed(usize),
    /// A string that handlers may copy once per element of the arrays after it, such as a topic
    /// name per partition.
    Name,
    /// A string that handlers never copy per array element.
    String,
    Bytes,
    Struct(Schema),
    /// A struct preceded by a presence byte.
    NullableStruct(Schema),
    FixedArray(usize),
    StringArray,
    StructArray(Schema),
}

macro_rules! schema {
    ({ $($name:ident $(since $since:literal)? $(until $until:literal)? $(tag $tag:literal)?: $kind:tt,)* }) => {
        &[$(Field {
            kind: schema!(@kind $name $kind),
            since: schema!(@first $($since,)? 0),
            until: schema!(@first $($until,)? i16::MAX),
            tag: schema!(@first $(Some($tag),)? None),
        }),*]
    };
    (@first $value:expr $(, $default:expr)?) => { $value };
    (@kind MemberId string) => { Kind::String };
    (@kind GroupInstanceId string) => { Kind::String };
    (@kind $name:ident string) => { Kind::Name };
    (@kind $name:ident bytes) => { Kind::Bytes };
    (@kind $name:ident $fixed:ident) => { Kind::Fixed(schema!(@size $fixed)) };
    (@kind $name:ident [string]) => { Kind::StringArray };
    (@kind $name:ident [$fixed:ident]) => { Kind::FixedArray(schema!(@size $fixed)) };
    (@kind $name:ident [$fields:tt]) => { Kind::StructArray(schema!($fields)) };
    (@kind $name:ident (nullable $fields:tt)) => { Kind::NullableStruct(schema!($fields)) };
    (@kind $name:ident $fields:tt) => { Kind::Struct(schema!($fields)) };
    (@size bool) => { 1 };
    (@size int8) => { 1 };
    (@size int16) => { 2 };
    (@size uint16) => { 2 };
    (@size int32) => { 4 };
    (@size int64) => { 8 };
    (@size float64) => { 8 };
    (@size uuid) => { 16 };
}
pub(crate) use schema;
