//! Polls the partitions' end offsets, so that the verifier can check that they never decrease
//! (P-42).

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use ottla_client::{Admin, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_verifier::format::{Kind, Line, Op, Place, Spec};

use crate::Load;

const PAUSE: Duration = Duration::from_millis(250);

/// Records ListOffsets results in the history until the workload stops.
pub(crate) async fn watch(load: &Load, admin: &Admin) -> Result<()> {
    let process = format!("ends-{}", load.topic);
    let numbers = 0..i32::try_from(load.partitions)?;
    let latest = |number| {
        (
            TopicPartition::new(&*load.topic, number),
            OffsetSpec::Latest,
        )
    };
    let wanted: BTreeMap<_, _> = numbers.map(latest).collect();
    while !load.stop.is_cancelled() {
        let request = (0..load.partitions).map(|number| Place::new(&load.topic, number));
        let request = Line {
            spec: Some(Spec::Latest),
            partitions: Some(request.collect()),
            ..Line::default()
        };
        let operation = load.history.invoke(&process, Op::ListOffsets, request)?;
        let results = admin.list_offsets(wanted.clone(), IsolationLevel::ReadUncommitted);
        let mut offsets = Vec::new();
        for (partition, result) in results.await {
            if let Some(offset) = result.ok().and_then(|listed| listed.offset) {
                let place = Place::new(&load.topic, u32::try_from(partition.partition)?);
                offsets.push(place.at(u64::try_from(offset)?));
            }
        }
        let kind = if offsets.is_empty() {
            Kind::Info
        } else {
            Kind::Ok
        };
        let result = Line {
            partitions: (!offsets.is_empty()).then_some(offsets),
            ..Line::default()
        };
        load.history
            .complete(&process, Op::ListOffsets, (operation, kind), result)?;
        tokio::select! {
            () = load.stop.cancelled() => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
    Ok(())
}
