//! Admin calls for SCRAM credentials (KIP-554).

use std::collections::BTreeMap;

use ottla_security::scram::{random_text, salted_password};
use ottla_types::ScramMechanism;
use ottla_wire::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
};

use super::{
    Admin, AdminError,
    route::{RetryPolicy, check_response, first_transient, missing_in_response},
};
use crate::leaders::text;

impl Admin {
    /// Returns all SCRAM users, with the iteration count of each of their mechanisms.
    ///
    /// # Errors
    /// The request failed.
    pub async fn scram_users(
        &self,
    ) -> Result<BTreeMap<String, BTreeMap<ScramMechanism, i32>>, AdminError> {
        let build = |_| DescribeUserScramCredentialsRequest::default().with_users(None);
        let response = self
            .send_to_any(RetryPolicy::Always, build, |response| {
                first_transient([response.error_code])
            })
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let users = response.results.iter().map(|user| {
            check_response(user.error_code, user.error_message.as_ref())?;
            let credentials = user.credential_infos.iter().filter_map(|info| {
                Some((ScramMechanism::from_code(info.mechanism)?, info.iterations))
            });
            Ok((user.user.to_string(), credentials.collect()))
        });
        users.collect()
    }

    /// Creates or replaces a user's credential. Only a salted hash of the password is sent.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn set_scram_password(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: u16,
    ) -> Result<(), AdminError> {
        let salt = random_text().into_bytes();
        let salted = salted_password(mechanism, password, &salt, iterations.into());
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.code())
            .with_iterations(iterations.into())
            .with_salt(salt.into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        self.alter_scram(RetryPolicy::Always, request).await
    }

    /// Deletes a user's credential for one mechanism. Open sessions stay valid until they expire.
    ///
    /// # Errors
    /// The request failed, or the credential does not exist.
    pub async fn delete_scram_password(
        &self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Result<(), AdminError> {
        let deletion = ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.code());
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        self.alter_scram(RetryPolicy::IfNotSent, request).await
    }

    async fn alter_scram(
        &self,
        retry: RetryPolicy,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<(), AdminError> {
        let response = self
            .send_to_any(
                retry,
                |_| request.clone(),
                |response| first_transient(response.results.iter().map(|result| result.error_code)),
            )
            .await?;
        let result = response
            .results
            .first()
            .ok_or_else(|| missing_in_response("the user"))?;
        check_response(result.error_code, result.error_message.as_ref())
    }
}
