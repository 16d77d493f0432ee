//! Assembles the console's routes and their middleware.

use axum::{Router, middleware};
use ottla_ledger::Usage;

use crate::{
    assets,
    error::PageError,
    guard, login, messages, pages,
    state::{Console, ConsoleConfig},
};

/// Returns the console's routes, and a function that reports the usage of its limited resources.
/// Requests must carry an [`HttpClient`](crate::HttpClient) extension. Call this inside the runtime
/// that serves the routes.
pub fn router(config: ConsoleConfig) -> (Router, impl Fn() -> Vec<Usage>) {
    let console = Console::new(config);
    let usage = console.usage();
    let router = pages::routes()
        .merge(messages::routes())
        .merge(login::routes())
        .fallback(async || PageError::not_found("There is no page at this address."))
        .layer(middleware::from_fn_with_state(
            console.clone(),
            guard::check,
        ))
        .merge(assets::routes())
        .layer(middleware::map_response(guard::add_headers))
        .with_state(console);
    (router, usage)
}
