//! Protobuf. `tests/features/schemas` also compares descriptors and payloads with Google's library.

use super::*;

const TRIP: &str = include_str!("../../testdata/trip.proto");
const LEGACY: &str = include_str!("../../testdata/legacy.proto");

fn proto(text: &str) -> Schema {
    parse(Format::Protobuf, text, &[])
}

#[test]
fn compatibility_checks_give_the_verdicts_in_the_test_data() {
    check_verdicts(
        Format::Protobuf,
        "message M { % }",
        include_str!("../../testdata/protobuf-verdicts.txt"),
    );
    assert_eq!(
        verdict(&proto("package a;"), &proto("package b;"), Policy::Strict),
        "PACKAGE_CHANGED"
    );
}

/// Covers maps and proto3 `optional`; see <https://github.com/Aiven-Open/karapace/issues/1319> and
/// issue 913 there.
#[test]
fn a_serialized_descriptor_has_the_same_canonical_text_as_its_source() {
    for text in [TRIP, LEGACY] {
        let schema = proto(&text.replace(".air.", "").replace(";\n", "; // {\n"));
        assert_eq!(schema.canonical(), text);
        assert_eq!(
            proto(&schema.formatted("serialized").unwrap()).canonical(),
            text
        );
    }
    let plain = proto(LEGACY).formatted("ignore_extensions").unwrap();
    assert!(
        !plain.contains("exten") && !plain.contains("message_meta"),
        "{plain}"
    );
}

#[test]
fn an_explicit_map_entry_message_is_printed_as_a_map_field() {
    let entry = "message AEntry { option map_entry = true; string key = 1; bool value = 2; }";
    let schema = proto(&format!(
        "syntax = 'proto3'; message M {{ repeated AEntry a = 1; {entry} }}"
    ));
    assert!(
        schema
            .canonical()
            .ends_with("{\n  map<string, bool> a = 1;\n}\n")
    );
}

#[test]
fn an_incompatible_change_in_an_imported_message_is_reported() {
    let with = |import| {
        parse(
            Format::Protobuf,
            "import 'a'; message M { optional A a = 1; }",
            &[("a", import)],
        )
    };
    let old = with("message A { optional bool x = 1; } message Unused {}");
    let new = with("message A { optional float x = 1; }");
    assert_eq!(
        verdict(&new, &old, Policy::Strict),
        "FIELD_SCALAR_KIND_CHANGED A.x"
    );
}

#[test]
fn a_change_of_values_is_reported_behind_two_imports() {
    let with = |inner| {
        parse(
            Format::Protobuf,
            "import 'a'; message M { optional A a = 1; }",
            &[
                ("b", inner),
                (
                    "a",
                    "import 'b'; message A { map<bool, B> b = 1; optional E e = 2; }",
                ),
            ],
        )
    };
    let old = with("message B { optional int64 x = 1; } enum E { PAID = 0; REFUNDED = 1; }");
    let new = with("message B { optional int32 x = 1; } enum E { REFUNDED = 0; PAID = 1; }");
    assert_eq!(
        verdict(&new, &old, Policy::Strict),
        "VALUE_CHANGED A.e, VALUE_CHANGED B.x"
    );
}

#[test]
fn one_well_known_type_cannot_replace_another() {
    let with = |file: &str, name: &str| {
        proto(&format!(
            "syntax = 'proto3'; import 'google/{file}.proto'; message M {{ google.{name} a = 1; }}"
        ))
    };
    let timestamp = with("protobuf/timestamp", "protobuf.Timestamp");
    let duration = with("protobuf/duration", "protobuf.Duration");
    assert_eq!(
        verdict(&duration, &timestamp, Policy::Strict),
        "FIELD_NAMED_TYPE_CHANGED M.a"
    );
    let day = with("type/dayofweek", "type.DayOfWeek");
    let month = with("type/month", "type.Month");
    assert_eq!(verdict(&month, &day, Policy::Strict), "VALUE_CHANGED M.a");
}

#[test]
fn public_imports_are_transitive_and_others_are_not() {
    let with = |forwarder| {
        let references = [
            ("a", "message A {}"),
            ("b", "import public 'a';"),
            ("c", forwarder),
        ];
        try_parse(
            Format::Protobuf,
            "import 'c'; message M { optional A a = 1; }",
            &references,
        )
    };
    with("import public 'b';").unwrap();
    assert_error(with("import 'b';"), "A is not defined");
}

