//! Fuzzes the validation of record payloads, and their conversion to and from JSON.

use ottla_schema::{Format, Frame, PayloadError};

use super::schemas::SAMPLES;
use crate::allocations::{measure_peak, within};

/// A value of each of the [`SAMPLES`].
const VALUES: [&str; 4] = [
    r#"{"id":1,"fare":9.5,"cabin":"FIRST","code":"UA","legs":[{"origin":"EWR","delay":3}],"weights":{"a":0.5}}"#,
    r#"{"id":1,"legs":[{"origin":"EWR","delays":[3]}],"weights":{"a":0.5},"next":{"seat":{"row":2}}}"#,
    r#"{"id":1,"note":"n","line":[{"item":"i","price":2}]}"#,
    r#"{"id":1,"legs":[{"origin":"EWR"}],"next":{"id":2,"x-a":null}}"#,
];

/// Treats the input as a record value, and as JSON, of the sample that its first byte selects.
pub fn run(input: &[u8]) {
    let Some((&selector, data)) = input.split_first() else {
        return;
    };
    let schema = &SAMPLES[usize::from(selector) % SAMPLES.len()];
    within(1024 * data.len() + (4 << 20), || {
        accepted(schema.encode(1, &String::from_utf8_lossy(data), None));
        let Ok(frame) = Frame::parse(data, None) else {
            return;
        };
        let (valid, allocated) = measure_peak(|| schema.validate(&frame));
        let json = accepted(schema.decode(&frame));
        if accepted(valid).is_some() {
            assert!(allocated == 0 || schema.format() == Format::Json);
            assert!(json.is_some());
        }
    });
}

/// The schema crate reports a panic as an error. This makes the fuzz target fail on it, instead of
/// treating it as a rejected input.
fn accepted<T>(result: Result<T, PayloadError>) -> Option<T> {
    result
        .inspect_err(|error| assert!(!error.reason.starts_with("the codec failed")))
        .ok()
}

/// Each value as JSON and encoded.
pub fn seeds() -> Vec<(String, Vec<u8>)> {
    let mut seeds = Vec::new();
    for (selector, (schema, json)) in (0..).zip(SAMPLES.iter().zip(VALUES)) {
        for (form, data) in [
            ("json", json.into()),
            ("record", schema.encode(1, json, None).unwrap()),
        ] {
            seeds.push((
                format!("{form}-{selector}"),
                [vec![selector], data].concat(),
            ));
        }
    }
    seeds
}
