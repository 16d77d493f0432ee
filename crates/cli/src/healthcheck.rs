//! `ottla healthcheck`: an HTTP probe for container images without curl.

use std::time::Duration;

use clap::Args;

use crate::{
    command_config::CommandConfig,
    failure::{Failure, Outcome},
    http::HttpClient,
    output::print,
};

/// Arguments of `ottla healthcheck`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla healthcheck\n  \
    ottla healthcheck --url https://localhost:8080/readyz --command-config client.properties")]
pub struct HealthcheckArguments {
    /// URL of the health endpoint
    #[arg(long, default_value = "http://127.0.0.1:8080/readyz")]
    url: String,
    /// Request timeout in milliseconds
    #[arg(long, default_value_t = 2000, value_name = "MS")]
    timeout_ms: u64,
    #[command(flatten)]
    config: CommandConfig,
}

pub(crate) fn run(arguments: &HealthcheckArguments) -> Outcome {
    let client = HttpClient::new(
        &arguments.config,
        Duration::from_millis(arguments.timeout_ms),
    )?;
    let body = client.request("GET", &arguments.url);
    print(&body.map_err(|error| Failure::failed(error).context(&arguments.url))?)
}
