//! Applies a mirror source's changes to configs, ACLs, quotas and users in this cluster.
//!
//! # Invariant
//! A mirror changes a setting only if the setting still has the value that the mirror gave it, or
//! has never had a value.

use std::collections::BTreeMap;

use super::MetadataDelta;
use crate::decision::Decision;
use crate::{
    AlterConfigOp, ConfigAlteration, ConfigResource, Mirror, Outcome, QuotaAlteration, Record,
    Setting, SettingValue, Settings,
};

impl MetadataDelta<'_> {
    pub(super) fn sync_settings(
        &mut self,
        name: &str,
        Mirror { copied, found, .. }: &mut Mirror,
        changes: &[(Setting, Option<SettingValue>)],
    ) {
        let mut configs = BTreeMap::<ConfigResource, Vec<_>>::new();
        for (key, new) in changes {
            let old = copied.get(key);
            let new = new.as_ref();
            let key = key.clone();
            if new.is_none() {
                found.remove(&key);
            } else if old.is_none() && (found.contains(&key) || self.has_other_origin(name, &key)) {
                found.insert(key);
                continue;
            }
            if old == new || !self.may_copy(name, &key) {
                continue;
            }
            if self.image.setting(&key).as_ref() != old {
                if new.is_none() {
                    copied.remove(&key);
                }
                continue;
            }
            match (&key, new) {
                (Setting::Config(resource, config), _) => {
                    let op = match new {
                        Some(SettingValue::Config(value)) => AlterConfigOp::Set(value.clone()),
                        _ => AlterConfigOp::Delete,
                    };
                    let ops = configs.entry(resource.clone()).or_default();
                    ops.push((config.clone(), op));
                    continue;
                }
                (Setting::Acl(acl), Some(_)) => drop(self.create_acls(std::slice::from_ref(acl))),
                (Setting::Acl(acl), None) => self.emit(Record::RemoveAcl(acl.clone())),
                (Setting::Quota(entity, kind), _) => {
                    let value = match new {
                        Some(SettingValue::Quota(value)) => Some(*value),
                        _ => None,
                    };
                    let entity = entity.clone();
                    let values = [(*kind, value)].into();
                    self.emit(Record::Quotas(QuotaAlteration { entity, values }));
                }
                (Setting::User(user), Some(SettingValue::User(value))) => {
                    self.emit_scram_user(user, Some(value.clone()));
                }
                (Setting::User(user), _) => self.emit(Record::ScramUser(user.clone(), None)),
            }
            self.note_copied(copied, key);
        }
        let alteration = |(resource, ops)| ConfigAlteration { resource, ops };
        let alterations = Vec::from_iter(configs.into_iter().map(alteration));
        let Outcome::AlteredConfigs(results) = self.alter_configs(&alterations) else {
            return;
        };
        for (alteration, _) in alterations
            .into_iter()
            .zip(results)
            .filter(|outcome| outcome.1.is_ok())
        {
            for (config, _) in alteration.ops {
                self.note_copied(copied, Setting::Config(alteration.resource.clone(), config));
            }
        }
    }

    /// Returns whether an ACL, quota or user exists in this cluster, or another mirror has copied
    /// or found it. Always false below feature level 3, which cannot store [`Mirror::found`].
    fn has_other_origin(&self, name: &str, key: &Setting) -> bool {
        let mut others = self
            .image
            .mirrors
            .iter()
            .filter(|(other, _)| *other != name);
        Decision::MirrorSparesOtherAccess.applies_at(self.image.level())
            && key.is_access()
            && (self.image.setting(key).is_some()
                || others
                    .any(|(_, other)| other.copied.contains_key(key) || other.found.contains(key)))
    }

    fn may_copy(&self, name: &str, key: &Setting) -> bool {
        match key {
            Setting::Config(ConfigResource::Topic(topic), _) => {
                let id = self.image.topic_ids.get(topic);
                id.and_then(|id| self.image.mirrored.get(id))
                    .is_some_and(|topic| topic.mirror == name)
            }
            Setting::Config(resource, _) => matches!(resource, ConfigResource::Group(_)),
            Setting::Acl(_) | Setting::Quota(..) | Setting::User(_) => true,
        }
    }

    fn note_copied(&self, copied: &mut Settings, key: Setting) {
        match self.image.setting(&key) {
            Some(value) => copied.insert(key, value),
            None => copied.remove(&key),
        };
    }
}
