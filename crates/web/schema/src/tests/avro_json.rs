//! The JSON form of Avro payloads.

use super::*;

/// Parses a schema in which `'` stands for `"`.
fn avro(text: &str) -> Schema {
    parse(Format::Avro, &text.replace('\'', "\""), &[])
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

fn decimal(precision: u32, scale: u32) -> String {
    format!("{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}")
}

const ORDER: &str = "{'name':'order','type':'long'}";
const ENUM: &str = "{'type':'enum','name':'E','symbols':['A']}";
const MAP: &str = "{'type':'map','values':'string'}";

#[test]
fn a_record_names_its_type_only_if_it_fits_another_branch() {
    let paid = record("shop.Paid", ORDER);
    let beside = |fields: &str| avro(&format!("[{paid},{}]", record("shop.Refunded", fields)));
    let twins = beside(ORDER);
    assert_form(&twins, b"\0\x0e", r#"{"@type":"shop.Paid","order":7}"#);
    assert_form(
        &twins,
        b"\x02\x0e",
        r#"{"@type":"shop.Refunded","order":7}"#,
    );
    for json in [
        r#"{"shop.Refunded":{"order":7}}"#,
        r#"{"order":7,"@type":"shop.Refunded"}"#,
    ] {
        assert_eq!(encode(&twins, json).unwrap(), b"\x02\x0e");
    }
    assert_error(
        encode(&twins, r#"{"order":7}"#),
        r#"write {"@type":"shop.Paid",...} or {"@type":"shop.Refunded",...}"#,
    );
    assert_error(
        encode(&twins, r#"{"@type":"Paid","order":7}"#),
        "@type: expected shop.Paid or shop.Refunded",
    );
    assert_error(
        encode(&avro(&paid), r#"{"@type":"X","order":7}"#),
        "@type: expected shop.Paid",
    );

    let other_type = beside("{'name':'order','type':'string'}");
    assert_form(&other_type, b"\0\x0e", r#"{"order":7}"#);
    assert_form(&other_type, b"\x02\x027", r#"{"order":"7"}"#);
    let defaulted = beside(&format!(
        "{ORDER},{{'name':'fee','type':'int','default':0}}"
    ));
    assert_form(&defaulted, b"\0\x0e", r#"{"@type":"shop.Paid","order":7}"#);
    assert_form(&defaulted, b"\x02\x0e\0", r#"{"order":7,"fee":0}"#);
}

#[test]
fn a_string_is_wrapped_if_another_branch_takes_it() {
    let schema = avro(&format!("['null','string',{ENUM},'double']"));
    assert_form(&schema, b"\x02\x02B", r#""B""#);
    assert_form(&schema, b"\x02\x02A", r#"{"string":"A"}"#);
    assert_form(&schema, b"\x04\0", r#"{"E":"A"}"#);
    assert_form(&schema, b"\x02\x06NaN", r#"{"string":"NaN"}"#);
    assert_error(
        encode(&schema, r#""A""#),
        r#"write {"string":...} or {"E":...}"#,
    );
    assert_error(
        encode(&schema, "true"),
        "expected string or E or double, found a boolean",
    );
    let schema = avro("['bytes','string']");
    assert_form(&schema, b"\0\x02a", r#"{"bytes":"a"}"#);
    assert_form(&schema, "\x02\x06€".as_bytes(), r#""€""#);
    assert_error(encode(&schema, r#""a""#), "fits several branches");
    assert_form(
        &avro(&format!("[{},'string']", decimal(4, 2))),
        b"\x02\x025",
        r#""5""#,
    );
}

#[test]
fn a_number_takes_the_first_exact_branch_unless_units_differ() {
    let schema = avro("['float','double','int','long']");
    assert_form(&schema, b"\x04\x0a", "5");
    assert_form(&schema, b"\x06\x0a", r#"{"long":5}"#);
    assert_form(&schema, b"\x06\x80\x80\x80\x80\x10", "2147483648");
    assert_form(&schema, b"\x02\0\0\0\0\0\0\x14\x40", "5.0");
    assert_form(&schema, b"\0\xcd\xcc\xcc\x3d", r#"{"float":0.1}"#);
    assert_form(&schema, b"\x02\0\0\0\0\0\0\0\x80", "-0.0");
    let times = avro(
        "[{'type':'int','logicalType':'date'},{'type':'long','logicalType':'timestamp-millis'}]",
    );
    assert_error(encode(&times, "5"), r#"write {"int":...} or {"long":...}"#);
    assert_eq!(encode(&times, r#""1970-01-06""#).unwrap(), b"\0\x0a");
}

#[test]
fn an_object_that_looks_like_a_named_branch_is_named_itself() {
    let own = record("R", "{'name':'string','type':'string'}");
    let schema = avro(&format!("['string',{own},{MAP}]"));
    assert_eq!(encode(&schema, r#"{"string":"x"}"#).unwrap(), b"\0\x02x");
    assert_form(&schema, b"\x02\x02x", r#"{"@type":"R","string":"x"}"#);
    assert_form(
        &schema,
        b"\x04\x02\x0cstring\x02x\0",
        r#"{"map":{"string":"x"}}"#,
    );
    assert_form(
        &schema,
        b"\x04\x02\x0a@type\x02R\0",
        r#"{"map":{"@type":"R"}}"#,
    );
    assert_form(&schema, b"\x04\x02\x06map\x02x\0", r#"{"map":"x"}"#);
    assert_error(
        encode(&schema, r#"{"@type":"R","strnig":"x"}"#),
        "no such field",
    );
}

#[test]
fn an_ambiguous_field_does_not_make_the_outer_union_take_another_branch() {
    let own = record("R", &format!("{{'name':'a','type':['string',{ENUM}]}}"));
    let schema = avro(&format!("[{own},{MAP}]"));
    assert_error(encode(&schema, r#"{"a":"A"}"#), "a: the value fits several");
    assert_form(&schema, b"\x02\x02\x02a\x02A\0", r#"{"map":{"a":"A"}}"#);
}

#[test]
fn a_deep_value_is_read_back_although_its_wrappers_add_levels() {
    let level = |inner: String| format!("['null',{{'type':'map','values':{inner}}}]");
    let schema = avro(&(0..63).fold("['int','long']".to_owned(), |inner, _| level(inner)));
    let payload = [b"\x02\x02\x06map".repeat(63), vec![2, 2], vec![0; 63]].concat();
    let json = decode(&schema, &payload).unwrap();
    assert!(json.contains(r#"{"long":1}"#), "{json}");
    assert_eq!(encode(&schema, &json), Ok(payload));
}

#[test]
fn decimals_are_numbers_up_to_a_thousand_digits() {
    let wide = avro(&decimal(65, 30));
    let payload = [&[28][..], &(125 * 10_i128.pow(29)).to_be_bytes()[2..]].concat();
    assert_form(&wide, &payload, &format!("12.5{}", "0".repeat(29)));
    for json in ["12.5", r#""12.5""#, "1.25E+1", "125000e-4"] {
        assert_eq!(encode(&wide, json).unwrap(), payload);
    }
    for json in [
        "1e-31",
        "1e35",
        "1e99999999999999999999",
        r#""""#,
        r#""1_0""#,
        r#""\u0001""#,
    ] {
        assert_error(encode(&wide, json), "expected decimal(65, 30)");
    }
    let widest = avro(&decimal(2000, 0));
    let nines = format!("-{}", "9".repeat(1000));
    assert_eq!(round_trip(&widest, &nines), nines);
    assert_error(encode(&widest, "1e1000"), "expected decimal(1000, 0)");
    let fixed = avro(
        "{'type':'fixed','name':'F','size':2,'logicalType':'decimal','precision':5,'scale':2}",
    );
    assert_form(&fixed, b"\xff\xfb", "-0.05");
    assert_error(encode(&fixed, "327.68"), "expected decimal(5, 2)");
}

#[test]
fn big_decimals_and_those_of_kafka_connect_are_numbers_too() {
    let big = avro("{'type':'bytes','logicalType':'big-decimal'}");
    assert_form(&big, b"\x08\x04\x04\xe2\x04", "12.50");
    assert_form(&big, b"\x06\x02\x0c\x05", "12e3");
    let connect = avro(
        "{'type':'bytes','connect.name':'org.apache.kafka.connect.data.Decimal',
          'connect.parameters':{'scale':'2'}}",
    );
    assert_form(&connect, b"\x04\x04\xe2", "12.50");
}

#[test]
fn a_value_that_its_type_cannot_show_is_base64() {
    let narrow = avro(&decimal(4, 2));
    assert_form(&narrow, b"\x0812.5", r#"{"@base64":"MTIuNQ=="}"#);
    assert_form(&narrow, b"\0", r#"{"@base64":""}"#);
    let text = avro(&record(
        "R",
        &format!("{ORDER},{{'name':'note','type':'string'}}"),
    ));
    assert_form(
        &text,
        b"\x0e\x02\xff",
        r#"{"order":7,"note":{"@base64":"/w=="}}"#,
    );
}

#[test]
fn dates_and_timestamps_are_also_read_from_text_that_they_hold_exactly() {
    let read = |name: &str, text: &str| {
        let base = if name == "date" { "int" } else { "long" };
        let schema = avro(&format!(
            "['null',{{'type':'{base}','logicalType':'{name}'}}]"
        ));
        decode(&schema, &encode(&schema, &format!("{text:?}"))?)
    };
    for (name, text, number) in [
        ("date", "1969-12-31", "-1"),
        ("timestamp-millis", "1970-01-01T01:00:01.5+01:00", "1500"),
        (
            "timestamp-micros",
            "9999-12-31T23:59:59.999999Z",
            "253402300799999999",
        ),
        ("local-timestamp-nanos", "1970-01-01T00:00:01", "1000000000"),
    ] {
        assert_eq!(read(name, text).unwrap(), number);
    }
    for (name, text, expected) in [
        ("date", "2026-01-31T12:00:00", "such as 2026-01-31"),
        (
            "timestamp-millis",
            "2026-01-31T12:00:00",
            "such as 2026-01-31T12:00:00Z",
        ),
        ("timestamp-millis", "2016-12-31T23:59:60Z", "such as"),
        (
            "timestamp-millis",
            "2026-01-31T12:00:00.0001Z",
            "cannot hold",
        ),
        ("timestamp-nanos", "2300-01-01T00:00:00Z", "cannot hold"),
        ("local-timestamp-millis", "2026-01-31T12:00:00Z", "such as"),
    ] {
        assert_error(read(name, text), expected);
    }
}

#[test]
fn a_repeated_key_is_refused_as_input_and_has_its_last_value_in_a_payload() {
    assert_error(
        encode(&avro(&record("R", ORDER)), r#"{"order":1,"order":2}"#),
        r#"the key "order" is repeated"#,
    );
    let map = avro(MAP);
    assert_error(encode(&map, r#"{"a":"x","a":"y"}"#), "is repeated");
    assert_eq!(
        decode(&map, b"\x02\x02a\x02x\x02\x02a\x02y\0").unwrap(),
        r#"{"a":"y"}"#
    );
}
