//! `ottla schema`: manages the subjects of a schema registry.

use std::{
    fs::File,
    io::{self, Read},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use ottla_schema::{Format as SchemaType, SCHEMA_BYTES_MAX};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    arguments::{Common, EXIT_CODES, Format},
    confirm::Confirm,
    failure::{Exit, Failure, Outcome},
    items::parse_pair,
    output::{Columns, Details, Report, print, print_json},
    registry::{
        Definition, Registered, Registry, RegistryUrls, SchemaReference, SubjectVersion, escape,
        subject_path,
    },
    text::{counted, one_line},
};

const EXAMPLES: &str = "\
Examples:
  ottla schema register orders-value order.avsc
  ottla schema check orders-value order-v2.avsc
  ottla schema list
  ottla schema get orders-value@1";

const PAGE_SIZE: usize = 100;

/// Arguments of `ottla schema`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct SchemaArguments {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    registry: RegistryUrls,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// List subjects with their latest version
    #[command(
        after_help = "Examples:\n  ottla schema list\n  ottla schema list orders --all-versions"
    )]
    List {
        /// List only the subjects that start with this text
        prefix: Option<String>,
        /// List every version
        #[arg(long)]
        all_versions: bool,
    },
    /// Print a schema
    #[command(after_help = "Examples:\n  ottla schema get orders-value\n  ottla schema get --id 7")]
    Get {
        /// Subject, by default in its latest version
        #[arg(value_name = "SUBJECT[@VERSION]", required_unless_present = "id")]
        subject: Option<SubjectVersion>,
        /// Look up by schema id
        #[arg(long, conflicts_with = "subject")]
        id: Option<u32>,
    },
    /// Register a schema as the next version of a subject
    #[command(
        after_help = "Examples:\n  ottla schema register orders-value order.avsc\n  \
        ottla schema register orders-value order.proto --reference money.proto=money@2"
    )]
    Register(Candidate),
    /// Check whether a subject would accept a schema (exit code 1 if it is incompatible)
    #[command(after_help = "Examples:\n  ottla schema check orders-value order-v2.avsc")]
    Check(Candidate),
    /// Delete subjects or versions; their schemas stay readable by id
    #[command(after_help = "Examples:\n  ottla schema delete orders-value@2\n  \
        ottla schema delete orders-value --permanent")]
    Delete {
        /// Subjects, by default with all their versions
        #[arg(value_name = "SUBJECT[@VERSION]", required = true)]
        subjects: Vec<SubjectVersion>,
        /// Also remove the schemas, which makes the records that use them unreadable
        #[arg(long)]
        permanent: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, Args)]
struct Candidate {
    /// Subject, usually `TOPIC-value` or `TOPIC-key`
    subject: String,
    /// Schema file; `-` is standard input
    file: PathBuf,
    /// avro, protobuf or json (default: from the file extension .avsc, .proto or .json)
    #[arg(long = "type", value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// Resolve a type name, import or $ref to a registered schema (repeatable)
    #[arg(long = "reference", value_name = "NAME=SUBJECT[@VERSION]", value_parser = parse_pair)]
    references: Vec<(String, String)>,
    /// Normalize the schema first
    #[arg(long)]
    normalize: bool,
}

pub(crate) async fn run(arguments: SchemaArguments) -> Outcome {
    let registry = &Registry::new(&arguments.registry, &arguments.common.connection)?;
    let format = arguments.common.output;
    match arguments.command {
        SchemaCommand::List {
            prefix,
            all_versions,
        } => list(registry, prefix, all_versions, format).await,
        SchemaCommand::Get { subject, id } => {
            let by_id = || format!("/schemas/ids/{}", id.unwrap_or_default());
            let found: Value = registry
                .get(&subject.map_or_else(by_id, |subject| subject.path()))
                .await?;
            let lines = found["schema"].as_str().unwrap_or_default().lines();
            show(format, &found, lines.map(|line| line.replace('\t', "  ")))
        }
        SchemaCommand::Register(candidate) => register(registry, &candidate, format).await,
        SchemaCommand::Check(candidate) => check(registry, &candidate, format).await,
        SchemaCommand::Delete {
            subjects,
            permanent,
            confirm,
        } => {
            confirm.ask(if permanent {
                "delete these schemas for good; records that use them become unreadable"
            } else {
                "delete these versions; their schemas stay readable by id"
            })?;
            let mut report = Report::new(format);
            for target in subjects {
                let version = target
                    .version
                    .map(|version| format!("@{version}"))
                    .unwrap_or_default();
                let deleted = delete(registry, &target, permanent).await;
                report.add_detailed(target.subject + &version, "deleted", deleted);
            }
            report.end()
        }
    }
}

async fn list(
    registry: &Registry,
    prefix: Option<String>,
    all_versions: bool,
    format: Format,
) -> Outcome {
    let prefix = escape(prefix.as_deref().unwrap_or(":*:")); // All contexts.
    let query = format!(
        "subjectPrefix={prefix}&latestOnly={}&limit={PAGE_SIZE}",
        !all_versions
    );
    let mut rows = Vec::new();
    let mut columns = Columns::new(&["SUBJECT", "VERSION#", "ID#", "TYPE"]);
    loop {
        let page: Vec<Registered> = registry
            .get(&format!("/schemas?{query}&offset={}", rows.len()))
            .await?;
        for Registered {
            subject,
            version,
            id,
            definition,
        } in &page
        {
            let kind = definition.schema_type;
            rows.push(json!({"subject": subject, "version": version, "id": id, "type": kind}));
            columns.row([
                subject.clone(),
                version.to_string(),
                id.to_string(),
                kind.to_string(),
            ]);
        }
        if page.len() != PAGE_SIZE {
            break;
        }
    }
    match format {
        Format::Json => print_json(&rows),
        Format::Table => columns.print(),
    }
}

