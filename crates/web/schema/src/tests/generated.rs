//! The round trip through JSON, for generated schemas and values. The generators write payloads
//! with encoders of their own, and draw names and values from small sets so that they collide.

mod avro;
mod protobuf;

use proptest::prelude::*;

use super::*;

const PAYLOADS_PER_SCHEMA: usize = 8;

/// The random choices of a generator. Zero is the simplest choice, and follows when they run out,
/// so shrinking the list shrinks the schema and its values.
struct Choices(std::vec::IntoIter<u64>);

impl Choices {
    fn bits(&mut self) -> u64 {
        self.0.next().unwrap_or(0)
    }

    fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.bits() % count as u64).unwrap()
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }

    fn integer(&mut self) -> i64 {
        let any = self.bits().cast_signed();
        self.pick(&[0, 5, -1, any, any >> 32, any >> 50, i64::MIN, i64::MAX])
    }

    fn int32(&mut self) -> i32 {
        let wide = self.integer();
        i32::try_from(wide).unwrap_or((wide >> 32) as i32)
    }

    fn float(&mut self) -> [u8; 4] {
        let any = f32::from_bits(self.int32().cast_unsigned());
        let any = if any.is_nan() { f32::NAN } else { any };
        let options = [0.0, -0.0, 5.0, 0.1, any, f32::MAX, f32::INFINITY, f32::NAN];
        self.pick(&options).to_le_bytes()
    }

    fn double(&mut self) -> [u8; 8] {
        let any = f64::from_bits(self.bits());
        let any = if any.is_nan() { f64::NAN } else { any };
        let options = [0.0, -0.0, 5.0, 0.1, any, 1e21, f64::NEG_INFINITY, f64::NAN];
        self.pick(&options).to_le_bytes()
    }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}

fn zigzag(value: i64) -> Vec<u8> {
    let magnitude = if value < 0 { !value } else { value }.cast_unsigned();
    varint(2 * magnitude + u64::from(value < 0))
}

fn check(format: Format, (text, payloads): (String, Vec<Vec<u8>>)) {
    let schema = try_parse(format, &text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"));
    for payload in payloads {
        let json = decode(&schema, &payload);
        let json = json.unwrap_or_else(|error| panic!("{error}: {payload:?} of {text}"));
        serde_json::from_str::<serde::de::IgnoredAny>(&json).unwrap();
        assert_eq!(encode(&schema, &json), Ok(payload), "{json} of {text}");
    }
}

fn choices() -> impl Strategy<Value = Vec<u64>> {
    prop::collection::vec(any::<u64>(), 0..1000)
}

proptest! {
    #[test]
    fn the_json_of_an_avro_payload_gives_the_same_bytes(choices in choices()) {
        check(Format::Avro, avro::generate(&mut Choices(choices.into_iter())));
    }

    #[test]
    fn the_json_of_a_protobuf_payload_gives_the_same_bytes(choices in choices()) {
        check(Format::Protobuf, protobuf::generate(&mut Choices(choices.into_iter())));
    }
}
