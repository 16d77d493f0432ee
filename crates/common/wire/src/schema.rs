//! The wire layout of Kafka messages, as static tables that the build script generates.

/// The fields of a message or nested struct, in wire order.
pub(crate) type Schema = &'static [Field];

/// One field of a Kafka message and the versions that contain it.
#[derive(Debug)]
pub(crate) struct Field {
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
    /// An array of structs, each of which takes this many bytes when decoded.
    StructArray(Schema, usize),
}
