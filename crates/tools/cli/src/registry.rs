//! A client of Confluent's Schema Registry API, for `ottla schema`, `produce` and `consume`.

use std::{collections::BTreeSet, str::FromStr, time::Duration};

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use ottla_client::{ClientSecurity, HttpRequest};
use ottla_schema::{Format, REFERENCES_MAX, Reference, Schema};

use crate::{
    arguments::Connection,
    command_config::REGISTRY_VARIABLE,
    failure::{Exit, Failure, Outcome},
    session::client_config,
    text::{one_line, to_base64},
};

const DEFAULT_PORT: u16 = 8081;

/// The option that locates the schema registry.
#[derive(Clone, Debug, Args)]
pub(crate) struct RegistryUrls {
    /// Comma-separated schema registry URLs (default: `$OTTLA_SCHEMA_REGISTRY`, schema.registry.url
    /// of the profile or --command-config, or port 8081 of the bootstrap hosts)
    #[arg(long, value_name = "URLS", global = true, help_heading = "Connection")]
    schema_registry: Option<String>,
}

pub(crate) struct Registry {
    urls: Vec<String>,
    security: ClientSecurity,
    /// The `Authorization` header built from `basic.auth.user.info`. If it is `None`, the SASL
    /// credentials are sent instead.
    authorization: Option<String>,
    timeout: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct SubjectVersion {
    pub(crate) subject: String,
    pub(crate) version: Option<u32>,
}

/// A schema as the registry sends and receives it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Definition {
    pub(crate) schema: String,
    pub(crate) schema_type: Format,
    pub(crate) references: Vec<SchemaReference>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SchemaReference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

/// One version of a subject.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Registered {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(flatten)]
    pub(crate) definition: Definition,
}

fn split_urls(list: &str) -> Vec<String> {
    list.split(',')
        .map(|url| url.trim().trim_end_matches('/').to_owned())
        .collect()
}

impl Registry {
    pub(crate) fn new(urls: &RegistryUrls, connection: &Connection) -> Outcome<Registry> {
        let (properties, security) = connection.config.load()?;
        let variable = connection.config.variable(REGISTRY_VARIABLE);
        let urls: Vec<String> = match urls
            .schema_registry
            .as_deref()
            .or(variable.as_deref())
            .or(properties.get("schema.registry.url"))
        {
            Some(list) => split_urls(list),
            None => {
                let brokers = client_config(connection)?.bootstrap;
                let hosts = brokers.iter().filter_map(|broker| broker.rsplit_once(':'));
                hosts
                    .map(|(host, _)| format!("{host}:{DEFAULT_PORT}"))
                    .collect()
            }
        };
        if urls.iter().any(|url| url.contains('@')) {
            return Err(
                Failure::usage("the schema registry URL must not contain credentials")
                    .hint("set basic.auth.user.info=USER:PASSWORD in the --command-config file"),
            );
        }
        let user_info = properties.get("basic.auth.user.info");
        let authorization = user_info.map(|text| format!("Basic {}", to_base64(text.as_bytes())));
        Ok(Registry {
            urls,
            security,
            authorization,
            timeout: connection.timeout,
        })
    }

