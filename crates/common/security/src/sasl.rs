//! SASL exchanges that are independent of the mechanism and of the transport.

mod client;
mod server;

pub use client::{ClientExchange, SaslClient};
pub use server::{SaslServer, ServerExchange, Step};
