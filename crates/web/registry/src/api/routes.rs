//! The table of endpoints, with the permission that each needs on its subject.

use std::sync::Arc;

use axum::{
    extract::Query,
    http::{Method, StatusCode, Uri},
};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use ottla_access::Operation::{self, AlterConfigs, Delete, Describe, Write};

use super::{
    call::{Call, Reply, Request},
    configs, deletion, schemas, subjects,
};
use crate::{
    candidate::Proceed,
    error::{Error, Result},
    host::Caller,
    limits::Charged,
    snapshot::Snapshot,
    subject::{self, context_of, context_prefix, qualify},
};

type Handler = fn(&Call<'_>) -> Result<Reply>;

#[derive(Clone, Copy)]
pub(super) struct Route {
    method: &'static str,
    /// The path, with variables in braces. A final `{subject?}` is optional.
    path: &'static str,
    /// The permission that the caller needs on the subject. `None` if the handler instead filters
    /// its results by what the caller may see.
    permission: Option<Operation>,
    handler: Handler,
    /// Whether the route may be served from the cached state, because a successful response never
    /// changes except by a permanent deletion.
    pub(super) may_use_cache: bool,
}

#[rustfmt::skip]
const ROUTES: &[Route] = &[
    cached("schemas/ids/{id}", schemas::get),
    cached("schemas/ids/{id}/schema", schemas::text),
    cached("schemas/guids/{guid}", schemas::get),
    filtered("schemas/ids/{id}/subjects", schemas::subjects),
    filtered("schemas/ids/{id}/versions", schemas::versions),
    filtered("schemas/guids/{guid}/ids", schemas::ids),
    filtered("schemas", subjects::list_schemas),
    filtered("subjects", subjects::list),
    filtered("contexts", subjects::list_contexts),
    route("POST", "subjects/{subject}", Describe, subjects::look_up),
    route("GET", "subjects/{subject}/metadata", Describe, subjects::with_metadata),
    route("GET", "subjects/{subject}/versions", Describe, subjects::list_versions),
    route("POST", "subjects/{subject}/versions", Write, subjects::register),
    route("GET", "subjects/{subject}/versions/{version}", Describe, subjects::get),
    route("GET", "subjects/{subject}/versions/{version}/schema", Describe, subjects::text),
    route("GET", "subjects/{subject}/versions/{version}/referencedby", Describe, subjects::referrers),
    route("POST", "compatibility/subjects/{subject}/versions", Describe, subjects::check),
    route("POST", "compatibility/subjects/{subject}/versions/{version}", Describe, subjects::check),
    route("DELETE", "subjects/{subject}", Delete, deletion::subject),
    route("DELETE", "subjects/{subject}/versions/{version}", Delete, deletion::version),
    route("DELETE", "contexts/{context}", AlterConfigs, deletion::context),
    route("GET", "config/{subject?}", Describe, configs::get),
    route("PUT", "config/{subject?}", AlterConfigs, configs::set),
    route("DELETE", "config/{subject?}", AlterConfigs, configs::delete),
    route("GET", "mode/{subject?}", Describe, configs::get_mode),
    route("PUT", "mode/{subject?}", AlterConfigs, configs::set_mode),
    route("DELETE", "mode/{subject?}", AlterConfigs, configs::delete_mode),
    cached("", |_| Ok(Reply::json(json!({})))),
    cached("schemas/types", |_| Ok(Reply::json(["AVRO", "JSON", "PROTOBUF"]))),
    cached("v1/metadata/id", cluster_id),
    cached("v1/metadata/version", |_| Ok(Reply::json(json!({"version": env!("CARGO_PKG_VERSION")})))),
    // Serializers ask for a topic's associations before they derive the subject from the topic
    // name. The list is always empty, because associations are not supported.
    cached("associations/resources/{namespace}/{name}", |_| Ok(Reply::json(json!([])))),
];

const fn route(
    method: &'static str,
    path: &'static str,
    permission: Operation,
    handler: Handler,
) -> Route {
    Route {
        method,
        permission: Some(permission),
        ..filtered(path, handler)
    }
}

const fn filtered(path: &'static str, handler: Handler) -> Route {
    Route {
        method: "GET",
        path,
        permission: None,
        handler,
        may_use_cache: false,
    }
}

const fn cached(path: &'static str, handler: Handler) -> Route {
    Route {
        may_use_cache: true,
        ..filtered(path, handler)
    }
}

/// Routes a request. Empty path segments are ignored, and each segment is decoded on its own.
pub(super) fn find(
    method: &Method,
    uri: &Uri,
    caller: Arc<dyn Caller>,
) -> Result<(Route, Request)> {
    let malformed = || Error::http(StatusCode::BAD_REQUEST, "The URL is not valid UTF-8.");
    let decode = |segment| {
        percent_decode_str(segment)
            .decode_utf8()
            .map(String::from)
            .map_err(|_| malformed())
    };
    let segments: Vec<&str> = uri
        .path()
        .split('/')
        .filter(|segment| !segment.is_empty())
        .collect();
    let (context, segments) = match segments.as_slice() {
        ["contexts", name, rest @ ..] if !rest.is_empty() => (context_prefix(&decode(name)?), rest),
        all => (String::new(), all),
    };
    let method = if method == Method::HEAD {
        "GET"
    } else {
        method.as_str()
    };
    let mut status = StatusCode::NOT_FOUND;
    for route in ROUTES {
        let Some((subject, item)) = route.variables(segments) else {
            continue;
        };
        if route.method != method {
            status = StatusCode::METHOD_NOT_ALLOWED;
            continue;
        }
        let Query(query) = Query::try_from_uri(uri).map_err(|_| malformed())?;
        let mut request = Request {
            caller,
            context,
            subject: decode(subject)?,
            item: decode(item)?,
            query,
            body: Charged::default(),
            cluster_id: None,
        };
        if route.permission.is_none() {
            request.subject = request.param("subject").unwrap_or_default().to_owned();
        }
        return Ok((*route, request));
    }
    Err(Error::http(status, format!("HTTP {status}")))
}

impl Route {
    pub(super) fn has_body(self) -> bool {
        matches!(self.method, "POST" | "PUT")
    }

    /// Checks the permission on the subject as the request names it, before aliases are resolved.
    /// This needs neither the body nor the registry's state.
    pub(super) fn authorize(self, request: &Request) -> Result<()> {
        self.authorize_subject(request, &qualify(&request.context, &request.subject))
    }

    /// Runs the handler of an authorized request. If the subject is an alias, the caller needs the
    /// permission on its target too.
    pub(super) fn handle(
        self,
        request: &Request,
        snapshot: &Snapshot,
        proceed: Proceed<'_>,
    ) -> Result<Reply> {
        let state = &*snapshot.state;
        let named = qualify(&request.context, &request.subject);
        let mut resolved = None;
        // Resolve an alias, except in config and mode requests, which address the alias itself.
        if !self.path.ends_with("{subject?}")
            && !request.subject.is_empty()
            && let Some(config) = state.configs.get(&named)
            && let Value::String(alias) = config.get(&["alias"])
            && !alias.is_empty()
        {
            let target = resolved.insert(qualify(context_of(&named), &alias));
            self.authorize_subject(request, target)?;
        }
        let reply = (self.handler)(&Call {
            request,
            snapshot,
            state,
            subject: resolved.as_ref().unwrap_or(&named),
            format: request.param("format"),
            proceed,
        })?;
        Ok(Reply { resolved, ..reply })
    }

    fn authorize_subject(self, request: &Request, subject: &str) -> Result<()> {
        self.permission.map_or(Ok(()), |operation| {
            subject::check(subject)?;
            request.authorize(operation, subject)
        })
    }

    /// Matches a path against the route. Returns its `{subject}` and its other variable, each empty
    /// if the route lacks it.
    fn variables<'a>(&self, segments: &[&'a str]) -> Option<(&'a str, &'a str)> {
        let mut subject = "";
        let mut item = "";
        let mut segments = segments.iter().copied();
        for part in self.path.split_terminator('/') {
            match (part, segments.next()) {
                ("{subject?}", segment) => subject = segment.unwrap_or_default(),
                ("{subject}", segment) => subject = segment?,
                (_, segment) if part.starts_with('{') => item = segment?,
                (_, segment) if segment == Some(part) => {}
                _ => return None,
            }
        }
        segments.next().is_none().then_some((subject, item))
    }
}

fn cluster_id(call: &Call<'_>) -> Result<Reply> {
    let clusters = json!({"kafka-cluster": call.request.cluster_id, "schema-registry-cluster": "schema-registry"});
    Ok(Reply::json(
        json!({"scope": {"path": [], "clusters": clusters}}),
    ))
}