    /// Returns a client without credentials for these comma-separated URLs.
    pub(crate) fn at(urls: &str, timeout: Duration) -> Registry {
        Registry {
            urls: split_urls(urls),
            security: ClientSecurity::default(),
            authorization: None,
            timeout,
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        self.call("GET", path, "").await
    }

    /// Turns "not found" into `None`.
    pub(crate) async fn find<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        json: &str,
    ) -> Outcome<Option<T>> {
        match self.call(method, path, json).await {
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// Sends a request to the first URL that responds. HTTP status 404 gives [`Exit::NotFound`].
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        json: &str,
    ) -> Outcome<T> {
        serde_json::from_str(&self.send(method, path, json).await?)
            .map_err(|error| Failure::failed(format!("invalid schema registry response: {error}")))
    }

    async fn send(&self, method: &str, path: &str, json: &str) -> Outcome<String> {
        let mut errors = Vec::new();
        for base in &self.urls {
            let url = &format!("{base}{path}");
            let request = HttpRequest {
                method,
                url,
                json,
                authorization: self.authorization.as_deref(),
                timeout: self.timeout,
            };
            match self.security.http(request).await {
                Ok((200, body)) => return Ok(body),
                Ok((status, body)) => return Err(rejection(status, &body)),
                Err(error) => errors.push(format!("{base}: {error}")),
            }
        }
        errors.dedup();
        Err(Failure::failed(format!(
            "no schema registry responded at {}",
            errors.join("; ")
        ))
        .hint("set its URL with --schema-registry; ottla.schema.registry.listener enables it"))
    }

    /// Fetches the references of a schema that belongs to `subject`, and parses it.
    pub(crate) async fn parse(&self, subject: &str, definition: &Definition) -> Outcome<Schema> {
        let mut fetched = Vec::new();
        self.fetch_references(subject, definition, &mut BTreeSet::new(), &mut fetched)
            .await?;
        let references: Vec<_> = fetched
            .iter()
            .map(|(name, text)| Reference { name, text })
            .collect();
        Schema::parse(definition.schema_type, &definition.schema, &references)
            .map_err(|error| Failure::failed(one_line(&format!("invalid schema: {error}"))))
    }

    /// Appends the name and text of each schema that `definition` references, directly or
    /// indirectly, to `fetched`. A schema comes after the schemas that it references.
    async fn fetch_references(
        &self,
        referrer: &str,
        definition: &Definition,
        seen: &mut BTreeSet<String>,
        fetched: &mut Vec<(String, String)>,
    ) -> Outcome {
        for SchemaReference {
            name,
            subject,
            version,
        } in &definition.references
        {
            // One reference beyond the limit is enough for the parser to reject the schema.
            if seen.len() > REFERENCES_MAX || !seen.insert(name.clone()) {
                continue;
            }
            let subject = qualify(referrer, subject);
            let path = format!("{}/versions/{version}?deleted=true", subject_path(&subject));
            let referenced: Definition = self.get(&path).await?;
            Box::pin(self.fetch_references(&subject, &referenced, seen, fetched)).await?;
            fetched.push((name.clone(), referenced.schema));
        }
        Ok(())
    }
}

/// Returns the full name of a referenced subject. An unqualified subject is in the context of the
/// schema that refers to it.
pub(crate) fn qualify(referrer: &str, subject: &str) -> String {
    match (split_context(referrer), split_context(subject)) {
        ((context, _), ("", _)) => format!("{context}{subject}"),
        _ => subject.to_owned(),
    }
}

/// Splits a subject into its context, such as `:.test:`, which may be empty, and its name.
pub(crate) fn split_context(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |end| end + 3))
}

fn rejection(status: u16, body: &str) -> Failure {
    let error: Value = serde_json::from_str(body).unwrap_or_default();
    let message = error["message"]
        .as_str()
        .map_or_else(|| format!("HTTP status {status}"), one_line);
    match status {
        404 => Failure::new(Exit::NotFound, message),
        401 => Failure::failed(message).hint("check the credentials in the --command-config file"),
        403 => Failure::failed(message)
            .hint("docs/guide/schemas.md#security lists the ACLs of each request"),
        _ => Failure::failed(message),
    }
}

pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub(crate) fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", escape(subject))
}

impl SubjectVersion {
    pub(crate) fn path(&self) -> String {
        let version = self
            .version
            .map_or("latest".to_owned(), |version| version.to_string());
        format!("{}/versions/{version}", subject_path(&self.subject))
    }
}

impl FromStr for SubjectVersion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbered = text
            .rsplit_once('@')
            .and_then(|(subject, version)| Some((subject, Some(version.parse().ok()?))));
        match numbered.unwrap_or((text, None)) {
            ("", _) => Err("the subject is empty"),
            (subject, version) => Ok(Self {
                subject: subject.to_owned(),
                version,
            }),
        }
    }
}
