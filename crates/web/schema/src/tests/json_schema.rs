//! Tests of JSON Schema: compatibility, references, validation and limits.

use serde_json::json;

use super::*;

fn schema(text: &str) -> Schema {
    parse(Format::Json, text, &[])
}

#[test]
fn compatibility_checks_give_the_verdicts_in_the_test_data() {
    check_verdicts(
        Format::Json,
        r#"{"properties":{"f":{%}}}"#,
        include_str!("../../testdata/json-verdicts.txt"),
    );
}

#[test]
fn the_lenient_policy_only_allows_adding_and_removing_optional_properties() {
    let old = schema(r#"{"properties":{"a":{"type":"null"}}}"#);
    let new = r#"{"properties":{"b":{"type":"string"}},"additionalProperties":false}"#;
    assert_eq!(verdict(&schema(new), &old, Policy::Lenient), "ok");
    assert_eq!(
        verdict(&schema(&new.replace('b', "a")), &old, Policy::Lenient),
        "TYPE_NARROWED a"
    );
}

#[test]
fn only_normalization_reorders_members() {
    let schema = schema(r#"{ "type": "number", "maximum": 1.50 }"#);
    assert_eq!(schema.canonical(), r#"{"type":"number","maximum":1.50}"#);
    assert_eq!(schema.normalized(), r#"{"maximum":1.50,"type":"number"}"#);
}

/// A `$ref` must never be fetched from the network; see
/// <https://github.com/Apicurio/apicurio-registry/pull/9271>.
#[test]
fn references_resolve_only_to_registered_schemas() {
    for name in ["a.json", "../types/a.json", "https://example.com/a.json"] {
        for mut root in [json!({}), json!({"$id": "http://example.org/x/root"})] {
            root["items"] = json!({"$ref": name});
            let text = root.to_string();
            let with = |b| {
                parse(
                    Format::Json,
                    &text,
                    &[("b", b), (name, r##"{"$ref":"b#/x"}"##)],
                )
            };
            let old = with(r#"{"x":{}}"#);
            let new = with(r#"{"x":{"type":"null"}}"#);
            assert_error(validate(&new, b"[null,1]"), "[1]: ");
            assert_eq!(verdict(&new, &old, Policy::Strict), "TYPE_NARROWED []");
            assert_error(try_parse(Format::Json, &text, &[]), "not fetched");
        }
    }
}

#[test]
fn invalid_schemas_are_explained() {
    for (text, expected) in [
        (json!(1), "object or a boolean"),
        (json!({"items": {"type": "text"}}), "#/items"),
        (json!({"pattern": "("}), "regex"),
        (json!({"$ref": "#/missing"}), "/missing"),
        (json!({"$ref": "#"}), "refers to itself"),
        (
            (0..16).fold(json!({}), |inner, _| json!({"not": inner})),
            "16 chained",
        ),
        (json!({"anyOf": vec![true; 2048]}), "2048 subschemas"),
        (json!({"pattern": "a".repeat(2049)}), "2048 bytes"),
    ] {
        assert_error(try_parse(Format::Json, &text.to_string(), &[]), expected);
    }
}

#[test]
fn a_schema_with_a_backtracking_pattern_is_valid_but_rejects_all_payloads() {
    for text in [
        r#"{"pattern":"(?<!a)b"}"#,
        r#"{"patternProperties":{"a(?!b)":{"type":"null"}}}"#,
    ] {
        assert_error(validate(&schema(text), b"1"), "needs backtracking");
    }
}

#[test]
fn invalid_payloads_are_rejected_with_their_path() {
    let trip = schema(include_str!("../../testdata/trip.json"));
    let value = r#"{"legs":[{"origin":"EWR"}],"id":18446744073709551615}"#;
    assert_eq!(round_trip(&trip, value), value);
    for (payload, expected) in [
        (
            value.replace("EWR", "secret"),
            "legs[0].origin: the value does not match",
        ),
        (
            value.replace("origin", "other"),
            "legs[0].origin: the required",
        ),
        (value.replace(']', ""), "invalid JSON"),
        ("[".repeat(65) + &"]".repeat(65), "64 levels"),
    ] {
        assert_error(validate(&trip, payload.as_bytes()), expected);
    }
}

#[test]
fn local_references_resolve_in_a_schema_with_a_relative_root_id() {
    let text = r##"{"$id":"a/b.json","type":"array","items":{"$ref":"#/x"},"x":{"type":"null"}}"##;
    assert_error(validate(&schema(text), b"[1]"), "[0]: ");
}

#[test]
fn the_limits_on_nesting_depend_on_the_schema() {
    let nest =
        |keyword: &str, levels, inner| (0..levels).fold(inner, |inner, _| json!({keyword: inner}));
    let mut text = nest("items", 48, json!({"$ref": "#/x"}));
    text["x"] = nest("items", 47, json!({}));
    assert_error(try_parse(Format::Json, &text.to_string(), &[]), "96 levels");
    let chained = schema(&nest("not", 4, json!({})).to_string());
    let payload = |levels| nest("a", levels, json!(1)).to_string().into_bytes();
    assert_eq!(validate(&chained, &payload(51)), Ok(()));
    assert_error(validate(&chained, &payload(52)), "51 levels");
}

#[test]
fn expensive_validation_is_refused() {
    let branches = vec![json!({"items": true}); 100];
    let text = json!({"$schema": "https://json-schema.org/draft/2020-12/schema", "allOf": branches, "unevaluatedItems": false});
    let schema = schema(&text.to_string());
    assert_eq!(validate(&schema, b"[1]"), Ok(()));
    assert_error(
        validate(&schema, json!(vec![1; 30]).to_string().as_bytes()),
        "too complex",
    );
}

#[test]
fn patterns_match_as_in_ecma_262() {
    for (pattern, matching, other) in [
        ("b+c", "abbcd", "ac"),
        ("^$", "", "\n"),
        (r"^\d{2}-\w+$", "12-a_", "١٢-a"),
        ("^.{2,100000}$", "éé", "é"),
        (r"\bcat\b", "écat", "cats"),
        (r"^\<a\\b\>$", r"<a\b>", "a"),
        ("^(?i:[a-z]+)$", "aB", "a1"),
    ] {
        let schema = schema(&json!({"pattern": pattern}).to_string());
        let check = |value: serde_json::Value| validate(&schema, value.to_string().as_bytes());
        assert_eq!((check(json!(matching)), check(json!(1))), (Ok(()), Ok(())));
        assert_error(check(json!(other)), "does not match");
    }
}

#[test]
fn validation_can_be_interrupted_within_a_record_and_within_a_string() {
    let long = "ab".repeat(20_000);
    for (text, payload) in [
        (json!({"items": {"minimum": 0}}), json!(vec![1; 2000])),
        (json!({"pattern": "^(ab)*(cd)?$"}), json!(long)),
        (
            json!({"propertyNames": {"pattern": "^(ab)*(cd)?$"}}),
            json!({&long: 1}),
        ),
    ] {
        let schema = schema(&text.to_string());
        let record = [&[0; 5], payload.to_string().as_bytes()].concat();
        let frame = Frame::parse(&record, None).unwrap();
        assert_error(schema.validate_while(&frame, &|| false), "interrupted");
        assert_eq!(schema.validate(&frame), Ok(()));
    }
}

#[test]
fn validation_steps_that_cannot_be_interrupted_have_a_size_limit() {
    let schema = schema(r#"{"patternProperties":{"^a{1000}b":false}}"#);
    let name = json!({"c".repeat(100_000): 1}).to_string();
    assert_error(validate(&schema, name.as_bytes()), "name is too long");
    let objects = format!("[{}0]", "{},".repeat(200_000));
    assert_error(validate(&schema, objects.as_bytes()), "too many values");
}

#[test]
fn decoding_removes_only_the_whitespace_between_tokens() {
    let payload = br#" { "a" : 1.0e2, "a" : [ "\u00e9 \" \\" , "\ud800" ] } "#;
    assert_eq!(
        decode(&schema("{}"), payload).unwrap(),
        r#"{"a":1.0e2,"a":["\u00e9 \" \\","\ud800"]}"#
    );
    for payload in [&b"[1 2]"[..], b"\"\xff\"", b"1 2"] {
        assert_error(decode(&schema("{}"), payload), "line 1");
    }
}
