//! Enables the union of the features that the workspace uses of each shared dependency.
//!
//! Cargo resolves features for the selected packages only, so `--package` and `--workspace` builds
//! would each compile their own copy of nearly everything. Every crate depends on this one,
//! directly or through `ottla-types`. It can go once `resolver.feature-unification` is stable.
