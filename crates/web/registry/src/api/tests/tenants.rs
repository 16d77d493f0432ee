//! Tests that one tenant can neither exhaust another tenant's resources nor see its schemas
//! (guarantee `tenant-fairness`).

use std::{convert::Infallible, pin::pin, time::Duration};

use axum::body::{Body, Bytes};
use futures::{FutureExt as _, stream};

use super::*;
use crate::{
    SubjectName, Validator,
    cache::Cache,
    error::Code,
    limits::{Capacities, Limits, SMALL_RESPONSE_BYTES, check_time},
};

fn record(name: &str, field: &str, of: &str) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": field, "type": of}]});
    json!({"schema": schema.to_string()})
}

fn referring(mut body: Value, name: &str, subject: &str) -> Value {
    body["references"] = json!([{"name": name, "subject": subject, "version": 1}]);
    body
}

/// One request for each way to store something in the registry. `#` is replaced with a number, so
/// that each request uses a new context.
fn stores() -> [(&'static str, Value); 5] {
    let nested = json!({"x": vec![json!({"": {"": 0}}); 100]});
    let base = referring(record("R", "f", "Base"), "Base", ":.:base");
    [
        (
            "POST /subjects/:.c#:a/versions",
            json!({"schema": "\"int\""}),
        ),
        ("POST /subjects/:.c#:a/versions", base),
        (
            "POST /subjects/:.c#:a/versions",
            json!({"schema": "\"int\"", "metadata": nested, "ruleSet": {"x": nested}}),
        ),
        ("PUT /config/:.c#:a", json!({"defaultMetadata": nested})),
        ("PUT /mode/:.c#:a", json!({"mode": "READONLY"})),
    ]
}

/// Returns a registry in which `greedy` has repeated `request` until it was refused.
fn fill(request: &str, body: &Value) -> Model {
    let mut model = Model::default();
    model.set_capacity(256 << 10);
    let base = record("Base", "f", "int");
    model
        .call("POST", "/subjects/base/versions", &base)
        .unwrap();
    let mut store = |n: usize| model.call_as("greedy", &request.replace('#', &n.to_string()), body);
    let refusal = (0..1000).find_map(|n| store(n).err()).unwrap();
    assert!(
        refusal.to_string().contains("greedy has used its share"),
        "{refusal}"
    );
    model
}

#[test]
fn a_tenant_at_its_storage_limit_blocks_neither_other_tenants_nor_loading() {
    for (request, body) in stores() {
        let mut model = fill(request, &body);
        model
            .call_as("modest", &request.replace('#', "x"), &body)
            .unwrap();
        let mut loaded = Model::default();
        let greedy = Tenant::named("greedy");
        loaded.set_capacity(1);
        for (key, value, owner) in model.log {
            loaded.append(key, value, &owner).unwrap();
        }
        let [before, after] = [&model.snapshot, &loaded.snapshot]
            .map(|snapshot| snapshot.state.charges.ledger.held(&greedy));
        assert_eq!(before, after);
        // An operator can still take over from another registry.
        loaded
            .call("PUT", "/mode?force=true", &json!({"mode": "READWRITE"}))
            .unwrap();
    }
}

#[test]
fn the_limits_shrink_with_the_memory_but_hold_the_largest_request_and_listing() {
    let mebibytes = |memory: u64| {
        let of = Capacities::of(Some(memory << 20));
        [of.stored, of.cached, of.requests, of.responses].map(|bytes| bytes >> 20)
    };
    assert_eq!(mebibytes(12), [32, 16, 8, 25]);
    assert_eq!(mebibytes(512), [64, 32, 16, 51]);
    assert_eq!(mebibytes(2048), [256, 128, 32, 64]);
    assert_eq!(Capacities::of(Some(1 << 40)), Capacities::default());

    let smallest = Limits::new(Capacities::of(Some(0)));
    let tenant = Tenant::named("a");
    assert!(smallest.bodies.try_acquire(&tenant, 3 << 20).is_ok());
    let listing = "x".repeat(16 << 20);
    smallest.charge_response(&tenant, listing).unwrap();
}

#[test]
fn the_storage_charge_covers_the_memory_of_the_state_and_of_one_copy() {
    for (request, body) in stores() {
        let log = fill(request, &body).log;
        let mut states = None;
        let held = allocation_counter::measure(|| {
            let mut state = State::default();
            for (key, value, owner) in &log {
                let owner = Tenant::named(owner.as_str());
                state.apply(key, value.as_ref().unwrap(), &owner).unwrap();
            }
            states = Some([state.clone(), state]);
        });
        // The allocator adds about 16 bytes to an allocation.
        let held = usize::try_from(held.bytes_current + 16 * held.count_current).unwrap();
        let charged = states.unwrap()[0].charges.usage().used;
        assert!(
            (held..2 * held).contains(&charged),
            "{request}: {held} held, {charged} charged"
        );
    }
}

#[test]
fn a_tenant_that_deletes_another_tenants_schema_is_not_charged() {
    let mut model = Model::default();
    model
        .call_as(
            "owner",
            "POST /subjects/a/versions",
            &record("R", "f", "int"),
        )
        .unwrap();
    for path in ["/subjects/a/versions/1", "/subjects/a?permanent=true"] {
        model.call("DELETE", path, &Value::Null).unwrap();
        let ledger = &model.snapshot.state.charges.ledger;
        assert_eq!(ledger.held(&Tenant::named("admin")), 0);
        assert!(ledger.held(&Tenant::named("owner")) > 0);
    }
}

#[test]
fn inherited_metadata_counts_towards_the_size_limit_of_metadata() {
    let mut model = Model::default();
    let half = "x".repeat(40 << 10);
    model
        .call("PUT", "/config/a", &json!({"defaultMetadata": {"x": half}}))
        .unwrap();
    let body = json!({"schema": "\"int\"", "metadata": {"y": half}});
    assert_eq!(
        model.call("POST", "/subjects/a/versions", &body),
        Err(42209)
    );
}

#[test]
fn the_schema_cache_evicts_from_the_tenant_that_uses_the_most() {
    let mut model = Model::default();
    *model.snapshot.cache.lock() = Cache::new(100 << 10);
    let mut parse = |user: &str, n: usize| {
        let request = format!("POST /subjects/s{n}/versions");
        model
            .call_as(user, &request, &record("R", &format!("f{n}"), "int"))
            .unwrap();
        let version = model.snapshot.versions(&format!("s{n}")).next().unwrap();
        Arc::downgrade(&model.snapshot.parse(version).unwrap())
    };
    let modest = parse("modest", 0);
    let greedy = parse("greedy", 1);
    (2..50).for_each(|n| drop(parse("greedy", n)));
    assert_eq!((modest.strong_count(), greedy.strong_count()), (1, 0));
    assert!(model.snapshot.cache.lock().usage().used <= 100 << 10);
}

#[tokio::test]
async fn unfinished_bodies_delay_no_other_tenant_and_time_out() {
    let limits = Limits {
        body_timeout: Duration::from_millis(20),
        ..Limits::new(Capacities::default())
    };
    let greedy = Tenant::named("greedy");
    let endless = || Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
    let unfinished = (0..16).map(|_| limits.read_body(&greedy, endless()));
    let mut unfinished = pin!(futures::future::join_all(unfinished));
    assert!((&mut unfinished).now_or_never().is_none());
    let modest = Tenant::named("modest");
    let body = Body::from(vec![0; 3 << 20]);
    assert!(
        limits
            .read_body(&modest, body)
            .now_or_never()
            .unwrap()
            .is_ok()
    );
    assert!(
        unfinished
            .await
            .into_iter()
            .all(|read| read.is_err_and(|error| error.code == 408))
    );
    assert_eq!(limits.bodies.usage().used, 0);
}

#[test]
fn unsent_responses_block_only_further_large_responses_to_the_same_tenant() {
    let large = SMALL_RESPONSE_BYTES + 1;
    let limits = Limits {
        responses: ottla_budget::Budget::new("bytes", 5 * large),
        ..Limits::new(Capacities::default())
    };
    let respond = |user, bytes| limits.charge_response(&Tenant::named(user), "x".repeat(bytes));
    let unsent = respond("greedy", 3 * large).unwrap();
    assert_eq!(respond("greedy", large).unwrap_err().code, 429);
    respond("greedy", large - 1).unwrap();
    respond("modest", large).unwrap();
    drop(unsent);
    respond("greedy", large).unwrap();
}

#[test]
fn a_long_running_handler_is_stopped_when_another_tenant_waits_for_a_thread() {
    let limits = Limits::new(Capacities::default());
    let seconds = Duration::from_secs;
    for threads in [limits.parsers, limits.readers, limits.writers] {
        let take = |user| threads.try_acquire(&Tenant::named(user), 1).ok();
        let held = ["a", "a", "b"].map(take);
        assert!(held[1].is_none() && check_time(&threads, seconds(2)).is_ok());
        assert_eq!(check_time(&threads, seconds(6)).unwrap_err().code, 42209);
        let third = Tenant::named("c");
        let mut waiting = pin!(threads.acquire(&third, 1));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(check_time(&threads, Duration::ZERO).is_ok());
        assert_eq!(check_time(&threads, seconds(2)).unwrap_err().code, 429);
    }
    let mut model = Model::default();
    model
        .call("POST", "/subjects/a/versions", &record("R", "f", "int"))
        .unwrap();
    for request in [
        "POST /subjects/a",
        "POST /compatibility/subjects/a/versions",
        "GET /subjects/a/metadata",
    ] {
        let stop = || Err(Code::Timeout.with("stopped"));
        let decided = model.decide("a", request, &record("R", "g", "int"), &stop);
        assert_eq!(decided.err().unwrap().to_string(), "stopped", "{request}");
    }
}

#[test]
fn using_an_alias_needs_the_permission_on_the_alias_and_on_its_target() {
    let mut model = Model::default();
    model
        .call(
            "POST",
            "/subjects/secret-value/versions",
            &record("R", "f", "int"),
        )
        .unwrap();
    let alias = json!({"alias": "secret-value"});
    assert_eq!(
        model
            .call_as("user", "PUT /config/own", &alias)
            .unwrap_err()
            .code,
        40301
    );
    model.call("PUT", "/config/own", &alias).unwrap();
    let delete = |user| model.decide(user, "DELETE /subjects/own", &Value::Null, &|| Ok(()));
    assert_eq!(delete("user").err().unwrap().code, 40301);
    assert_eq!(delete("admin").unwrap().resolved.unwrap(), "secret-value");
}

#[test]
fn no_error_quotes_a_schema_that_the_caller_may_not_see() {
    let mut model = Model::default();
    for (subject, body) in [
        ("secret", record("Inner", "hidden_field", "string")),
        ("secret-key", record("hidden_name", "f", "int")),
        (
            "open",
            referring(record("Outer", "inner", "Inner"), "Inner", "secret"),
        ),
    ] {
        model
            .call("POST", &format!("/subjects/{subject}/versions"), &body)
            .unwrap();
    }
    let guess = json!({"type": "record", "name": "Outer", "fields": [
        {"name": "inner", "type": {"type": "record", "name": "Inner", "fields": [{"name": "hidden_field", "type": "int"}]}},
    ]});
    let guess = json!({"schema": guess.to_string()});
    for (user, is_shown) in [("admin", true), ("user", false)] {
        let checked = model.call_as(
            user,
            "POST /compatibility/subjects/open/versions?verbose=true",
            &guess,
        );
        let registered = model.call_as(user, "POST /subjects/open/versions", &guess);
        let validate = |subject, id| {
            let may_describe = |topic: &str| is_shown || topic != "secret";
            let snapshot = model.snapshot.clone();
            let mut validator = Validator::new(snapshot, subject, true, &may_describe, &|| true);
            validator
                .check(&[0, 0, 0, 0, id], None)
                .unwrap_err()
                .to_string()
        };
        for message in [
            checked.unwrap().to_string(),
            registered.unwrap_err().to_string(),
            validate(SubjectName::RecordName("own-".to_owned()), 2),
            validate(SubjectName::Fixed("open".to_owned()), 3),
        ] {
            assert_eq!(message.contains("hidden_"), is_shown, "{message}");
        }
    }
}
