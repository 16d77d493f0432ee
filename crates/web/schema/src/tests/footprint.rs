//! Compares the estimate [`Schema::heap_bytes`] with the memory that is really allocated.

use serde_json::{Value, json};

use super::*;

/// The allocator's overhead per allocation, at most.
const ALLOCATION_OVERHEAD: i64 = 24;

/// Asserts that the estimate covers the real memory of a schema that has validated `payload`.
/// Returns the estimate divided by the real memory.
#[track_caller]
fn check(format: Format, text: &str, payload: &Value) -> usize {
    let load = || {
        let schema = try_parse(format, text, &[]).unwrap();
        let _ = validate(&schema, payload.to_string().as_bytes());
        schema
    };
    // The libraries initialize their statics on first use.
    let charged = load().heap_bytes();
    let mut kept = None;
    let held = allocation_counter::measure(|| kept = Some(load()));
    let held = held.bytes_current + ALLOCATION_OVERHEAD * held.count_current;
    let held = usize::try_from(held).unwrap();
    assert!(charged >= held, "{charged} < {held}: {text:.200}");
    charged / held
}

fn many(count: usize, each: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..count).map(each).collect()
}

fn members(count: usize, prefix: &str, value: &Value) -> Value {
    let members = (0..count).map(|n| (format!("{prefix}{n}"), value.clone()));
    Value::Object(members.collect())
}

#[test]
fn the_memory_estimate_of_an_ordinary_schema_is_a_small_multiple_of_its_real_memory() {
    for (format, text) in [
        (Format::Avro, include_str!("../../testdata/trip.avsc")),
        (Format::Protobuf, include_str!("../../testdata/trip.proto")),
        (
            Format::Protobuf,
            include_str!("../../testdata/legacy.proto"),
        ),
        (Format::Json, include_str!("../../testdata/trip.json")),
    ] {
        assert!(check(format, text, &json!({})) < 20, "{text}");
    }
}

#[test]
fn the_memory_estimate_covers_schemas_with_many_tiny_declarations() {
    let nested = many(200, |_| json!({"": {"": [0]}}));
    let long = "n".repeat(400);
    let names = many(200, |n| json!(format!("a{n}")));
    let fields = many(
        200,
        |n| json!({"name": format!("f{n}"), "type": ["null", "int"]}),
    );
    for schema in [
        json!({"type": "int", "x": nested}),
        json!({"type": "enum", "name": "E", "namespace": long, "aliases": names, "symbols": names}),
        json!({"type": "record", "name": "R", "fields": fields}),
    ] {
        check(Format::Avro, &schema.to_string(), &Value::Null);
    }
    for declaration in [
        "message M# { map<int32, M#> a = 1; optional int32 b = 2; }",
        "message M# {}",
        "enum E# { A# = 0; }",
        "service S# {}",
    ] {
        let all = (0..100).map(|n| declaration.replace('#', &n.to_string()));
        let all: String = all.collect();
        for package in ["p", &long] {
            let text = format!("syntax = 'proto3'; package {package}; {all}");
            check(Format::Protobuf, &text, &Value::Null);
        }
    }
    let bounded =
        json!({"type": "string", "minLength": 1, "minimum": 1, "maximum": 2, "minItems": 1});
    let draft = "https://json-schema.org/draft/2020-12/schema";
    let closed = json!({"$ref": "#/$defs/a", "unevaluatedProperties": false});
    for schema in [
        json!({"const": nested}),
        json!({"enum": names, "required": names, "x": nested}),
        json!({"anyOf": vec![true; 200]}),
        json!({"properties": members(200, "p", &bounded)}),
        json!({"properties": members(50, &long, &json!({"type": "null"})), "additionalProperties": false}),
        json!({"not": {"not": {"not": {"not": {"const": nested}}}}}),
        json!({"$schema": draft, "$defs": {"a": {"properties": members(200, "p", &json!(true))}}, "properties": members(100, "p", &closed)}),
        json!({"$schema": draft, "$defs": {"a": {"anyOf": vec![json!({"required": ["a"]}); 100]}}, "properties": members(100, "p", &closed)}),
        json!({"$schema": draft, "$defs": {"a": {"const": nested}}, "properties": members(100, "p", &json!({"$ref": "#/$defs/a"}))}),
        (0..6).fold(
            json!({"const": nested}),
            |inner, _| json!({"$schema": draft, "anyOf": [inner], "unevaluatedProperties": false}),
        ),
    ] {
        check(Format::Json, &schema.to_string(), &json!({"p1": {"a": 1}}));
    }
}

#[test]
fn compiled_patterns_count_towards_the_memory_estimate_and_are_limited() {
    let text: String = (0..500).map(|n| format!("{n:b}é")).collect();
    let pattern = |n| format!(r"^\p{{L}}{{{n}}}x|1[01é]{{12}}y");
    let schema = json!({"allOf": many(3, |n| json!({"not": {"pattern": pattern(n + 1)}}))});
    check(Format::Json, &schema.to_string(), &json!(text));
    let schema = json!({"patternProperties": {pattern(1): false, "^x-": false}});
    check(Format::Json, &schema.to_string(), &json!({"é101": 1}));
    let schema = json!({"allOf": many(100, |n| json!({"pattern": format!("^[a-z]{{4000}}{n}")}))});
    let parsed = try_parse(Format::Json, &schema.to_string(), &[]);
    assert_error(parsed, "bytes of compiled patterns");
}
