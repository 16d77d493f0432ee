//! JSON Schema. The jsonschema crate resolves references and validates payloads.

mod assertions;
mod compare;
mod cost;
mod documents;
mod graph;
mod guard;
mod meter;
mod pattern;

use std::sync::{Arc, Mutex, PoisonError};

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::JsonText;
use jsonschema::{Draft, PatternOptions, Registry, ValidationError, Validator};
use jsonschema_graph::SchemaGraph;
use serde_json::Value;

use self::cost::Mode;
use self::documents::{BASE_URI, References};
use self::graph::Graph;
use self::guard::Allowance;
use self::meter::{Meter, Metered, MeteredText};
use self::pattern::{CACHE_BYTES, Patterns, REGEX_BYTES_MAX};
use crate::compatibility::{Incompatibility, Policy};
use crate::error::{PayloadError, PayloadResult, SchemaError, invalid, mismatch};
use crate::footprint::exceeds_as_tree;
use crate::json::check_depth;
use crate::source::Reference;

/// The most memory that a payload may need as a parsed tree. The library builds such a tree for
/// some keywords and errors.
const PAYLOAD_TREE_BYTES_MAX: usize = 128 << 20;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    pub(crate) title: Option<String>,
    pub(crate) heap_bytes: usize,
    graph: Graph,
    payload_depth: usize,
    needs_estimate: bool,
    /// The compiled validator, or an error if a pattern needs a backtracking regex engine. Such a
    /// schema is valid, but rejects all payloads.
    validator: PayloadResult<Validator<MeteredText>>,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        let root = documents::parse(text)?;
        let draft = Draft::Draft7.detect(&root);
        let registry = Registry::new()
            .draft(draft)
            .retriever(References::parse(references)?)
            .add(BASE_URI, draft.create_resource_ref(&root))
            .and_then(|builder| builder.prepare())
            .map_err(unresolved)?;
        let resolver = registry.resolver(jsonschema::uri::from_str(BASE_URI).map_err(invalid)?);
        let resolved = resolver
            .lookup("")
            .and_then(SchemaGraph::build)
            .map_err(unresolved)?;
        let Allowance {
            heap_bytes,
            payload_depth,
        } = guard::check_graph(&resolved)?;
        let mut patterns = Patterns::of_names(&resolved)?;
        let validator = compile(&root, &registry, &mut patterns)?;
        let graph = Graph::new(&resolved, patterns.name_states);
        let title = root.get("title").and_then(Value::as_str).map(str::to_owned);
        Ok(Self {
            title,
            heap_bytes: heap_bytes + patterns.heap_bytes,
            payload_depth,
            needs_estimate: cost::needs_estimate(&graph),
            graph,
            validator: validator.ok_or_else(|| {
                mismatch("cannot validate: a pattern in the schema needs backtracking")
            }),
        })
    }

    pub(crate) fn compare(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        compare::compare(&self.graph, &writer.graph, policy)
            .err()
            .into_iter()
            .collect()
    }

    pub(crate) fn validate(&self, payload: &[u8], proceed: &dyn Fn() -> bool) -> PayloadResult {
        let validator = self.validator.as_ref().map_err(Clone::clone)?;
        if exceeds_as_tree(payload, PAYLOAD_TREE_BYTES_MAX) {
            return Err(mismatch("the document has too many values to validate"));
        }
        let document = check_depth(payload, self.payload_depth)
            .and_then(|()| JsonText::parse(payload))
            .map_err(|error| mismatch(format!("invalid JSON: {error}")))?;
        Meter::run(proceed, payload.len(), self.graph.name_states, |meter| {
            let is_affordable = |mode| cost::is_affordable(&self.graph, payload, mode, meter);
            if self.needs_estimate && !is_affordable(Mode::Decide) {
                return Err(mismatch("the document is too complex to validate"));
            }
            let inner = document.root();
            if validator.is_valid(Metered { inner, meter }) {
                return Ok(());
            }
            if is_affordable(Mode::Explain)
                && let Err(error) = validator.validate(Metered { inner, meter })
            {
                return Err(explain(&error));
            }
            Err(mismatch("the document does not match the schema"))
        })
    }
}

/// Compiles the validator. Returns `None` if a pattern needs a backtracking regex engine.
fn compile(
    root: &Value,
    registry: &Registry<'_>,
    patterns: &mut Patterns,
) -> Result<Option<Validator<MeteredText>>, SchemaError> {
    // The library needs a `'static` factory for the `pattern` keyword, and its error type cannot
    // carry a `SchemaError`. So the patterns and the error are shared through a mutex.
    let shared = Arc::new(Mutex::new((std::mem::take(patterns), None)));
    let factory = Arc::clone(&shared);
    let of_names = PatternOptions::regex()
        .size_limit(REGEX_BYTES_MAX)
        .dfa_size_limit(CACHE_BYTES);
    let built = jsonschema::options_for::<MeteredText>()
        .offline()
        .with_draft(Draft::Draft7.detect(root))
        .with_base_uri(BASE_URI)
        .with_registry(registry)
        .with_pattern_options(of_names)
        .with_keyword("pattern", move |_, text, location| {
            let (patterns, failure) = &mut *factory.lock().unwrap_or_else(PoisonError::into_inner);
            let text = text.as_str().ok_or_else(|| invalid("not a string"));
            match text.and_then(|text| patterns.compile(text)) {
                Ok(pattern) => Ok(Box::new(pattern)),
                Err(error) => {
                    *failure = Some(error.within(format!("#{location}")));
                    Err(ValidationError::custom("invalid pattern"))
                }
            }
        })
        .should_validate_formats(false)
        .without_content_media_type_support("application/json")
        .without_content_encoding_support("base64")
        .build(root);
    let failure;
    (*patterns, failure) =
        std::mem::take(&mut *shared.lock().unwrap_or_else(PoisonError::into_inner));
    match (built, failure) {
        (_, Some(failure)) => Err(failure),
        (Ok(validator), None) => Ok((!patterns.needs_backtracking).then_some(validator)),
        (Err(error), None) if patterns.needs_backtracking && is_about_pattern(&error) => Ok(None),
        (Err(error), None) => Err(invalid(&error).within(format!("#{}", error.instance_path()))),
    }
}

fn unresolved(error: jsonschema::ReferencingError) -> SchemaError {
    invalid(error.to_string().replace(BASE_URI, ""))
}

fn is_about_pattern(error: &ValidationError<'_>) -> bool {
    matches!(error.kind(), ValidationErrorKind::Format { format } if format == "regex")
}

/// Converts a validation error of the library. The message omits the offending value, because
/// errors may be logged.
fn explain(error: &ValidationError<'_>) -> Box<PayloadError> {
    let mut explained = mismatch(error.masked_with("the value"));
    if let ValidationErrorKind::Required { property } = error.kind() {
        explained =
            mismatch("the required field is missing").within(property.as_str().unwrap_or(""));
    }
    for segment in error.instance_path().as_str().rsplit('/') {
        explained = explained.within(match segment.parse::<usize>() {
            Ok(index) => format!("[{index}]"),
            Err(_) => segment.replace("~1", "/").replace("~0", "~"),
        });
    }
    explained
}
