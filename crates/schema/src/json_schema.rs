//! JSON Schema. The jsonschema crate resolves references and validates payloads.

mod assertions;
mod compare;
mod cost;
mod documents;
mod graph;
mod guard;

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::JsonText;
use jsonschema::{Draft, PatternOptions, Registry, ValidationError, Validator};
use jsonschema_graph::SchemaGraph;
use serde_json::Value;

use self::cost::Mode;
use self::documents::{BASE_URI, References};
use self::graph::Graph;
use self::guard::Allowance;
use crate::compatibility::{Incompatibility, Policy};
use crate::error::{PayloadError, PayloadResult, SchemaError, invalid, mismatch};
use crate::json::check_depth;
use crate::source::Reference;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    pub(crate) title: Option<String>,
    graph: Graph,
    payload_depth: usize,
    needs_estimate: bool,
    /// An error if a pattern needs backtracking. Such a schema is valid, but rejects all payloads.
    validator: PayloadResult<Validator<JsonText>>,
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
            regex_bytes,
            payload_depth,
        } = guard::check_graph(&resolved)?;
        let patterns = PatternOptions::regex()
            .size_limit(regex_bytes)
            .dfa_size_limit(regex_bytes);
        let built = jsonschema::options_for::<JsonText>()
            .offline()
            .with_draft(draft)
            .with_base_uri(BASE_URI)
            .with_registry(&registry)
            .with_pattern_options(patterns)
            .should_validate_formats(false)
            .without_content_media_type_support("application/json")
            .without_content_encoding_support("base64")
            .build(&root);
        let validator = match built {
            Ok(validator) => Ok(validator),
            Err(error) if needs_backtracking(&error) => Err(mismatch(
                "cannot validate: a pattern in the schema needs backtracking",
            )),
            Err(error) => {
                let hint = if is_about_pattern(&error) {
                    ", or is too large when compiled"
                } else {
                    ""
                };
                return Err(
                    invalid(format!("{error}{hint}")).within(format!("#{}", error.instance_path()))
                );
            }
        };
        let graph = Graph::new(&resolved, regex_bytes);
        let title = root.get("title").and_then(Value::as_str).map(str::to_owned);
        Ok(Self {
            title,
            payload_depth,
            needs_estimate: cost::needs_estimate(&graph),
            graph,
            validator,
        })
    }

    pub(crate) fn compare(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        compare::compare(&self.graph, &writer.graph, policy)
            .err()
            .into_iter()
            .collect()
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> PayloadResult {
        let validator = self.validator.as_ref().map_err(Clone::clone)?;
        let document = check_depth(payload, self.payload_depth)
            .and_then(|()| JsonText::parse(payload))
            .map_err(|error| mismatch(format!("invalid JSON: {error}")))?;
        if self.needs_estimate && !cost::is_affordable(&self.graph, payload, Mode::Decide) {
            return Err(mismatch("the document is too complex to validate"));
        }
        if validator.is_valid(document.root()) {
            return Ok(());
        }
        if cost::is_affordable(&self.graph, payload, Mode::Explain)
            && let Err(error) = validator.validate(document.root())
        {
            return Err(explain(&error));
        }
        Err(mismatch("the document does not match the schema"))
    }
}

fn unresolved(error: jsonschema::ReferencingError) -> SchemaError {
    invalid(error.to_string().replace(BASE_URI, ""))
}

fn is_about_pattern(error: &ValidationError<'_>) -> bool {
    matches!(error.kind(), ValidationErrorKind::Format { format } if format == "regex")
}

/// Whether the error is about a pattern with a lookaround or a backreference.
fn needs_backtracking(error: &ValidationError<'_>) -> bool {
    let text = format!("{} {}", error.instance(), error.instance_path());
    is_about_pattern(error)
        && ["(?=", "(?!", "(?<=", "(?<!", r"\1", r"\k<"]
            .iter()
            .any(|syntax| text.contains(syntax))
}

/// Converts the error without quoting the value, since errors may be logged.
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
