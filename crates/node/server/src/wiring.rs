//! Converts the node's configuration into the configuration of each role.

mod broker;
mod client;
mod controller;

pub(crate) use broker::{broker_config, controllers, groups_config, transactions_config};
pub(crate) use client::client_config;
pub(crate) use controller::controller_config;
