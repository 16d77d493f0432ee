//! Client quotas and SCRAM credentials.

pub(crate) mod alter_client_quotas;
pub(crate) mod alter_user_scram_credentials;
pub(crate) mod describe_client_quotas;
pub(crate) mod describe_user_scram_credentials;
pub(crate) mod initial_users;
