//! What explains a group's lag: missing commits, open transactions and dead-letter topics.

use std::time::Duration;

use ottla_access::{Operation, Resource};
use ottla_client::{Admin, BlockingTransaction, ConfigResource, GroupType, TopicPartition};
use ottla_stats::GroupLag;

use crate::{context::Context, pages::sources};

/// The timeout of each call for a hint. It is short, because the page has already waited for the
/// lag.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const DEAD_LETTERS_KEY: &str = "errors.deadletterqueue.topic.name";
const COPY_KEY: &str = "errors.deadletterqueue.copy.record.enable";
const CONSENT_KEY: &str = "errors.deadletterqueue.group.enable";

pub(super) struct Hints {
    /// The number of partitions with records but without a committed offset.
    pub(super) uncommitted: usize,
    pub(super) blocking: Vec<BlockingTransaction>,
    pub(super) dead_letters: Option<DeadLetterTopic>,
}

/// The dead-letter topic of a share group.
pub(super) struct DeadLetterTopic {
    pub(super) name: String,
    /// Whether the topic exists and accepts dead letters.
    pub(super) is_ready: bool,
    /// Whether a dead letter is a copy of its record, and not only the record's position.
    pub(super) has_copies: bool,
}

impl Hints {
    /// Queries the brokers as the user. `group` must contain only topics that the user may
    /// describe.
    pub(super) async fn gather(cx: &Context, id: &str, group: &GroupLag) -> Hints {
        let admin = cx.admin().timeout(CALL_TIMEOUT);
        let behind = group.partitions.iter().filter(|row| {
            row.high_watermark.is_some() && row.lag.is_none_or(|lag| lag.records > 0)
        });
        let committed = behind.clone().map(|row| {
            let partition = TopicPartition::new(row.topic.clone(), row.partition);
            (partition, row.committed)
        });
        let committed = committed.collect();
        let uncommitted = behind.filter(|row| row.committed.is_none()).count();
        let (blocking, dead_letters) = tokio::join!(
            admin.blocking_transactions(committed),
            dead_letters(cx, &admin, id, group)
        );
        Hints {
            uncommitted,
            blocking,
            dead_letters,
        }
    }
}

async fn dead_letters(
    cx: &Context,
    admin: &Admin,
    id: &str,
    group: &GroupLag,
) -> Option<DeadLetterTopic> {
    if group.kind != GroupType::Share || !cx.allows(Operation::DescribeConfigs, Resource::group(id))
    {
        return None;
    }
    let resource = ConfigResource::Group(id.to_owned());
    let mut configs = admin.describe_configs(&resource).await.ok()?;
    let name = configs.remove(DEAD_LETTERS_KEY)?.value?;
    let is_true = |value: &String| value.trim().eq_ignore_ascii_case("true");
    let has_copies = configs
        .remove(COPY_KEY)?
        .value
        .as_ref()
        .is_some_and(is_true);
    let image = cx.image();
    let configs = image.topic_configs(&name);
    let consent = configs
        .as_ref()
        .and_then(|configs| configs.get(CONSENT_KEY));
    let is_ready = consent.is_some_and(is_true);
    let is_visible = !name.is_empty() && sources::sees_topic(cx, &name);
    is_visible.then_some(DeadLetterTopic {
        name,
        is_ready,
        has_copies,
    })
}
