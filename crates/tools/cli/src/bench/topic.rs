//! The benchmark topic: either an existing topic or a temporary one.

use std::sync::Arc;

use ottla_client::{ErrorCode, NewTopic, Topic};

use super::BenchArguments;
use crate::{
    clock::wall_clock_ms,
    failure::{Failure, Outcome},
    items::unique_pairs,
    session::Session,
    topic::named_topics,
};

/// Maximum attempts to delete the temporary topic, which can time out during a controller election.
const DELETE_ATTEMPTS: u32 = 5;

pub(super) fn unique_name() -> String {
    format!("ottla-bench-{}-{}", wall_clock_ms(), std::process::id())
}

pub(super) struct BenchTopic {
    pub(super) name: Arc<str>,
    pub(super) partitions: i32,
    pub(super) replicas: u64,
    is_temporary: bool,
}

impl BenchTopic {
    pub(super) async fn open(session: &Session, arguments: &BenchArguments) -> Outcome<BenchTopic> {
        if let Some(name) = &arguments.topic {
            let topics = named_topics(session, &[name]).await?;
            return Ok(BenchTopic::new(name, topics.get(name.as_str()), false));
        }
        let name = unique_name();
        let topic = NewTopic {
            partitions: Some(arguments.partitions()),
            replication_factor: arguments.replication_factor,
            configs: unique_pairs(&arguments.config)?,
            ..NewTopic::new(&name)
        };
        let context = |failure: Failure| failure.context(format!("create topic {name}"));
        let created = session.admin.create_topic(topic).await;
        created.map_err(|error| context(error.into()))?;
        let ready = session.admin.wait_for_leaders(&name).await;
        let known = ready
            .as_ref()
            .ok()
            .and_then(|metadata| metadata.topic(&name));
        let topic = BenchTopic::new(&name, known, true);
        match ready {
            Ok(_) => Ok(topic),
            Err(error) => {
                topic.close(session).await?;
                Err(context(error.into()))
            }
        }
    }

    fn new(name: &str, topic: Option<&Topic>, is_temporary: bool) -> BenchTopic {
        let partitions = topic.map(|topic| &topic.partitions);
        let count = partitions.map_or(0, |partitions| partitions.len());
        let replicas = partitions.and_then(|partitions| {
            let replicas = partitions
                .values()
                .map(|partition| partition.replicas.len());
            replicas.max()
        });
        BenchTopic {
            name: name.into(),
            partitions: i32::try_from(count).unwrap_or(i32::MAX),
            replicas: replicas.unwrap_or(1).max(1) as u64,
            is_temporary,
        }
    }

    /// Deletes the topic if the benchmark created it.
    pub(super) async fn close(&self, session: &Session) -> Outcome {
        if !self.is_temporary {
            return Ok(());
        }
        self.delete(session).await.map_err(|failure| {
            let hint = format!("`ottla topic delete {}` frees its space", self.name);
            failure.context("the topic was not deleted").hint(hint)
        })
    }

    /// Deletes the topic, retrying on timeouts. "Unknown topic" on a retry means that an earlier
    /// attempt succeeded.
    async fn delete(&self, session: &Session) -> Outcome {
        for attempt in 1.. {
            let results = session.admin.delete_topics(&[&self.name]).await?;
            let Some(rejection) = results.into_values().find_map(Result::err) else {
                break;
            };
            match rejection.code {
                ErrorCode::UnknownTopicOrPartition if attempt > 1 => break,
                ErrorCode::RequestTimedOut if attempt < DELETE_ATTEMPTS => {}
                _ => return Err(rejection.into()),
            }
        }
        Ok(())
    }
}
