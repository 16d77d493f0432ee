//! The JSON form of Protobuf payloads.

use super::*;

fn proto3(text: &str) -> Schema {
    let files = [
        "any",
        "timestamp",
        "duration",
        "field_mask",
        "struct",
        "wrappers",
    ];
    let imports = files.map(|file| format!("import 'google/protobuf/{file}.proto';"));
    let text = text.replace('$', "google.protobuf.");
    let text = format!(
        "syntax = 'proto3'; package shop; {} {text}",
        imports.concat()
    );
    parse(Format::Protobuf, &text, &[])
}

fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    prost::encoding::encode_varint(value.len() as u64, &mut bytes);
    [&bytes, value].concat()
}

/// Checks the JSON of a message of the type `name`, in a message that has another field.
#[track_caller]
fn assert_field(name: &str, message: &[u8], json: &str) {
    let schema = proto3(&format!(
        "message M {{ int32 id = 1; {name} f = 2; }} message Paid {{ int64 order = 1; }}"
    ));
    let payload = [&b"\0\x08\x01"[..], &field(2, message)].concat();
    assert_form(&schema, &payload, &format!(r#"{{"id":1,"f":{json}}}"#));
}

#[test]
fn a_message_other_than_the_first_names_its_type() {
    let schema = proto3("message Paid { int64 order = 1; } message Refunded { int64 order = 1; }");
    let refunded = r#"{"@type":"shop.Refunded","order":7}"#;
    assert_form(&schema, b"\0\x08\x07", r#"{"order":7}"#);
    assert_form(&schema, b"\x02\x02\x08\x07", refunded);
    for json in [refunded, r#"{"order":7}"#] {
        assert_eq!(
            schema.encode(0, json, Some("Refunded")).unwrap()[5..],
            *b"\x02\x02\x08\x07"
        );
    }
    assert_error(
        schema.encode(0, refunded, Some("Paid")),
        "@type: the value is a shop.Refunded, but the message shop.Paid was requested",
    );
    assert_error(encode(&schema, r#"{"@type":"Lost"}"#), "no message Lost");
    assert_error(encode(&schema, r#"{"@type":1}"#), "expected a message name");
}

#[test]
fn a_well_known_type_may_be_the_payload_unless_it_has_other_fields() {
    let text = "syntax = 'proto3'; package google.protobuf;
        message Any { string type_url = 1; bytes value = 2; }
        message StringValue { string value = 1; }
        message Timestamp { string text = 1; }";
    let schema = parse(Format::Protobuf, text, &[]);
    assert_form(
        &schema,
        b"\x02\x02\x0a\x01x",
        r#"{"@type":"google.protobuf.StringValue","value":"x"}"#,
    );
    assert_form(
        &schema,
        b"\x02\x04\x0a\x01x",
        r#"{"@type":"google.protobuf.Timestamp","text":"x"}"#,
    );
    assert_form(
        &schema,
        b"\0\x0a\x09Timestamp",
        r#"{"@type":"google.protobuf.Any","value":{"@type":"Timestamp","@base64":""}}"#,
    );
}

#[test]
fn an_any_keeps_its_bytes_if_its_type_is_unknown_or_they_are_not_valid() {
    let any = |url: &str, payload: &[u8]| [field(1, url.as_bytes()), field(2, payload)].concat();
    for (url, payload, members) in [
        ("x/shop.Paid", &b"\x08\x07"[..], r#""order":7"#),
        ("x/google.protobuf.Duration", b"\x08\x07", r#""value":"7s""#),
        ("x/shop.Other", b"\x08\x07", r#""@base64":"CAc=""#),
        ("x/shop.Paid", b"\x08", r#""@base64":"CA==""#),
    ] {
        assert_field(
            "$Any",
            &any(url, payload),
            &format!(r#"{{"@type":"{url}",{members}}}"#),
        );
    }
    assert_field("$Any", b"", "{}");
}

#[test]
fn an_any_may_be_large_or_nested_beyond_the_limit() {
    let schema = proto3("message M { $Any any = 1; bytes data = 2; }");
    let wrap = |inner: Vec<u8>| field(1, &[field(1, b"x/shop.M"), field(2, &inner)].concat());
    let large = wrap(field(2, &vec![7; 2 << 20]));
    let deep = (0..100).fold(field(2, b"x"), |inner, _| wrap(inner));
    for message in [large, deep] {
        let payload = [vec![0], message].concat();
        assert!(encode(&schema, &decode(&schema, &payload).unwrap()) == Ok(payload));
    }
}

#[test]
fn well_known_types_have_their_standard_form() {
    assert_field(
        "$Timestamp",
        b"\x08\x01\x10\xc0\x84\x3d",
        r#""1970-01-01T00:00:01.001Z""#,
    );
    assert_field(
        "$Timestamp",
        b"\x08\xff\x82\xd1\xff\xaf\x07",
        r#""9999-12-31T23:59:59Z""#,
    );
    assert_field(
        "$Duration",
        b"\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        r#""-0.000000001s""#,
    );
    assert_field("$FieldMask", b"\x0a\x05a_b.c\x0a\x01d", r#""aB.c,d""#);
    assert_field("$Int64Value", b"", "0");
    assert_field("$Value", b"\x08\0", "null");
    assert_field(
        "$Struct",
        b"\x0a\x0b\x0a\x01a\x12\x06\x32\x04\x0a\x02\x20\x01",
        r#"{"a":[true]}"#,
    );
}

#[test]
fn a_value_without_a_standard_form_shows_its_fields() {
    assert_field(
        "$Timestamp",
        b"\x08\x80\x83\xd1\xff\xaf\x07",
        r#"{"seconds":253402300800,"nanos":0}"#,
    );
    assert_field(
        "$Duration",
        b"\x08\x01\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        r#"{"seconds":1,"nanos":-1}"#,
    );
    assert_field("$FieldMask", b"\x0a\x02aB", r#"{"paths":["aB"]}"#);
    assert_field(
        "$Value",
        b"\x11\0\0\0\0\0\0\xf8\x7f",
        r#"{"@Value":{"number_value":"NaN"}}"#,
    );
    assert_field("$Value", b"", r#"{"@Value":{}}"#);
    assert_field(
        "$Struct",
        b"\x0a\x0c\x0a\x06@Value\x12\x02\x08\0",
        r#"{"@Struct":{"fields":{"@Value":null}}}"#,
    );
    assert_field("string", b"\xff", r#"{"@base64":"/w=="}"#);
    assert_field(
        "map<string, int32>",
        b"\x0a\x01\xff\x10\x02",
        r#"[{"key":{"@base64":"/w=="},"value":2}]"#,
    );
}

#[test]
fn presence_groups_extensions_and_unknown_enum_numbers_are_kept() {
    let schema = proto3(
        "message M { optional int32 a = 1; oneof o { bool b = 2; M m = 3; } float f = 4; E e = 5; } enum E { A = 0; }",
    );
    assert_form(&schema, b"\0", r#"{"f":0.0,"e":"A"}"#);
    assert_form(
        &schema,
        b"\0\x08\0\x10\0\x25\0\0\0\x80\x28\x09",
        r#"{"a":0,"b":false,"f":-0.0,"e":9}"#,
    );
    let legacy = parse(
        Format::Protobuf,
        include_str!("../../testdata/legacy.proto"),
        &[],
    );
    assert_form(
        &legacy,
        b"\0\x08\0\x2b\x32\x01i\x2c\xa2\x06\x02\x01\x02",
        r#"{"id":0,"line":[{"item":"i"}],"[marks]":[1,2]}"#,
    );
}

#[test]
fn a_payload_in_an_unusual_encoding_has_the_value_that_parsers_give_it() {
    let schema = proto3(
        "message M { int32 a = 1; repeated int32 r = 2; N n = 3; oneof o { N x = 4; bool y = 5; } map<int32, string> m = 6; }
        message N { optional int32 p = 1; optional int32 q = 2; }",
    );
    let payload = [
        &b"\0\x32\x05\x08\x02\x12\x01a\x32\0\x32\x05\x12\x01b\x08\x02"[..],
        b"\x10\x01\x08\x01\x12\x02\x02\x03\x08\x02",
        b"\x1a\x02\x08\x01\x7b\x08\x01\x7c\x1a\x02\x10\x02",
        b"\x22\x02\x08\x01\x28\x01\x22\x02\x10\x02",
    ];
    assert_eq!(
        decode(&schema, &payload.concat()).unwrap(),
        r#"{"a":2,"r":[1,2,3],"n":{"p":1,"q":2},"x":{"q":2},"m":{"2":"b","0":""}}"#
    );
    let required = "message M { map<bool, N> m = 1; } message N { required bool b = 1; }";
    assert_form(
        &parse(Format::Protobuf, required, &[]),
        b"\0\x0a\x02\x08\x01",
        r#"{"m":[{"key":true}]}"#,
    );
}

#[test]
fn input_may_use_the_variants_of_the_standard_mapping() {
    let schema = proto3(
        "message M { int64 big_id = 1; repeated double d = 2; bytes b = 3; $Timestamp t = 4; M m = 5; }",
    );
    assert_eq!(
        round_trip(
            &schema,
            r#"{"m":null,"t":"1970-01-01T00:59:59.5+01:00","b":"-_8","d":["1.5",2],"bigId":"9.007199254740993e15"}"#
        ),
        r#"{"big_id":9007199254740993,"d":[1.5,2.0],"b":"+/8=","t":"1969-12-31T23:59:59.500Z"}"#
    );
    let crossed = "message M { optional int32 a = 1 [json_name = 'b']; optional int32 b = 2 [json_name = 'c']; }";
    assert_form(
        &parse(Format::Protobuf, crossed, &[]),
        b"\0\x10\x01",
        r#"{"b":1}"#,
    );
}

#[test]
fn input_that_is_ambiguous_or_would_be_altered_is_refused() {
    let schema = proto3(
        "message M { int32 an_id = 1; oneof o { bool x = 2; bool y = 3; } map<int32, bool> m = 4; float f = 5;
            $Any any = 6; $Timestamp t = 7; $Duration d = 8; $FieldMask k = 9; E e = 10; bytes b = 11; }
        enum E { A = 0; }",
    );
    for (json, expected) in [
        (r#"{"an_id":1,"an_id":2}"#, r#"the key "an_id" is repeated"#),
        (r#"{"an_id":1,"anId":2}"#, "anId: an_id is the same field"),
        (r#"{"x":true,"y":true}"#, "y: x is in the same oneof"),
        (
            r#"{"m":{"1":true,"01":false}}"#,
            "m.01: the key is repeated",
        ),
        (r#"{"m":{"1":null}}"#, "m.1: expected bool, found null"),
        (r#"{"an_id":1.5}"#, "an_id: expected int32, found 1.5"),
        (r#"{"an_id":2147483648}"#, "expected int32"),
        (r#"{"f":1e39}"#, "expected float"),
        (r#"{"e":"B"}"#, "e: shop.E has no value B"),
        (r#"{"b":"?"}"#, "b: invalid base64"),
        (r#"{"other":1}"#, "other: the schema has no such field"),
        (r#"{"any":{"order":7}}"#, r#"any: an Any needs "@type""#),
        (
            r#"{"any":{"@type":"x/Lost","order":7}}"#,
            r#"does not define "x/Lost""#,
        ),
        (
            r#"{"any":{"@type":"x/google.protobuf.Duration"}}"#,
            r#"and "value""#,
        ),
        (
            r#"{"t":"2026-01-31T12:00:00"}"#,
            "t: expected a google.protobuf.Timestamp",
        ),
        (r#"{"d":"315576000001s"}"#, "such as 1.5s"),
        (r#"{"k":"a_b"}"#, "such as user.displayName"),
    ] {
        assert_error(encode(&schema, json), expected);
    }
}
