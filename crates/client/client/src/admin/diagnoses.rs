//! Asks why groups do or do not consume (docs/internals/coordinators.md#diagnosis-of-groups).

use std::time::Duration;

use ottla_wire::messages::{DiagnoseGroupsRequest, DiagnoseGroupsResponse};

use super::{Admin, AdminError, route::RetryPolicy};

use crate::error::code;

/// A diagnosis accompanies other output, which a frozen broker must not hold up for long.
const TIMEOUT_MAX: Duration = Duration::from_secs(6);

impl Admin {
    /// The most groups that one call of [`Admin::diagnose_groups`] may name.
    pub const DIAGNOSED_GROUPS_MAX: usize = 100;

    /// Measures and diagnoses the named groups, or with `None` returns the last sample of every
    /// group that the caller may describe. A group that does not exist is returned only if a client
    /// is trying to join it. A group is also missing if its coordinator is among the unreachable
    /// brokers of the response.
    ///
    /// # Errors
    /// The caller may not describe a named group, or no broker serves this API, as in Apache Kafka.
    pub async fn diagnose_groups(
        &self,
        group_ids: Option<&[&str]>,
    ) -> Result<DiagnoseGroupsResponse, AdminError> {
        let ids = group_ids.map(|ids| ids.iter().map(|id| (*id).to_owned().into()).collect());
        let request = DiagnoseGroupsRequest::default().with_group_ids(ids);
        let admin = self.clone().timeout(self.timeout.min(TIMEOUT_MAX));
        let build = |_| request.clone();
        let error_of = |response: &DiagnoseGroupsResponse| code(response.error_code);
        admin
            .send_to_any(RetryPolicy::Always, build, error_of)
            .await
    }
}
