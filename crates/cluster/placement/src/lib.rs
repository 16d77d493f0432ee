//! Chooses the brokers of replicas: [`Striping`] places new replicas, and [`plan`] moves existing
//! replicas.
//!
//! Pure: the result depends only on the arguments. Controllers rely on that when they apply a
//! command (guarantee `consistent-metadata`), so a change to the results of [`Striping`] needs a
//! feature level.

mod plan;
mod striping;

use ottla_types::BrokerId;

pub use plan::{
    Broker, BrokerState, Disk, Goals, Mobility, Move, Obstacle, Partition, Plan, Reason, plan,
};
pub use striping::Striping;

/// A broker that can hold replicas.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    pub broker: BrokerId,
    /// A broker without a rack counts as a rack of its own.
    pub rack: Option<&'a str>,
}
