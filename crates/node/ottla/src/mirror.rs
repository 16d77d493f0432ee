//! Reads a source cluster for `ottla mirror check`.

use ottla_cli::{MirrorSource, SourceReport, SourceTopic};
use ottla_metadata::MirrorOptions;
use ottla_mirror::MirrorError;
use ottla_types::SecretBytes;

pub(crate) async fn survey(source: MirrorSource) -> Result<SourceReport, MirrorError> {
    let properties = source
        .properties
        .iter()
        .flat_map(|properties| properties.iter());
    let options = MirrorOptions {
        bootstrap: source.bootstrap,
        controllers: source.controllers,
        properties: properties
            .map(|(key, value)| (key.to_owned(), SecretBytes(value.into())))
            .collect(),
        topics: source.topics,
        skips_access: source.skips_access,
        limits_access: !source.copies_all_access,
        ..MirrorOptions::default()
    };
    let survey = ottla_mirror::survey(&options).await?;
    let topics = survey.topics.into_iter().map(|topic| SourceTopic {
        name: topic.name,
        partitions: topic.partitions,
        records: topic.records,
        bytes: topic.bytes,
    });
    Ok(SourceReport {
        cluster_id: survey.cluster_id,
        topics: topics.collect(),
        groups: survey.groups,
        transactional_ids: survey.transactional_ids,
        acls: survey.acls,
        quotas: survey.quotas,
        users: survey.users,
        problems: survey.problems,
        notices: survey.notices,
    })
}