#[test]
fn confluent_meta_options_may_be_used_without_importing_their_file() {
    let option = r#"[(confluent.field_meta) = { params: { key: "scale", value: "2" } }]"#;
    let listed = option
        .replace("params: {", "params: [{")
        .replace("} }", "}] }");
    let schema = proto(&format!(
        "syntax = 'proto3'; message M {{ bytes a = 1 {listed}; }}"
    ));
    assert!(schema.canonical().contains(option) && !schema.canonical().contains("import"));
    assert_eq!(
        proto(&schema.formatted("serialized").unwrap()).canonical(),
        schema.canonical()
    );
}

#[test]
fn edition_features_affect_how_payloads_are_read() {
    let schema = proto(
        "edition = '2024';
        option features = { field_presence: IMPLICIT message_encoding: DELIMITED };
        message M {
          int32 id = 1 [features.field_presence = LEGACY_REQUIRED];
          N part = 2;
          string raw = 3 [features.utf8_validation = NONE];
          repeated int32 packed = 4;
          map<bool, N> parts = 5;
          int32 absent = 6 [features.field_presence = EXPLICIT];
          local message N {}
        }",
    );
    let value = r#"{"id":0,"part":{},"raw":"","packed":[1],"parts":{}}"#;
    assert_eq!(round_trip(&schema, value), value);
    assert_eq!(
        schema.encode(1, value, None).unwrap()[6..],
        *b"\x08\0\x13\x14\x22\x01\x01"
    );
    assert_eq!(
        validate(&schema, b"\0\x08\0\x1a\x01\xff\x2a\x02\x12\0"),
        Ok(())
    );
    assert_error(validate(&schema, b"\0"), "id: the required");
    assert_error(validate(&schema, b"\0\x08\0\x12\0"), "part: expected");
}

#[test]
fn compatibility_across_syntaxes_depends_on_the_wire_encoding() {
    let old = proto("message M { required int32 a = 1; optional group G = 2 {} }");
    let edition = |first, second| {
        proto(&format!(
            "edition = '2023'; message M {{ int32 a = 1 {first}; G g = 2 {second}; message G {{}} }}"
        ))
    };
    let same = edition(
        "[features.field_presence = LEGACY_REQUIRED]",
        "[features.message_encoding = DELIMITED]",
    );
    assert_eq!(verdict(&same, &old, Policy::Strict), "ok");
    assert_eq!(verdict(&old, &same, Policy::Strict), "ok");
    assert_eq!(
        verdict(&old, &edition("", ""), Policy::Strict),
        "FIELD_KIND_CHANGED M.g, REQUIRED_FIELD_ADDED M.a"
    );
}

#[test]
fn options_are_limited_in_depth_and_printed_size() {
    let name = "n".repeat(500);
    let with = |value: &str| {
        let text = format!(
            "import 'google/protobuf/descriptor.proto'; option (m) = {value};
            message M {{ optional M m = 1; repeated bool {name} = 2; }}
            extend google.protobuf.FileOptions {{ optional M m = 1000; }}"
        );
        try_parse(Format::Protobuf, &text, &[])
    };
    let nested = |levels| "{ m ".repeat(levels) + "{}" + &"}".repeat(levels);
    with(&nested(64)).unwrap();
    assert_error(with(&nested(65)), "64 levels");
    assert_error(
        with(&format!("{{ {name}: [{}t] }}", "t,".repeat(2200))),
        "bytes in canonical form",
    );
}

#[test]
fn invalid_schemas_are_explained() {
    for (text, expected) in [
        (
            "message M {\n  optional X x = 1;\n}",
            "M.x: X is not defined",
        ),
        (
            "message M {\n  optional X x = y;\n}",
            "2:18: expected an integer",
        ),
        ("message M {", "end of file"),
        ("import 'Cargo.toml';", "no reference has this name"),
        ("import 'loop';", "cycle"),
        ("////", "neither a .proto file nor"),
        ("", "empty"),
        ("message M { reserved 1 to 2, 2; }", "overlap"),
        (&("message M {".repeat(33) + &"}".repeat(33)), "32 levels"),
        (&"message M {".repeat(40), "34 levels"),
        (
            "edition = '2023'; message M { int32 a = 1 [packed = true]; }",
            "editions replace",
        ),
        (
            "option features.field_presence = IMPLICIT;",
            "only editions",
        ),
        (&format!("message {} {{}}", "M".repeat(513)), "512 bytes"),
    ] {
        assert_error(
            try_parse(Format::Protobuf, text, &[("loop", "import 'loop';")]),
            expected,
        );
    }
}

