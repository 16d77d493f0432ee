//! The names of objects, and the numbers in them.

use ottla_metadata::{ObjectId, PointId, Position};
use ottla_types::{PartitionId, TopicId, WallClockMs};

pub const HEARTBEATS: &str = "heartbeats";
pub const LOGS: &str = "logs";
pub const OWNERS: &str = "owners";
pub const POINTS: &str = "points";
pub const TAILS: &str = "tails";
const TIME_BITS: u32 = 44;

/// Returns the lower bound of all manifest versions and restore point numbers in `owner_epoch`.
pub fn owner_epoch_start(owner_epoch: u64) -> u64 {
    owner_epoch.saturating_mul(1 << TIME_BITS)
}

/// Returns a manifest version or restore point number above `last`. The number includes the time,
/// which also keeps it above numbers that controllers restored from old disks have forgotten.
pub fn next_number(last: u64, owner_epoch: u64, now: WallClockMs) -> u64 {
    // Cap the time at half of its range, so that numbers can keep growing within the owner epoch
    // even if the clock is far ahead.
    let time = now.0.clamp(1, 1 << (TIME_BITS - 1)).unsigned_abs();
    owner_epoch_start(owner_epoch)
        .saturating_add(time)
        .max(last.saturating_add(1))
}

pub fn owner(owner_epoch: u64) -> String {
    format!("{OWNERS}/{owner_epoch:020}")
}

pub fn point(id: PointId) -> String {
    let state = if id.is_complete {
        "complete"
    } else {
        "incomplete"
    };
    format!("{POINTS}/{:020}-{}-{state}", id.number, id.time.0.max(0))
}

pub fn parse_point(name: &str) -> Option<PointId> {
    let mut fields = name.rsplit('/').next()?.split('-');
    let id = PointId {
        number: fields.next()?.parse().ok()?,
        time: WallClockMs(fields.next()?.parse().ok()?),
        is_complete: fields.next()? == "complete",
    };
    (point(id) == name).then_some(id)
}

pub fn topic(topic_id: TopicId) -> String {
    format!("{LOGS}/{}", topic_id.uuid().simple())
}

pub fn log(id: PartitionId) -> String {
    format!("{}/{}", topic(id.topic_id), id.partition)
}

pub fn tail(object: ObjectId) -> String {
    named(TAILS, object, "")
}

pub fn heartbeat(object: ObjectId, position: Position) -> String {
    let activation = position.activation.simple();
    let index = position.changed_index;
    named(HEARTBEATS, object, &format!(".{activation}-{index}"))
}

pub fn parse_heartbeat(name: &str) -> Option<(ObjectId, Position)> {
    let (activation, index) = name.rsplit_once('.')?.1.split_once('-')?;
    let index = index.parse().ok()?;
    let position = Position {
        activation: activation.parse().ok()?,
        changed_index: index,
        index,
    };
    Some((parse_object(name)?, position))
}

pub fn segment(id: PartitionId, object: ObjectId) -> String {
    named(&log(id), object, ".segment")
}

pub fn manifest(id: PartitionId, object: ObjectId) -> String {
    named(&log(id), object, ".manifest")
}

pub fn page(id: PartitionId, object: ObjectId) -> String {
    named(&log(id), object, ".page")
}

fn named(directory: &str, object: ObjectId, suffix: &str) -> String {
    format!(
        "{directory}/{:020}-{}{suffix}",
        object.version,
        object.unique.simple()
    )
}

/// Returns the id in the name of a heartbeat, tail, segment, manifest or page.
pub fn parse_object(name: &str) -> Option<ObjectId> {
    let stem = name.rsplit('/').next()?.split('.').next()?;
    let (version, unique) = stem.split_once('-')?;
    Some(ObjectId {
        version: version.parse().ok()?,
        unique: unique.parse().ok()?,
    })
}
