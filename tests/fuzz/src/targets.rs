//! The fuzz targets, one module per decoder.

pub mod batches;
pub mod certificates;
pub mod config;
pub mod frames;
pub mod groups;
pub mod metadata;
pub mod payloads;
pub mod produce;
pub mod requests;
pub mod responses;
pub mod rpc;
pub mod sasl;
pub mod schemas;
pub mod segments;
pub mod tokens;
