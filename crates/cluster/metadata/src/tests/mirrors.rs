//! Tests of mirrors: their topics, consistent cuts, settings and promotion.

use uuid::Uuid;

use ottla_types::{LeaderEpoch, Offset, ProducerId, WallClockMs};

use super::balancer::finalize;
use super::quorum::recover;
use super::world::{World, new_topic, part, topic_id};
use crate::{
    Bounds, Command, ConfigResource, DeleteTopic, Gap, Image, MirrorChange, MirrorCommand,
    MirrorState, Outcome, PromotionMode, Setting, SettingValue, SourceTopic, TopicRef,
};

const FORCED: MirrorState = MirrorState::Promoting(PromotionMode::Forced);

fn accepts(world: &mut World, change: MirrorChange) -> bool {
    let name = "m".to_owned();
    let id = Uuid::from_u128(1);
    match world.apply(Command::Mirror(MirrorCommand { name, id, change })) {
        Outcome::CreatedPartitions(results) => results.iter().all(Result::is_ok),
        outcome => outcome == Outcome::Done,
    }
}

/// Adds the source's topic 7, under the name of topic 1.
fn add(fresh: u128) -> MirrorChange {
    let mut topic = new_topic(1);
    topic.topic_id = topic_id(fresh);
    MirrorChange::AddTopics(vec![SourceTopic {
        source_name: topic.name.clone(),
        topic,
        source_id: Some(topic_id(7)),
        partitions: vec![(Offset::ZERO, Offset::ZERO, LeaderEpoch::saturating(5))],
    }])
}

fn mirroring() -> World {
    let mut world = World::with_brokers(1);
    finalize(&mut world);
    assert!(accepts(
        &mut world,
        MirrorChange::Create(Default::default())
    ));
    assert!(accepts(&mut world, add(2)));
    world
}

fn consistent_cut(world: &World, end: i64) -> MirrorChange {
    let end = Offset::saturating(end);
    MirrorChange::Cut {
        replaces: world.folded.mirror_cut("m").version,
        time: Some(WallClockMs(1)),
        bounds: vec![(
            topic_id(7),
            vec![Bounds {
                end,
                ..Bounds::default()
            }],
        )],
    }
}

#[test]
fn a_promotion_needs_a_consistent_cut_and_uses_the_last_one() {
    let mut world = mirroring();
    let id = part(7, 0);
    assert!(!accepts(&mut world, MirrorChange::SetState(FORCED)));
    let first = consistent_cut(&world, 10);
    let stale = consistent_cut(&world, 11);
    assert!(accepts(&mut world, first) && !accepts(&mut world, stale));
    let promote = |version| MirrorChange::Promote {
        state: FORCED,
        version,
        committed: vec![(id, ProducerId(3))],
        producer_id: Some(ProducerId(1 << 50)),
    };
    let version = world.folded.mirror_cut("m").version;
    let epoch = world.record(id).leader_epoch();
    assert!(
        !accepts(&mut world, promote(version)),
        "nobody has asked for it"
    );
    assert!(accepts(&mut world, MirrorChange::SetState(FORCED)));
    assert!(!accepts(&mut world, promote(version - 1)));
    let mut rebuilt = Image::default();
    rebuilt.fold(world.folded.index, &world.state.to_records());
    assert_eq!(rebuilt, world.folded);

    assert!(accepts(&mut world, promote(version)) && accepts(&mut world, promote(version)));
    let record = world.record(id);
    let promotion = record.inherited().promotion.clone().unwrap();
    assert_eq!(
        (promotion.bounds.end.get(), promotion.last_epoch),
        (10, epoch)
    );
    assert_eq!(
        (promotion.committed, record.leader_epoch()),
        (vec![ProducerId(3)], epoch.next().next())
    );
    assert!(world.folded.next_producer_id > ProducerId(1 << 50));
    assert!(accepts(&mut world, MirrorChange::Delete(None)));
    assert!(world.folded.mirrored.is_empty() && world.folded.partition(id).is_some());
}

#[test]
fn recopying_a_deleted_topic_under_another_id_invalidates_the_consistent_cut() {
    let mut world = mirroring();
    let first = consistent_cut(&world, 10);
    assert!(accepts(&mut world, first));
    let topic = TopicRef::Id(topic_id(7));
    let delay = None;
    let topics = vec![DeleteTopic { topic, delay }];
    world.apply(Command::DeleteTopics { topics });
    assert!(world.folded.mirror_cut("m").time.is_some());
    assert!(accepts(&mut world, add(3)));
    assert_eq!(world.folded.mirror_cut("m").time, None);
    assert!(world.folded.mirror_bounds(part(3, 0)).is_some());
}

#[test]
fn a_mirror_does_not_change_topics_or_settings_that_it_has_not_created() {
    let mut world = World::with_brokers(1);
    finalize(&mut world);
    world.create_on(1, &[1]);
    assert!(accepts(
        &mut world,
        MirrorChange::Create(Default::default())
    ));
    assert!(!accepts(&mut world, add(2)));

    let mut world = mirroring();
    let name = new_topic(1).name;
    let key = Setting::Config(
        ConfigResource::Topic(name.clone()),
        "retention.ms".to_owned(),
    );
    let value = |text: &str| SettingValue::Config(text.to_owned());
    let sync = |world: &mut World, theirs: Option<&str>| {
        let changes = vec![(key.clone(), theirs.map(value))];
        assert!(accepts(world, MirrorChange::Sync(changes)));
        world.folded.setting(&key)
    };
    for theirs in [Some("1"), Some("2"), None, Some("3")] {
        assert_eq!(sync(&mut world, theirs), theirs.map(value));
    }
    world.set_topic_config(&name, "retention.ms", "9");
    for theirs in [Some("4"), None, Some("5")] {
        assert_eq!(sync(&mut world, theirs), Some(value("9")));
    }
}

#[test]
fn deleting_a_mirror_removes_its_settings_and_is_refused_during_a_promotion() {
    let mut world = mirroring();
    let key = Setting::Config(
        ConfigResource::Group("g".to_owned()),
        "share.auto.offset.reset".to_owned(),
    );
    let value = Some(SettingValue::Config("earliest".to_owned()));
    assert!(accepts(
        &mut world,
        MirrorChange::Sync(vec![(key.clone(), value.clone())])
    ));
    assert_eq!(world.folded.setting(&key), value);
    let planned = MirrorState::Promoting(PromotionMode::Planned);
    assert!(accepts(&mut world, MirrorChange::SetState(planned)));
    assert!(!accepts(&mut world, MirrorChange::Delete(None)));
    assert!(accepts(
        &mut world,
        MirrorChange::SetState(MirrorState::Copying)
    ));
    assert!(accepts(&mut world, MirrorChange::Delete(None)));
    assert_eq!(world.folded.setting(&key), None);
}

#[test]
fn a_mirror_gap_stays_until_accepted_and_a_quorum_recovery_adds_an_unknown_gap() {
    let mut world = mirroring();
    let gaps = |world: &World| Vec::from_iter(world.folded.mirrored[&topic_id(7)].gaps.clone());
    assert!(accepts(
        &mut world,
        MirrorChange::AddGap(topic_id(7), Gap::PossibleMarker)
    ));
    let later = consistent_cut(&world, 10);
    assert!(accepts(&mut world, later));
    assert_eq!(gaps(&world), [Gap::PossibleMarker]);
    assert!(accepts(&mut world, MirrorChange::AcceptGaps));
    assert_eq!(gaps(&world), []);
    recover(&mut world, 1);
    assert_eq!(gaps(&world), [Gap::Unknown]);
}
