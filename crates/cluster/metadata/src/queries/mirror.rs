//! What an image says of mirrors.

use ottla_types::{PartitionId, TopicId};

use crate::{Bounds, Image, MirrorCut, MirroredTopic, Setting, SettingValue};

impl Image {
    pub fn mirror_cut(&self, name: &str) -> MirrorCut {
        self.mirror_cuts.get(name).copied().unwrap_or_default()
    }

    pub fn topics_of_mirror<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (TopicId, &'a MirroredTopic)> {
        let own = self
            .mirrored
            .iter()
            .filter(move |topic| topic.1.mirror == name);
        own.map(|(id, topic)| (*id, &**topic))
    }

    /// Returns the offset bounds of a mirrored partition, or `None` if the partition is not
    /// mirrored.
    pub fn mirror_bounds(&self, id: PartitionId) -> Option<Bounds> {
        let bounds = &self.mirrored.get(&id.topic_id)?.bounds;
        bounds
            .get(usize::try_from(id.partition.get()).ok()?)
            .copied()
    }

    /// Returns this cluster's current value of a config, ACL, quota or user that a mirror may copy.
    pub fn setting(&self, key: &Setting) -> Option<SettingValue> {
        Some(match key {
            Setting::Config(resource, key) => {
                SettingValue::Config(self.configs_of(resource)?.get(key)?.clone())
            }
            Setting::Acl(acl) => self.acls.contains(acl).then_some(SettingValue::Acl)?,
            Setting::Quota(entity, kind) => SettingValue::Quota(self.quotas.get(entity, *kind)?),
            Setting::User(name) => {
                let mut user = self.scram.users.get(name)?.clone();
                // These are indexes of this cluster's metadata, which the source's user lacks.
                user.created.clear();
                SettingValue::User(user)
            }
        })
    }
}