#[test]
fn json_that_is_encoded_and_decoded_again_is_unchanged() {
    let value = concat!(
        r#"{"id":9007199254740993,"cabin":"ECONOMY","legs":[{"origin":"EWR","delays":[-1,2]}],"#,
        r#""weights":{"a":0.5},"code":"AP8=","start":"2013-01-01T05:00:00Z"}"#
    );
    let schema = proto(TRIP);
    assert_eq!(round_trip(&schema, value), value);
    assert_error(
        schema.encode(1, &value.replace("-1", "true"), None),
        "legs[0].delays[0]: ",
    );
}

#[test]
fn message_indexes_count_map_entries_and_survive_normalization() {
    for schema in [proto(TRIP), proto(&proto(TRIP).normalized())] {
        let record = schema.encode(1, r#"{"row":7}"#, Some("Trip.Seat")).unwrap();
        assert_eq!(record[5..8], [4, 0, 4]);
        let frame = Frame::parse(&record[8..], Some(&record[..8])).unwrap();
        assert_eq!(schema.record_name(&frame).unwrap(), "air.Trip.Seat");
        assert_eq!(
            schema.decode(&frame).unwrap(),
            r#"{"@type":"air.Trip.Seat","row":7}"#
        );
    }
}

#[test]
fn a_damaged_payload_is_rejected_with_the_path_of_the_field() {
    let trip = proto(TRIP);
    let order = proto(LEGACY);
    assert_eq!(
        validate(&trip, b"\0\x78\x01\x22\x02\x10\x01"),
        Ok(()),
        "unknown and unpacked fields"
    );
    assert_error(
        validate(&trip, b"\0\x22\0\x22\x03\x0a\x01\xff"),
        "legs[1].origin: the string",
    );
    assert_error(validate(&trip, b"\0\x0a\0"), "id: expected int64");
    assert_error(
        validate(&trip, b"\0\x22\x03\x12\x01\x80"),
        "legs[0].delays: the payload is truncated",
    );
    assert_error(validate(&trip, b"\x02\x02"), "no message at index 1");
    assert_error(validate(&trip, b"\0\0"), "tag is invalid");
    assert_error(
        validate(&trip, &[vec![0], vec![0x7b; 64]].concat()),
        "too deeply",
    );
    assert_eq!(validate(&order, b"\0\x08\x01\x2b\x32\0\x2c"), Ok(()));
    assert_error(
        validate(&order, b"\0\x08\x01\x2b\x2c"),
        "line[0].item: the required",
    );
}

#[test]
fn conversion_is_limited_by_the_fields_and_extensions_that_it_visits() {
    let fields = |first| {
        (first..first + 300)
            .map(|n| format!("optional bool f{n} = {n};"))
            .collect::<String>()
    };
    let narrow = "message M { repeated M m = 1; extensions 2 to max; }";
    let wide = format!("message M {{ repeated M m = 1; {} }}", fields(2));
    let extended = format!("{narrow} extend M {{ {} }}", fields(2));
    for (text, count) in [(wide, 1 << 18), (extended, 1 << 18)] {
        let record = [vec![0; 6], [0x0a, 0].repeat(count)].concat();
        assert_error(
            proto(&text).decode(&Frame::parse(&record, None).unwrap()),
            "too large",
        );
    }
}

#[test]
fn a_payload_with_very_many_messages_validates_but_is_not_converted_to_json() {
    let schema = proto("message M { repeated M m = 1; }");
    let record = [vec![0; 6], [0x0a, 0].repeat(1 << 20)].concat();
    let frame = Frame::parse(&record, None).unwrap();
    assert_eq!(schema.validate(&frame), Ok(()));
    assert_error(schema.decode(&frame), "too large");
}
