//! Fuzzes the Avro, Protobuf and JSON Schema parsers, printers and compatibility checks.

use std::sync::LazyLock;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_schema::{Format, Policy, Schema};

use crate::allocations::within;

const TEXTS: [(Format, &str); 4] = [
    (
        Format::Avro,
        include_str!("../../../../crates/web/schema/testdata/trip.avsc"),
    ),
    (
        Format::Protobuf,
        include_str!("../../../../crates/web/schema/testdata/trip.proto"),
    ),
    (
        Format::Protobuf,
        include_str!("../../../../crates/web/schema/testdata/legacy.proto"),
    ),
    (
        Format::Json,
        include_str!("../../../../crates/web/schema/testdata/trip.json"),
    ),
];
/// This bit of the first byte marks a binary descriptor. The lower bits select a sample.
const DESCRIPTOR: u8 = 4;

/// Schemas that use most features of their formats.
pub static SAMPLES: LazyLock<[Schema; 4]> =
    LazyLock::new(|| TEXTS.map(|(format, text)| Schema::parse(format, text, &[]).unwrap()));

/// Parses the input in the format of the sample that its first byte selects.
pub fn run(input: &[u8]) {
    let Some((&selector, bytes)) = input.split_first() else {
        return;
    };
    let sample = &SAMPLES[usize::from(selector % DESCRIPTOR)];
    let text = match selector & DESCRIPTOR {
        0 => String::from_utf8_lossy(bytes).into_owned(),
        _ => BASE64_STANDARD.encode(bytes),
    };
    // Compiled regular expressions account for most of the 128 MiB.
    within(1024 * text.len() + (128 << 20), || {
        let parse = |text: &str| Schema::parse(sample.format(), text, &[]);
        let schema = match parse(&text) {
            Ok(schema) => schema,
            Err(error) => return assert!(!error.to_string().contains("the parser failed")),
        };
        for text in [schema.canonical(), &schema.normalized()] {
            let again = parse(text).unwrap();
            assert_eq!(again.canonical(), text);
            let found = again.incompatibilities(&schema, Policy::Strict);
            assert!(
                found.iter().all(|each| each.rule == "TOO_COMPLEX"),
                "{found:?}"
            );
        }
        let _ = schema.check_defaults();
        let _ = schema.encode(1, "{}", None);
        schema.incompatibilities(sample, Policy::Strict);
        sample.incompatibilities(&schema, Policy::Lenient);
    });
}

/// The samples as text, and the Protobuf ones also as descriptors.
pub fn seeds() -> Vec<(String, Vec<u8>)> {
    let mut inputs = Vec::new();
    for (selector, sample) in (0..).zip(&*SAMPLES) {
        inputs.push([&[selector], sample.canonical().as_bytes()].concat());
        if let Some(descriptor) = sample.formatted("serialized") {
            inputs.push(
                [
                    vec![selector | DESCRIPTOR],
                    BASE64_STANDARD.decode(descriptor).unwrap(),
                ]
                .concat(),
            );
        }
    }
    inputs
        .into_iter()
        .map(|input| (format!("sample-{}", input[0]), input))
        .collect()
}
