//! Converts, validates and authorizes the topology of a joining member.

use std::collections::{BTreeMap, BTreeSet};

use ottla_access::{Operation, Resource};
use ottla_coordinator_runtime::groups::streams::{InternalTopic, Subtopology, Topology};
use ottla_wire::{
    ErrorCode,
    messages::{TopicName, streams_group_heartbeat_request as wire},
};

use crate::{
    context::RequestContext,
    translate::{Rejection, denial, error_code, reject, topic_names},
};

const REFERENCES_MAX: usize = 10_000;

pub(super) fn parse(cx: &RequestContext, sent: &wire::Topology) -> Result<Topology, Rejection> {
    let mut parser = Parser { references: 0 };
    let subtopologies = sent.subtopologies.iter().map(|sub| parser.subtopology(sub));
    let mut topology = Topology {
        epoch: sent.epoch,
        subtopologies: subtopologies.collect::<Result<_, _>>()?,
    };
    topology
        .subtopologies
        .sort_by(|first, second| first.id.cmp(&second.id));
    for name in topology.topics() {
        cx.authorize(Operation::Describe, Resource::topic(name))
            .map_err(denial)?;
    }
    topology
        .validate()
        .map_err(|error| Rejection::new(error_code::topology(error), error))?;
    Ok(topology)
}

pub(super) fn key_values(rows: &[wire::KeyValue]) -> BTreeMap<String, String> {
    rows.iter()
        .map(|row| (row.key.to_string(), row.value.to_string()))
        .collect()
}

fn invalid(message: impl ToString) -> Rejection {
    Rejection::new(ErrorCode::StreamsInvalidTopology, message)
}

struct Parser {
    references: usize,
}

impl Parser {
    fn subtopology(&mut self, sub: &wire::Subtopology) -> Result<Subtopology, Rejection> {
        if !sub.source_topic_regex.is_empty() {
            return reject(
                ErrorCode::InvalidRequest,
                "source topic patterns are not supported",
            );
        }
        let groups = sub.copartition_groups.iter().map(|group| {
            let sources = pick(&sub.source_topics, &group.source_topics)?;
            let internal = pick(
                &sub.repartition_source_topics,
                &group.repartition_source_topics,
            )?;
            self.names(
                sources
                    .into_iter()
                    .chain(internal.into_iter().map(|topic| &topic.name)),
            )
        });
        Ok(Subtopology {
            id: sub.subtopology_id.to_string(),
            copartitioned: groups.collect::<Result<_, _>>()?,
            sources: self.names(&sub.source_topics)?,
            repartition_sources: self.internal_topics(&sub.repartition_source_topics)?,
            repartition_sinks: self.names(&sub.repartition_sink_topics)?,
            changelogs: self.internal_topics(&sub.state_changelog_topics)?,
        })
    }

    fn internal_topics(
        &mut self,
        rows: &[wire::TopicInfo],
    ) -> Result<BTreeMap<String, InternalTopic>, Rejection> {
        let topics = rows.iter().map(|row| {
            let topic = InternalTopic {
                partitions: (row.partitions != 0).then_some(row.partitions),
                replication_factor: row.replication_factor,
                configs: key_values(&row.topic_configs),
            };
            Ok((self.name(&row.name)?, topic))
        });
        topics.collect()
    }

    fn names<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a TopicName>,
    ) -> Result<BTreeSet<String>, Rejection> {
        names.into_iter().map(|name| self.name(name)).collect()
    }

    fn name(&mut self, name: &str) -> Result<String, Rejection> {
        self.references += 1;
        if self.references > REFERENCES_MAX {
            return Err(invalid(format!(
                "more than {REFERENCES_MAX} references to topics"
            )));
        }
        if topic_names::is_internal(name) {
            return Err(invalid(format!("a topology must not use {name}")));
        }
        ottla_types::validate_topic_name(name).map_err(invalid)?;
        Ok(name.to_owned())
    }
}

fn pick<'a, T>(items: &'a [T], indexes: &[i16]) -> Result<Vec<&'a T>, Rejection> {
    let picked = indexes
        .iter()
        .map(|index| items.get(usize::try_from(*index).ok()?));
    picked
        .collect::<Option<_>>()
        .ok_or_else(|| invalid("a copartition group has an invalid topic index"))
}
