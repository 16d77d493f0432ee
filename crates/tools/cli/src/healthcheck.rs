//! `ottla healthcheck`: an HTTP probe for container images without curl.

use std::time::Duration;

use clap::Args;
use tokio::runtime::Builder;

use ottla_client::HttpRequest;

use crate::{
    command_config::CommandConfig,
    failure::{Failure, Outcome},
    output::print,
    text::one_line,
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
    let request = HttpRequest {
        method: "GET",
        url: &arguments.url,
        json: "",
        authorization: None,
        timeout: Duration::from_millis(arguments.timeout_ms),
    };
    let (_, security) = arguments.config.load()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let error = match runtime.block_on(security.http(request)) {
        Ok((200, body)) => return print(&body),
        Ok((status, body)) => one_line(&format!("{status}: {}", body.trim())),
        Err(error) => error.to_string(),
    };
    Err(Failure::failed(error).context(&arguments.url))
}
