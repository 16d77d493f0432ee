//! Writes records and reads them back.

use bytes::Bytes;
use ottla_records::{Header, Record};
use ottla_schema::{Format, Schema, SchemaId};
use proptest::{collection::vec, option, prelude::*};

use crate::{Form, InputRecord, Line, Part, TextError, Timestamp, identifier};

const PROTO: &str = r#"syntax = "proto3"; message Paid { int64 order = 1; int64 cents = 2; }
    message Refunded { int64 order = 1; }"#;

fn value(bytes: &[u8]) -> Record<'_> {
    Record {
        offset: 7,
        timestamp: 1000,
        key: None,
        value: Some(bytes),
        headers: Vec::new(),
    }
}

fn write(record: &Record<'_>, key: Form<'_>, value: Form<'_>) -> String {
    let mut out = Vec::new();
    let line = Line {
        topic: Some("t"),
        partition: 3,
        leader_epoch: None,
        record,
        key,
        value,
    };
    line.write(&mut out);
    String::from_utf8(out).unwrap()
}

fn write_decoded(schema: &Schema, record: &Record<'_>) -> String {
    let json = schema.decode(&Part::Value.frame(record).unwrap()).unwrap();
    write(record, Form::Text, Form::Decoded(schema, &json))
}

fn read_value(schema: &Schema, line: &str) -> Result<Option<Bytes>, TextError> {
    let input = InputRecord::parse(line.as_bytes())?;
    input.value.encode(schema, Part::Value, &input.headers)
}

/// Any bytes, and texts that are JSON or nearly so.
fn data() -> impl Strategy<Value = Option<Vec<u8>>> {
    let json = r#"[ \n\r\t\x0c]?(null|17|"a"|\[( |\n|1\.10|null)?\]|\{(\r\n)?("a":( |\n)?1E400)?\})[ \n\x0c]?"#;
    option::of(prop_oneof![
        vec(any::<u8>(), 0..12),
        any::<String>().prop_map(String::into_bytes),
        json.prop_map(String::into_bytes),
    ])
}

