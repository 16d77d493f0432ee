//! Changes to ACLs and client quotas. All of them are idempotent, so a broker may retry them.

use ottla_access::{Acl, AclFilter};

use super::MetadataDelta;
use crate::{CommandError, Outcome, QuotaAlteration, Record};

/// The maximum number of ACLs that one request may create or delete, as in Kafka.
const ACLS_PER_REQUEST_MAX: usize = 10_000;

impl MetadataDelta<'_> {
    pub(super) fn create_acls(&mut self, acls: &[Acl]) -> Outcome {
        if acls.len() > ACLS_PER_REQUEST_MAX {
            return Outcome::Refused(too_many_acls());
        }
        let results = acls.iter().map(|acl| {
            acl.validate()
                .map_err(|reason| CommandError::InvalidRequest(reason.to_string()))?;
            self.emit(Record::Acl(acl.clone()));
            Ok(())
        });
        Outcome::CreatedAcls(results.collect())
    }

    /// Deletes the selected ACLs. An ACL that several filters select is reported for each of them.
    pub(super) fn delete_acls(&mut self, filters: &[AclFilter]) -> Outcome {
        let mut selected = Vec::new();
        let mut count = 0;
        for filter in filters {
            let acls = Vec::from_iter(self.image.acls.select(filter).cloned());
            count += acls.len().max(1);
            if count > ACLS_PER_REQUEST_MAX {
                return Outcome::Refused(too_many_acls());
            }
            selected.push(acls);
        }
        for acl in selected.iter().flatten() {
            self.emit(Record::RemoveAcl(acl.clone()));
        }
        Outcome::DeletedAcls(selected)
    }

    pub(super) fn alter_quotas(&mut self, alterations: &[QuotaAlteration]) -> Outcome {
        for alteration in alterations {
            self.emit(Record::Quotas(alteration.clone()));
        }
        Outcome::Done
    }
}

fn too_many_acls() -> CommandError {
    CommandError::InvalidRequest(format!(
        "one request may change at most {ACLS_PER_REQUEST_MAX} ACLs"
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ottla_access::{
        EntityName, Operation, PatternType, Permission, QuotaEntity, QuotaKind, ResourceType,
    };

    use super::*;
    use crate::{ClusterState, Command, Image};

    #[test]
    fn acls_and_quotas_survive_snapshots() {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            resource_name: "t".to_owned(),
            pattern_type: PatternType::Prefixed,
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Deny,
        };
        let client = QuotaEntity::Client {
            user: EntityName::Named("a".into()),
            client_id: EntityName::Default,
        };
        let alterations = [
            (client, QuotaKind::Fetch),
            (
                QuotaEntity::Ip("::1".parse().ok()),
                QuotaKind::ConnectionCreation,
            ),
        ]
        .map(|(entity, kind)| QuotaAlteration {
            entity,
            values: [(kind, kind.value(5.0).ok())].into(),
        });
        let mut state = ClusterState::default();
        let live = BTreeSet::new();
        state.apply(1, &Command::CreateAcls(vec![acl.clone(); 2]), &live);
        state.apply(2, &Command::AlterQuotas(alterations.into()), &live);
        assert_eq!(state.image().quotas.iter().count(), 2);

        assert_eq!(ClusterState::decode(&state.encode()), Ok(state.clone()));
        let mut image = Image::default();
        image.fold(2, &state.to_records());
        assert_eq!(&image, state.image());

        let deleted = state.apply(3, &Command::DeleteAcls(vec![AclFilter::default()]), &live);
        assert_eq!(deleted.outcome, Outcome::DeletedAcls(vec![vec![acl]]));
        assert!(state.image().acls.is_empty());
    }
}
