//! Asks for the ends of the logs again and again: to a client they never go back (P-42).

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use ottla_client::{Admin, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_verifier::format::{Kind, Line, Op, Place, Spec};

use crate::Load;

const PAUSE: Duration = Duration::from_millis(250);

/// Until the load is over.
pub(crate) async fn watch(load: &Load, admin: &Admin) -> Result<()> {
    let process = format!("ends-{}", load.topic);
    let numbers = 0..i32::try_from(load.partitions)?;
    let of = |number| {
        (
            TopicPartition::new(&*load.topic, number),
            OffsetSpec::Latest,
        )
    };
    let wanted: BTreeMap<_, _> = numbers.map(of).collect();
    while !load.is_over.is_cancelled() {
        let asked = (0..load.partitions).map(|number| Place::new(&load.topic, number));
        let asked = Line {
            spec: Some(Spec::Latest),
            partitions: Some(asked.collect()),
            ..Line::default()
        };
        let question = load.history.invoke(&process, Op::ListOffsets, asked)?;
        let answers = admin.list_offsets(wanted.clone(), IsolationLevel::ReadUncommitted);
        let mut told = Vec::new();
        for (partition, answer) in answers.await {
            if let Some(offset) = answer.ok().and_then(|listed| listed.offset) {
                let place = Place::new(&load.topic, u32::try_from(partition.partition)?);
                told.push(place.at(u64::try_from(offset)?));
            }
        }
        let kind = if told.is_empty() {
            Kind::Info
        } else {
            Kind::Ok
        };
        let answer = Line {
            partitions: (!told.is_empty()).then_some(told),
            ..Line::default()
        };
        load.history
            .complete(&process, Op::ListOffsets, (question, kind), answer)?;
        tokio::select! {
            () = load.is_over.cancelled() => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
    Ok(())
}
