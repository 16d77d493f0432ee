//! Checks that this cluster would enforce the source's ACLs, so that a copy admits nobody whom its
//! source refuses.

use ottla_access::{Acl, Authorizer, ResourceType};
use ottla_client::{AdminError, ConfigResource, ErrorCode};
use ottla_metadata::CopiedAccess;

use crate::{context::MirrorError, source::Source};

const ALLOW_IF_NO_ACL: &str = "allow.everyone.if.no.acl.found";

/// Why a cluster would admit clients that the source refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unenforced {
    #[error(
        "the source's ACLs are not enforced here, because this cluster has no authorizer: set \
         authorizer.class.name, or accept that with --skip-access"
    )]
    NoAuthorizer,
    #[error(
        "this cluster lets everyone use a resource without ACLs, and the source is not known to: \
         set {ALLOW_IF_NO_ACL}=false here, or accept that with --skip-access"
    )]
    PermissiveDefault,
    #[error(
        "the source's ACLs on groups, transactional ids or the cluster are not copied, and this \
         cluster lets everyone use a resource without ACLs: copy them with --all-access, set \
         {ALLOW_IF_NO_ACL}=false here, or accept that with --skip-access"
    )]
    UncopiedAcls,
}

/// Returns the source's ACLs, or `None` if the source has no authorizer.
pub(crate) async fn source_acls(source: &Source) -> Result<Option<Vec<Acl>>, MirrorError> {
    match source.client.acls().await {
        Ok(acls) => Ok(Some(acls)),
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::SecurityDisabled => Ok(None),
        Err(error) => Err(match MirrorError::of_source("list the ACLs", &error) {
            MirrorError::Refused(reason) => MirrorError::Refused(format!(
                "{reason}: allow DESCRIBE on its cluster, or copy no ACLs with --skip-access"
            )),
            interrupted @ MirrorError::Interrupted(_) => interrupted,
        }),
    }
}

/// Returns why a cluster with `authorizer` would admit clients that the source refuses. `None` if
/// it would not, or if the operator has accepted that.
pub(crate) async fn check(
    source: &Source,
    authorizer: Option<&Authorizer>,
) -> Result<Option<Unenforced>, MirrorError> {
    let access = source.options.access();
    if access == CopiedAccess::Nothing || authorizer.is_some_and(|own| !own.allow_if_no_acl) {
        return Ok(None);
    }
    let Some(acls) = source_acls(source).await? else {
        return Ok(None);
    };
    let is_open = allows_if_no_acl(source).await?;
    let is_copied =
        |acl: &Acl| access == CopiedAccess::Everything || acl.resource_type == ResourceType::Topic;
    Ok(match authorizer {
        None => (!is_open || !acls.is_empty()).then_some(Unenforced::NoAuthorizer),
        Some(_) if !is_open => Some(Unenforced::PermissiveDefault),
        Some(_) => (!acls.iter().all(is_copied)).then_some(Unenforced::UncopiedAcls),
    })
}

/// Returns whether the source is known to let everyone use a resource without ACLs. Kafka hides the
/// value of that key, so only an Ottla source can be.
async fn allows_if_no_acl(source: &Source) -> Result<bool, MirrorError> {
    let failed = |error| MirrorError::of_source("describe the authorizer", &error);
    let metadata = source.client.describe_topics(Some(&[])).await;
    let Some(&broker) = metadata.map_err(failed)?.brokers.keys().next() else {
        return Ok(false);
    };
    let broker = [ConfigResource::Broker(broker)];
    let described = source.client.describe_configs_of(&broker).await;
    let mut configs = described.map_err(failed)?.into_values().flatten();
    let value = configs.find_map(|mut entries| entries.remove(ALLOW_IF_NO_ACL)?.value);
    Ok(value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
}
