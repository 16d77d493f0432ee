//! Random requests against the handlers, with a model of the compacted topic.

mod tenants;

use std::{collections::HashMap, sync::Arc};

use proptest::prelude::*;
use serde_json::{Value, json};

use ottla_access::{Operation, Resource};
use ottla_ledger::Tenant;

use super::{call::Reply, routes};
use crate::{Caller, Error, Snapshot, candidate::Proceed, state::State, subject::context_of};

/// A caller that may do anything, except that only `admin` has access to the topic `secret`.
struct User(Tenant);

impl Caller for User {
    fn tenant(&self) -> &Tenant {
        &self.0
    }

    fn permits(&self, _: Operation, resource: Resource<'_>) -> bool {
        resource != Resource::topic("secret") || self.0.as_str() == "admin"
    }

    fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.permits(operation, resource)
    }

    fn audit(&self, _: &str) {}
}

#[derive(Default)]
struct Model {
    snapshot: Snapshot,
    log: Vec<(Vec<u8>, Option<Vec<u8>>, Tenant)>,
}

impl Model {
    fn call(&mut self, method: &str, path: &str, body: &Value) -> Result<Value, u16> {
        let result = self.call_as("admin", &format!("{method} {path}"), body);
        result.map_err(|error| error.code)
    }

    fn call_as(&mut self, user: &str, request: &str, body: &Value) -> Result<Value, Error> {
        let reply = self.decide(user, request, body, &|| Ok(()))?;
        let owner = reply.owner.unwrap_or(Tenant::named(user));
        for (key, value) in self.snapshot.state.encode(&reply.records) {
            self.append(key, value, &owner).unwrap();
        }
        Ok(serde_json::from_str(&reply.body).unwrap())
    }

    fn decide(
        &self,
        user: &str,
        request: &str,
        body: &Value,
        proceed: Proceed<'_>,
    ) -> Result<Reply, Error> {
        let (method, path) = request.split_once(' ').unwrap();
        let method = method.parse().unwrap();
        let path = path.parse().unwrap();
        let (route, mut request) =
            routes::find(&method, &path, Arc::new(User(Tenant::named(user))))?;
        route.authorize(&request)?;
        request.body.bytes = body.to_string().into_bytes();
        route.handle(&request, &self.snapshot, proceed)
    }

    fn append(
        &mut self,
        key: Vec<u8>,
        value: Option<Vec<u8>>,
        owner: &Tenant,
    ) -> Result<(), crate::state::SkippedRecord> {
        let state = Arc::make_mut(&mut self.snapshot.state);
        state.apply(&key, value.as_deref().unwrap_or_default(), owner)?;
        self.log.push((key, value, owner.clone()));
        Ok(())
    }

    fn set_capacity(&mut self, bytes: usize) {
        let state = Arc::make_mut(&mut self.snapshot.state);
        state.charges.ledger.set_capacity(bytes);
    }

    /// Simulates compaction and a restart: keeps each key's last record unless it is a tombstone,
    /// and loads the state from the result.
    fn compact(&mut self) {
        let log = std::mem::take(self).log;
        for (at, (key, value, owner)) in log.iter().enumerate() {
            if value.is_some() && log[at + 1..].iter().all(|(later, ..)| later != key) {
                self.append(key.clone(), value.clone(), owner).unwrap();
            }
        }
    }
}

fn contents(state: &State) -> String {
    format!(
        "{:?} {:?} {:?}",
        state.subjects,
        state.charges.ledger,
        ["", ":.c:"].map(|context| state.id_max(context))
    )
}

proptest! {
    #[test]
    fn compacting_the_topic_changes_no_state_and_an_id_never_gets_another_schema(
        steps in prop::collection::vec((0..8, 0..3_usize, 1..5_i32), 0..60)
    ) {
        let mut model = Model::default();
        let mut ids = HashMap::new();
        for (action, subject, number) in steps {
            let subject = ["a", "b", ":.c:a"][subject];
            let path = format!("/subjects/{subject}");
            let permanent = action % 2 == 0;
            match action {
                0..3 => {
                    let schema = json!({"type": "record", "name": "R", "doc": number.to_string(), "fields": []});
                    let body = json!({"schema": schema.to_string()});
                    let id = model.call_as(&format!("user-{action}"), &format!("POST {path}/versions"), &body).unwrap()["id"].as_i64();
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
    model
        .append(
            key.to_vec(),
            Some(br#"{"id":7,"schema":"\"int\""}"#.to_vec()),
            &Tenant::named("unknown"),
        )
        .unwrap();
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
    let mut model = Model::default();
    let body = json!({"schema": "\"int\""});
    model.set_capacity(3600);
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
fn another_registry_may_reformat_the_schema_of_an_id_but_not_change_it() {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int"}]}"#;
    let proto = r#"syntax = "proto3"; message R { int32 x = 1; }"#;
    for (format, text, respelled) in [
        (
            "AVRO",
            avro,
            avro.replace(r#""int""#, r#" {"type": "int"}"#),
        ),
        (
            "AVRO",
            r#"["null","Unresolved"]"#,
            r#"["null", "Unresolved"]"#.to_owned(),
        ),
        (
            "JSON",
            r#"{"title":"x","type":"null"}"#,
            r#"{"type":"null","title":"x"}"#.to_owned(),
        ),
        ("PROTOBUF", proto, proto.replace("; ", "; // Note\n")),
    ] {
        let mut model = Model::default();
        let mut write = |subject: &str, text: &str, deleted: bool| {
            let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
            let value = json!({"id": 1, "schemaType": format, "schema": text, "deleted": deleted});
            let value = Some(value.to_string().into());
            model.append(key.to_string().into(), value, &Tenant::named("unknown"))
        };
        write("a", text, false).unwrap();
        write("b", &respelled, false).unwrap();
        write("a", &respelled, true).unwrap();
        write("c", &text.replace(['x', 'U'], "y"), false).unwrap_err();
        assert_eq!(
            model.call("GET", "/subjects", &Value::Null),
            Ok(json!(["b"]))
        );
        let before = contents(&model.snapshot.state);
        model.compact();
        assert_eq!(contents(&model.snapshot.state), before);
    }
}