proptest! {
    #[test]
    fn any_record_is_read_back_unchanged(
        key in data(),
        value in data(),
        headers in vec((any::<String>(), data()), 0..3),
        timestamp: i64,
        form in prop::sample::select(vec![0, 1, 2]),
    ) {
        let form = [Form::Text, Form::Base64, Form::Embedded][form];
        let borrowed = headers.iter().map(|(key, value)| Header {
            key: key.as_bytes(),
            value: value.as_deref(),
        });
        let record = Record {
            offset: 0,
            timestamp,
            key: key.as_deref(),
            value: value.as_deref(),
            headers: borrowed.collect(),
        };
        let line = write(&record, form, form);
        prop_assert!(!line.contains(['\r', '\n']));
        let input = InputRecord::parse(line.as_bytes()).unwrap();
        prop_assert_eq!(input.key.unwrap().into_bytes().unwrap(), key.map(Bytes::from));
        prop_assert_eq!(input.value.into_bytes().unwrap(), value.map(Bytes::from));
        let expected = headers.into_iter().map(|(key, value)| (key, value.map(Bytes::from)));
        prop_assert_eq!(input.headers, Vec::from_iter(expected));
        prop_assert_eq!(input.timestamp, Some(Timestamp::Stored(timestamp)));
        prop_assert_eq!(input.partition, Some(3));
    }

    /// Short random payloads have unknown and repeated fields, overlong numbers and split blocks.
    #[test]
    fn any_payload_that_decodes_is_read_back_unchanged(
        payloads in vec(vec(prop::sample::select(vec![0u8, 1, 2, 3, 8, 16, 24, 0x80]), 0..7), 200),
        id in prop::sample::select(vec![SchemaId::Id(9), SchemaId::Guid([7; 16])]),
    ) {
        for (format, text) in [
            (Format::Protobuf, PROTO),
            (Format::Avro, r#"["null", "int", "long", {"type": "array", "items": "int"}]"#),
        ] {
            let schema = Schema::parse(format, text, &[]).unwrap();
            for payload in &payloads {
                let data = [identifier(id), payload.clone()].concat();
                let record = value(&data);
                if schema.decode(&Part::Value.frame(&record).unwrap()).is_ok() {
                    let line = write_decoded(&schema, &record);
                    let read = read_value(&schema, &line).unwrap();
                    prop_assert_eq!(read.as_deref(), Some(&data[..]), "{}", line);
                }
            }
        }
    }
}

#[test]
fn a_line_distinguishes_null_text_and_binary() {
    let mut record = value(b"\xff");
    let header = |key, value| Header { key, value };
    record.headers = vec![header(b"h", Some(&b"a\nb"[..])), header(b"\xff", None)];
    let line = write(&record, Form::Text, Form::Text);
    assert_eq!(
        line,
        r#"{"topic":"t","partition":3,"offset":7,"timestamp":1000,"key":null,"value_base64":"/w==","headers":[{"key":"h","value":"a\nb"},{"key_base64":"/w==","value":null}]}"#
    );
    let error = InputRecord::parse(line.as_bytes()).unwrap_err();
    assert!(error.to_string().contains("not UTF-8"), "{error}");
}

#[test]
fn only_valid_objects_and_arrays_are_embedded_and_numbers_keep_their_digits() {
    for (text, expected) in [
        (r#"{"z":10.10, "a":1E400}"#, r#"{"z":10.10, "a":1E400}"#),
        ("[1,\n2]\n", r#"[1, 2],"value_base64":"WzEsCjJdCg==""#),
        ("[\"a\nb\"]", r#""[\"a\nb\"]""#),
        ("null", r#""null""#),
        ("17", r#""17""#),
    ] {
        let line = write(&value(text.as_bytes()), Form::Text, Form::Embedded);
        assert!(line.ends_with(&format!("\"value\":{expected}}}")), "{line}");
    }
}

#[test]
fn a_usual_payload_needs_no_base64_even_if_a_header_has_its_id() {
    for (format, text, prefix, payload) in [
        (Format::Avro, r#"["null","int"]"#, &[][..], &b"\0"[..]),
        (Format::Protobuf, PROTO, &[0], b"\x08\x07"),
        (Format::Json, "{}", &[], br#"{"a": 1.0}"#),
    ] {
        let schema = Schema::parse(format, text, &[]).unwrap();
        let id = [&identifier(SchemaId::Guid([7; 16])), prefix].concat();
        let framed = [&identifier(SchemaId::Id(1)), prefix, payload].concat();
        let mut with_header = value(payload);
        with_header.headers.push(Header {
            key: Part::Value.id_header().as_bytes(),
            value: Some(&id),
        });
        for record in [value(&framed), with_header] {
            let line = write_decoded(&schema, &record);
            let object: serde_json::Value = serde_json::from_str(&line).unwrap();
            assert_eq!(object.get("value_base64"), None, "{line}");
            assert_eq!(read_value(&schema, &line).unwrap().as_deref(), record.value);
        }
    }
}

#[test]
fn an_edit_is_refused_while_the_line_still_has_the_old_bytes() {
    let schema = Schema::parse(Format::Protobuf, PROTO, &[]).unwrap();
    // Field 3 is unknown to the schema.
    let data = b"\0\0\0\0\x01\0\x08\x07\x18\x01";
    let line = write_decoded(&schema, &value(data));
    let reformatted = line.replace(r#""order":7"#, r#" "order" : 7 "#);
    assert_ne!(reformatted, line);
    assert_eq!(
        read_value(&schema, &reformatted).unwrap().unwrap(),
        data[..]
    );
    let edited = read_value(&schema, &line.replace(r#""order":7"#, r#""order":8"#));
    assert!(matches!(edited, Err(TextError::Edited("value"))));
}

#[test]
fn an_id_that_means_another_type_in_this_registry_is_refused() {
    let [paid, refunded] = ["Paid", "Refunded"].map(|name| {
        let fields = r#"[{"name":"order","type":"long"}]"#;
        let text = format!(r#"{{"type":"record","name":"{name}","fields":{fields}}}"#);
        Schema::parse(Format::Avro, &text, &[]).unwrap()
    });
    let line = write_decoded(&refunded, &value(b"\0\0\0\0\x01\x0e"));
    let error = read_value(&paid, &line).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the line names Refunded, but schema 1 of this registry gives Paid"
    );
}

#[test]
fn json_keeps_the_bytes_of_keys_values_and_headers() {
    for text in [
        r#"{"z":1, "price":10.10,"wei":123456789012345678901,"z":"\u00f6"}"#,
        "1E400",
        "-0.0",
    ] {
        let object = format!(r#"{{"z":{text},"a":{text},"z":{text}}}"#);
        let list = ["z", "a", "z"].map(|key| format!(r#"{{"key":"{key}","value":{text}}}"#));
        for headers in [object, format!("[{}]", list.join(","))] {
            let line = format!(r#"{{"key": {text} ,"value":{text},"headers":{headers}}}"#);
            let input = InputRecord::parse(line.as_bytes()).unwrap();
            let bytes = Some(Bytes::from(text));
            assert_eq!(input.key.unwrap().into_bytes().unwrap(), bytes);
            assert_eq!(input.value.into_bytes().unwrap(), bytes);
            let expected = ["z", "a", "z"].map(|key| (key.to_owned(), bytes.clone()));
            assert_eq!(input.headers, expected);
        }
    }
}
