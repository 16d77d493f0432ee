//! Client tests against scripted brokers, in one binary to save link time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests may panic")]

mod administering;
mod consuming;
mod fake_broker;
mod idling;
mod joining;
mod losing;
mod producing;
mod redirects;
mod seeking;
mod transacting;
mod waiting;
