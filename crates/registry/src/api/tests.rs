//! Random requests against the handlers, with a model of the compacted topic.

use std::{collections::HashMap, sync::Arc};

use proptest::prelude::*;
use serde_json::{Value, json};

use ottla_access::{Operation, Resource};

use super::routes;
use crate::{Caller, Snapshot, state::State, subject::context_of};

struct Anyone;

impl Caller for Anyone {
    fn permits(&self, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn authorize(&self, _: Operation, _: Resource<'_>) -> bool {
        true
    }

    fn audit(&self, _: &str) {}
}

#[derive(Default)]
struct Model {
    snapshot: Snapshot,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Model {
    fn call(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, u16> {
        let (route, mut request) = routes::find(
            &method.parse().unwrap(),
            &path.parse().unwrap(),
            Arc::new(Anyone),
        )
        .unwrap();
        request.body = body.to_string().into_bytes();
        let reply = route
            .handle(&request, &self.snapshot)
            .map_err(|error| error.code)?;
        for (key, value) in self.snapshot.state.encode(&reply.records) {
            self.append(key, value);
        }
        Ok(serde_json::from_str(&reply.body).unwrap())
    }

    fn append(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        Arc::make_mut(&mut self.snapshot.state)
            .apply(&key, value.as_deref().unwrap_or_default())
            .unwrap();
        self.log.push((key, value));
    }

    /// Keeps each key's last record unless it is a tombstone, and restarts from the result.
    fn compact(&mut self) {
        let log = std::mem::take(self).log;
        for (at, (key, value)) in log.iter().enumerate() {
            if value.is_some() && log[at + 1..].iter().all(|(later, _)| later != key) {
                self.append(key.clone(), value.clone());
            }
        }
    }
}

fn contents(state: &State) -> String {
    format!(
        "{:?} {:?}",
        state.subjects,
        ["", ":.c:"].map(|context| state.id_max(context))
    )
}

proptest! {
    #[test]
    fn compaction_changes_nothing_and_ids_keep_their_schemas(steps in prop::collection::vec((0..8, 0..3_usize, 1..5_i32), 0..60)) {
        let (mut model, mut ids) = (Model::default(), HashMap::new());
        for (action, subject, number) in steps {
            let subject = ["a", "b", ":.c:a"][subject];
            let (path, permanent) = (format!("/subjects/{subject}"), action % 2 == 0);
            match action {
                0..3 => {
                    let schema = json!({"type": "record", "name": "R", "doc": number.to_string(), "fields": []});
                    let body = json!({"schema": schema.to_string()});
                    let id = model.call("POST", &format!("{path}/versions"), &body).unwrap()["id"].as_i64();
                    assert_eq!(*ids.entry((context_of(subject), id)).or_insert(number), number);
                }
                3..7 => {
                    let path = if action < 5 { path } else { format!("{path}/versions/{number}") };
                    let _ = model.call("DELETE", &format!("{path}?permanent={permanent}"), &Value::Null);
                }
                _ => {
                    let before = contents(&model.snapshot.state);
                    model.compact();
                    assert_eq!(contents(&model.snapshot.state), before);
                }
            }
        }
    }
}

#[test]
fn a_deleted_schema_stays_deleted_if_its_key_had_another_field_order() {
    let mut model = Model::default();
    let key = br#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#;
    model.append(
        key.to_vec(),
        Some(br#"{"id":7,"schema":"\"int\""}"#.to_vec()),
    );
    for path in ["/subjects/a", "/subjects/a?permanent=true"] {
        assert_eq!(model.call("DELETE", path, &Value::Null), Ok(json!([1])));
    }
    model.compact();
    assert_eq!(
        model.call("GET", "/schemas/ids/7", &Value::Null),
        Err(40403)
    );
}

#[test]
fn a_full_registry_accepts_only_known_schemas_until_one_is_deleted() {
    let (mut model, body) = (Model::default(), json!({"schema": "\"int\""}));
    Arc::make_mut(&mut model.snapshot.state).version_bytes = crate::candidate::STORED_BYTES_MAX - 1;
    for (method, path, error) in [
        ("POST", "/subjects/a/versions", None),
        ("POST", "/subjects/b/versions", Some(42209)),
        ("POST", "/subjects/a/versions", None),
        ("DELETE", "/subjects/a", None),
        ("DELETE", "/subjects/a?permanent=true", None),
        ("POST", "/subjects/b/versions", None),
    ] {
        assert_eq!(model.call(method, path, &body).err(), error, "{path}");
    }
}

#[test]
fn an_unsent_response_blocks_only_large_ones() {
    let large = super::SMALL_RESPONSE_BYTES + 1;
    let budget = Arc::new(super::Semaphore::new(large));
    let respond = |bytes: usize| super::charge_response(&budget, "x".repeat(bytes));
    let unsent = respond(large).unwrap();
    assert_eq!(respond(large).unwrap_err().code, 429);
    respond(large - 1).unwrap();
    drop(unsent);
    respond(large).unwrap();
}
