//! Tests through the public API.

mod avro;
mod avro_json;
mod footprint;
mod generated;
mod json_schema;
mod protobuf;
mod protobuf_json;

use crate::{Format, Frame, Policy, Reference, SCHEMA_BYTES_MAX, Schema, SchemaError, SchemaId};

/// Parses a schema, and checks the properties that hold for every schema.
#[track_caller]
fn parse(format: Format, text: &str, references: &[(&str, &str)]) -> Schema {
    let schema = try_parse(format, text, references).unwrap();
    for text in [schema.canonical(), &schema.normalized()] {
        let again = try_parse(format, text, references).unwrap();
        assert_eq!(again.canonical(), text);
        assert_eq!(again.incompatibilities(&schema, Policy::Strict), []);
    }
    schema
}

fn try_parse(
    format: Format,
    text: &str,
    references: &[(&str, &str)],
) -> Result<Schema, SchemaError> {
    let references: Vec<_> = references
        .iter()
        .map(|&(name, text)| Reference { name, text })
        .collect();
    Schema::parse(format, text, &references)
}

#[track_caller]
fn assert_error<T>(result: Result<T, impl ToString>, expected: &str) {
    let error = result
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default();
    assert!(error.contains(expected), "{error:?} lacks {expected:?}");
}

/// Returns `RULE path` for each incompatibility, or `ok` if there is none.
fn verdict(reader: &Schema, writer: &Schema, policy: Policy) -> String {
    let found = reader.incompatibilities(writer, policy);
    let found: Vec<_> = found
        .iter()
        .map(|each| format!("{} {}", each.rule, each.path))
        .collect();
    if found.is_empty() {
        "ok".to_owned()
    } else {
        found.join(", ").trim().to_owned()
    }
}

/// Checks compatibility cases, one per line as `writer | reader | verdict`. Each schema is
/// `template` with `%` replaced by the text in the line.
fn check_verdicts(format: Format, template: &str, table: &str) {
    for line in table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let [writer, reader] =
            [0, 1].map(|cell| parse(format, &template.replace('%', cells[cell]), &[]));
        assert_eq!(
            verdict(&reader, &writer, Policy::Strict),
            cells[2],
            "{line}"
        );
    }
}

fn validate(schema: &Schema, payload: &[u8]) -> Result<(), crate::PayloadError> {
    schema.validate(&Frame::parse(&[&[0; 5], payload].concat(), None)?)
}

fn decode(schema: &Schema, payload: &[u8]) -> Result<String, crate::PayloadError> {
    schema.decode(&Frame::parse(&[&[0; 5], payload].concat(), None)?)
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, crate::PayloadError> {
    Ok(schema.encode(0, json, None)?.split_off(5))
}

/// Checks that `payload` is shown as `json`, and that `json` gives `payload`.
#[track_caller]
fn assert_form(schema: &Schema, payload: &[u8], json: &str) {
    assert_eq!(decode(schema, payload).unwrap(), json);
    assert_eq!(encode(schema, json).unwrap(), payload);
}

#[track_caller]
fn round_trip(schema: &Schema, json: &str) -> String {
    let record = schema.encode(1, json, None).unwrap();
    schema
        .decode(&Frame::parse(&record, None).unwrap())
        .unwrap()
}

#[test]
fn a_schema_id_in_a_header_takes_precedence_over_the_payload_prefix() {
    let data = [0, 0, 0, 1, 2, 9];
    let frame = Frame::parse(&data, None).unwrap();
    assert_eq!((frame.id, frame.body), (SchemaId::Id(258), &[9][..]));
    let frame = Frame::parse(&data, Some(&[1; 17])).unwrap();
    assert_eq!(frame.id.to_string(), "01010101-0101-0101-0101-010101010101");
    assert_eq!(frame.body, data);
    assert_error(Frame::parse(b"{}", None), "magic byte 0x7b");
    assert_error(Frame::parse(&data[..4], None), "truncated");
}

#[test]
fn references_count_towards_the_size_limit() {
    let padding = " ".repeat(SCHEMA_BYTES_MAX - 1);
    let result = try_parse(Format::Json, "{}", &[("a", &padding)]);
    assert!(matches!(result, Err(SchemaError::TooLarge(_))));
}

#[test]
fn schemas_of_different_formats_are_incompatible() {
    let [avro, json] =
        [Format::Avro, Format::Json].map(|format| parse(format, r#"{"type":"string"}"#, &[]));
    assert_eq!(verdict(&avro, &json, Policy::Strict), "SCHEMA_TYPE_CHANGED");
}