async fn register(registry: &Registry, candidate: &Candidate, format: Format) -> Outcome {
    let body = candidate.body(registry).await?;
    let path = subject_path(&candidate.subject);
    let query = candidate.query();
    let mut found: Value = registry
        .call("POST", &format!("{path}/versions?{query}"), &body)
        .await?;
    // Older registries return only the id.
    if found["version"].is_null() {
        found = registry
            .call("POST", &format!("{path}?{query}"), &body)
            .await?;
    }
    let subject = &candidate.subject;
    let version = &found["version"];
    let id = &found["id"];
    let document = json!({"subject": subject, "version": version, "id": id});
    show(
        format,
        &document,
        [format!("{subject}@{version} registered with id {id}")],
    )
}

async fn check(registry: &Registry, candidate: &Candidate, format: Format) -> Outcome {
    #[derive(Deserialize)]
    struct Verdict {
        is_compatible: bool,
        #[serde(default)]
        messages: Vec<String>,
    }
    let path = subject_path(&candidate.subject);
    let query = candidate.query();
    let path = format!("/compatibility{path}/versions?verbose=true&{query}");
    let verdict: Verdict = registry
        .call("POST", &path, &candidate.body(registry).await?)
        .await?;
    let (summary, outcome) = if verdict.is_compatible {
        ("compatible", Ok(()))
    } else {
        ("incompatible", Err(Failure::already_reported(Exit::Failed)))
    };
    let document = json!({"compatible": verdict.is_compatible, "messages": verdict.messages});
    let details = verdict
        .messages
        .iter()
        .map(|message| format!("  {message}"));
    outcome.and(show(
        format,
        &document,
        [summary.to_owned()].into_iter().chain(details),
    ))
}

async fn delete(registry: &Registry, target: &SubjectVersion, permanent: bool) -> Outcome<Details> {
    let path = target
        .version
        .map_or_else(|| subject_path(&target.subject), |_| target.path());
    let mut deleted = registry.call::<Value>("DELETE", &path, "").await;
    // The registry requires a soft deletion before a permanent deletion. "Not found" may mean that
    // the soft deletion has already happened.
    let error = deleted.as_ref().err();
    let is_soft_deleted = error.is_none_or(|failure| failure.exit == Exit::NotFound);
    if permanent && is_soft_deleted {
        deleted = registry
            .call("DELETE", &format!("{path}?permanent=true"), "")
            .await;
    }
    let versions = match deleted? {
        Value::Array(versions) => versions,
        version => vec![version],
    };
    let numbers = Vec::from_iter(versions.iter().map(Value::to_string)).join(", ");
    Ok(Details {
        summary: format!("{} ({numbers})", counted(versions.len(), "version")),
        lines: Vec::new(),
        fields: json!({"versions": versions}),
    })
}

fn show(format: Format, document: &Value, lines: impl IntoIterator<Item = String>) -> Outcome {
    match format {
        Format::Json => print_json(document),
        Format::Table => print(
            &lines
                .into_iter()
                .map(|line| one_line(&line) + "\n")
                .collect::<String>(),
        ),
    }
}

impl Candidate {
    /// Returns the URL query for `--normalize`. Without that option, the subject's config decides
    /// whether the schema is normalized.
    fn query(&self) -> &'static str {
        if self.normalize { "normalize=true" } else { "" }
    }

    /// The request body: the file's schema, with each reference pinned to a version.
    async fn body(&self, registry: &Registry) -> Outcome<String> {
        let extension = self
            .file
            .extension()
            .and_then(|extension| extension.to_str());
        let schema_type = match (self.schema_type, extension) {
            (Some(given), _) => given,
            (None, Some("avsc")) => SchemaType::Avro,
            (None, Some("proto")) => SchemaType::Protobuf,
            (None, Some("json")) => SchemaType::Json,
            _ => return Err(Failure::usage("the schema type is unknown").hint("set --type")),
        };
        let schema = self
            .read()
            .map_err(|error| Failure::from(error).context(self.file.display()))?;
        let mut references = Vec::new();
        for (name, target) in self.references.iter().cloned() {
            let target: SubjectVersion = target.parse().map_err(Failure::usage)?;
            let Registered {
                subject, version, ..
            } = registry.get(&target.path()).await?;
            references.push(SchemaReference {
                name,
                subject,
                version,
            });
        }
        Ok(json!(Definition {
            schema,
            schema_type,
            references
        })
        .to_string())
    }

    fn read(&self) -> io::Result<String> {
        let source: Box<dyn Read> = match self.file.to_str() {
            Some("-") => Box::new(io::stdin()),
            _ => Box::new(File::open(&self.file)?),
        };
        match ottla_text::read(source, SCHEMA_BYTES_MAX)? {
            text if text.trim().is_empty() => Err(io::Error::other("the schema is empty")),
            text => Ok(text),
        }
    }
}
