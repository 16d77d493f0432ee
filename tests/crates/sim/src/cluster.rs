//! Runs the cluster: broker processes, controllers, their connections and the object store.

mod balancer;
mod bucket;
mod controller;
pub(crate) mod crashes;
pub(crate) mod handlers;
mod link;
pub(crate) mod mirrors;
mod pings;
mod process;
mod streams;
pub(crate) mod tasks;
mod voters;
