//! Generates valid messages from the schemas, for codec tests and fuzz seeds.

use bytes::{BufMut, Bytes};

use crate::{
    api::Api,
    bounds::Layout,
    codec::Writer,
    schema::{Kind, Schema},
};

/// The tag number of the unknown tagged field that ends every flexible struct in a sample.
pub const UNKNOWN_TAG: usize = 900;

/// Returns every supported version of every client API.
pub fn all_versions() -> impl Iterator<Item = (Api, i16)> {
    Api::ALL.iter().flat_map(|&api| {
        (api.versions().min..=api.versions().max).map(move |version| (api, version))
    })
}

/// Returns a request body in which every field has a pseudo-random value derived from `seed`.
#[must_use]
pub fn sample_request(api: Api, version: i16, seed: u64) -> Bytes {
    sample(api.request_layout(version), seed, false)
}

/// Returns a pseudo-random response, starting after the correlation id in its header.
#[must_use]
pub fn sample_response(api: Api, version: i16, seed: u64) -> Bytes {
    sample(
        api.response_layout(version),
        seed,
        api.has_response_header_tags(version),
    )
}

fn sample(layout: Layout, state: u64, header_tags: bool) -> Bytes {
    let mut out = Writer::new(256, layout.flexible);
    let version = layout.version;
    if header_tags {
        out.tag_count(0);
    }
    Sampler { version, state }.fields(&mut out, layout.schema);
    out.buf.freeze().slice(4..)
}

struct Sampler {
    version: i16,
    state: u64,
}

impl Sampler {
    /// Returns the next number below `bound` from a linear congruential generator.
    fn below(&mut self, bound: u8) -> u8 {
        let product = self.state.wrapping_mul(6_364_136_223_846_793_005);
        self.state = product.wrapping_add(1_442_695_040_888_963_407);
        self.state.to_be_bytes()[0] % bound
    }

    fn fields(&mut self, out: &mut Writer<()>, schema: Schema) {
        let version = self.version;
        let mut tagged = Vec::new();
        for field in schema.iter().filter(|field| field.exists_in(version)) {
            match field.tag {
                Some(tag) => tagged.push((tag as usize, &field.kind)),
                None => self.value(out, &field.kind),
            }
        }
        out.tag_count(tagged.len() + 1);
        for (tag, kind) in tagged {
            out.tag(tag, |out| self.value(out, kind));
        }
        out.tag(UNKNOWN_TAG, |out| out.buf.put_slice(b"??"));
    }

    fn value(&mut self, out: &mut Writer<()>, kind: &Kind) {
        match *kind {
            Kind::Fixed(1) => out.buf.put_u8(1), // Valid as an int8 and as a boolean.
            Kind::Fixed(size) => (0..size).for_each(|_| out.buf.put_u8(self.below(128))),
            Kind::Name | Kind::String => out.string(Some(&"x".repeat(self.below(4).into()))),
            Kind::Bytes => out.bytes(&vec![7; self.below(5).into()].into()),
            Kind::Struct(schema) => self.fields(out, schema),
            Kind::NullableStruct(_) if self.below(2) == 0 => out.buf.put_i8(-1),
            Kind::NullableStruct(schema) => {
                out.buf.put_i8(1);
                self.fields(out, schema);
            }
            Kind::FixedArray(size) => self.array(out, &Kind::Fixed(size)),
            Kind::StringArray => self.array(out, &Kind::String),
            Kind::StructArray(schema, _) => self.array(out, &Kind::Struct(schema)),
        }
    }

    fn array(&mut self, out: &mut Writer<()>, element: &Kind) {
        let count = 1 + self.below(3);
        out.length(Some(count.into()));
        (0..count).for_each(|_| self.value(out, element));
    }
}
