//! TLS: key and trust stores, rustls configurations, reloading, and certificate principals.

mod config;
mod mapper;
mod reload;
mod stores;
mod verify;
mod version1;

pub(crate) use config::{
    ServerTls, checks_host, client_config, explain, handshake, own_certificate, server_config,
};
pub use mapper::PrincipalMapper;
pub(crate) use reload::{RELOAD_INTERVAL, Reloading};
