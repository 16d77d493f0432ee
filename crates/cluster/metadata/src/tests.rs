//! Scenario tests and random command sequences, with the invariants checked after every command.

mod admin;
mod balancer;
mod brokers;
mod clock;
mod comparisons;
mod configs;
mod demotions;
mod directories;
mod disks;
mod histories;
mod internal;
mod levels;
mod mirrors;
mod missing_logs;
mod quorum;
mod rare_commands;
mod reassignments;
mod remote;
mod replicas;
mod restores;
mod several_disks;
mod stale;
mod steps;
mod strays;
mod undelete;
mod world;
