//! Avro. `tests/features/schemas` also compares verdicts and payloads with fastavro.

use super::*;

const TRIP: &str = include_str!("../../testdata/trip.avsc");
const RECORD: &str = r#"{"type":"record","name":"R","fields":[{"name":"f","type":%}]}"#;
const VALUE: &str = concat!(
    r#"{"id":-9223372036854775808,"paid":false,"fare":-12345678901234567890.05,"cabin":"FIRST","#,
    r#""code":"\u0000ÿ","legs":[{"origin":"EWR","delay":null},{"origin":"ZÜR","delay":-3}],"#,
    r#""weights":{"b":9007199254740993,"a":0.1234567890123,"c":"NaN"},"next":null}"#
);

fn avro(text: &str) -> Schema {
    parse(Format::Avro, text, &[])
}

#[test]
fn compatibility_checks_give_the_verdicts_in_the_test_data() {
    check_verdicts(
        Format::Avro,
        RECORD,
        include_str!("../../testdata/avro-verdicts.txt"),
    );
}

#[test]
fn a_changed_scale_in_a_reference_is_reported_with_the_field_and_both_meanings() {
    let [old, new] = [2, 4].map(|scale| {
        let money = format!(
            r#"{{"type":"fixed","name":"Money","size":8,"logicalType":"decimal","precision":12,"scale":{scale}}}"#
        );
        let text = RECORD.replace('%', r#"["null","Money"]"#);
        parse(Format::Avro, &text, &[("Money", &money)])
    });
    assert_eq!(
        new.incompatibilities(&old, Policy::Lenient)[0].to_string(),
        "f: a value that is written as decimal(precision 12, scale 2) is read as \
         decimal(precision 12, scale 4) (VALUE_CHANGED)"
    );
}

/// A regression test for <https://github.com/Aiven-Open/karapace/issues/411> and issue 422 there.
#[test]
fn the_canonical_text_ignores_formatting_and_keeps_properties() {
    assert_eq!(avro(r#"{ "type": "string" }"#).canonical(), r#""string""#);
    let schema = avro(r#"{"z":1.50,"size":1,"a":2,"doc":"d","name":"x.y.F","type":"fixed"}"#);
    let head = r#"{"type":"fixed","name":"F","namespace":"x.y","doc":"d","size":1"#;
    assert_eq!(schema.canonical(), format!(r#"{head},"z":1.50,"a":2}}"#));
    assert_eq!(schema.normalized(), format!(r#"{head},"a":2,"z":1.50}}"#));
}

#[test]
fn references_are_inlined_only_on_request() {
    let fixed = r#"{"type":"fixed","name":"F","size":1}"#;
    let text = r#"["F",{"type":"array","items":"F"}]"#;
    let schema = parse(Format::Avro, text, &[("F", fixed)]);
    assert_eq!(schema.canonical(), text);
    assert_eq!(
        schema.formatted("resolved").unwrap(),
        text.replacen(r#""F""#, fixed, 1)
    );
}

#[test]
fn references_may_each_define_the_same_type() {
    let shared = r#"{"type":"record","name":"S","fields":[{"name":"s","type":["null","S"]}]}"#;
    let first = RECORD.replace('%', shared);
    let with = |shared: &str| {
        let second = RECORD.replace('R', "Q").replace('%', shared);
        try_parse(
            Format::Avro,
            r#"["R","Q"]"#,
            &[("R", &first), ("Q", &second)],
        )
    };
    let schema = with(&shared.replace(r#""fields""#, r#""doc":"d","fields""#)).unwrap();
    assert_eq!(
        schema
            .formatted("resolved")
            .unwrap()
            .matches("null")
            .count(),
        1
    );
    assert_error(with(&shared.replace("null", "int")), "S is already defined");
}

#[test]
fn comments_and_forward_references_are_accepted() {
    let fixed = r#"{"type":"fixed","name":"F","doc":"/*\"//","size":1}"#;
    let schema = avro(&format!(
        r#"/* " */ [{{"type":"array","items":"F"}},{fixed}] // end"#
    ));
    assert_eq!(
        schema.canonical(),
        format!(r#"[{{"type":"array","items":{fixed}}},"F"]"#)
    );
}

#[test]
fn the_deepest_schemas_fit_the_stack() {
    let nest = |levels, template: &str| {
        (0..levels).fold(r#""int""#.to_owned(), |inner, level| {
            template
                .replace('R', &format!("R{level}"))
                .replace('%', &inner)
        })
    };
    avro(&nest(64, &RECORD.replace('%', r#"["null",%]"#)));
    let array = r#"{"type":"array","items":%}"#;
    avro(&nest(128, array));
    assert_error(
        try_parse(Format::Avro, &nest(256, array), &[]),
        "128 levels",
    );
}

#[test]
fn the_error_for_an_invalid_schema_names_the_field() {
    for (field, expected) in [
        (r#""F""#, "record R: field f: type F is not defined"),
        (r#"["int","int"]"#, "int twice"),
        (r#"[["int"]]"#, "contain a union"),
        (r#"{"type":"fixed","name":"R","size":1}"#, "already defined"),
        (
            r#"{"type":"enum","name":"E","symbols":["a-b"]}"#,
            "not a valid name",
        ),
        (&("[".repeat(254) + &"]".repeat(254)), "256 levels"),
    ] {
        assert_error(
            try_parse(Format::Avro, &RECORD.replace('%', field), &[]),
            expected,
        );
    }
}

/// A regression test for <https://github.com/confluentinc/schema-registry/issues/4112>.
#[test]
fn defaults_are_checked_apart_from_parsing_and_may_match_any_union_branch() {
    let check = |field| avro(&RECORD.replace('%', field)).check_defaults();
    assert_error(check(r#""string","default":null"#), "R.f: expected string");
    assert_eq!(check(r#"["string","null"],"default":null"#), Ok(()));
    assert_eq!(
        check(r#"{"type":"fixed","name":"F","size":4},"default":"""#),
        Ok(())
    );
}

#[test]
fn json_that_is_encoded_and_decoded_again_is_unchanged() {
    let schema = avro(TRIP);
    assert_eq!(round_trip(&schema, VALUE), VALUE);
    let variant = VALUE
        .replace("-3", r#"{"int":-3}"#)
        .replace(r#","next":null"#, "");
    assert_eq!(round_trip(&schema, &variant), VALUE);
    for (from, to, expected) in [
        ("-3", "2147483648", "legs[1].delay: expected int"),
        (".05", ".055", "fare: expected decimal(30, 2)"),
        ("paid", "payed", "payed: the schema has no such field"),
    ] {
        assert_error(schema.encode(1, &VALUE.replace(from, to), None), expected);
    }
}

#[test]
fn a_damaged_payload_is_rejected_with_the_path_of_the_field() {
    let schema = avro(TRIP);
    let mut payload = schema.encode(1, VALUE, None).unwrap().split_off(5);
    assert!((0..payload.len()).all(|end| validate(&schema, &payload[..end]).is_err()));
    payload.push(0);
    assert_error(validate(&schema, &payload), "1 trailing");
    *payload.iter_mut().rfind(|byte| **byte == b'Z').unwrap() = 0xff;
    assert_error(validate(&schema, &payload), "legs[1].origin: the string");
    let array = avro(r#"{"type":"array","items":"boolean"}"#);
    assert_eq!(validate(&array, &[3, 4, 1, 0, 2, 1, 0]), Ok(()));
    assert_error(validate(&array, &[3, 6, 1, 0, 0]), "block's size");
    assert_error(validate(&array, &[3, 4, 1, 0, 2, 7, 0]), "[2]: a boolean");
}

#[test]
fn payloads_are_limited_in_depth_and_work() {
    let list = avro(&RECORD.replace('%', r#"["null","R"]"#));
    let chain = |links| [vec![2; links], vec![0]].concat();
    assert_eq!(validate(&list, &chain(63)), Ok(()));
    assert_error(validate(&list, &chain(64)), "too deeply");
    let nulls = avro(r#"{"type":"array","items":"null"}"#);
    assert_error(validate(&nulls, &[0x80, 5, 0]), "too many values");
}
