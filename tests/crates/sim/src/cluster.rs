//! Runs the cluster: broker processes, controllers, their connections and the object store.

mod balancer;
mod bucket;
mod controller;
mod controller_client;
pub(crate) mod crashes;
pub(crate) mod handlers;
pub(crate) mod mirrors;
mod pings;
mod process;
mod streams;
pub(crate) mod tasks;
mod voters;
