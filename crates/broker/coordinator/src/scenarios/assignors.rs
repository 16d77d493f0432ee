//! Properties of the assignors while members join, leave and change their subscriptions.

use proptest::prelude::*;

use crate::{Assignor, GroupType, Membership, Topics, Units, assignor::assign};

use super::{
    consumers::beat,
    world::{GROUP, World},
};

const SUBSCRIPTIONS: [&[&str]; 4] = [&["t"], &["t", "u"], &["u", "absent"], &[]];

fn targets(group: &Membership) -> Vec<Units> {
    group
        .members()
        .values()
        .map(|member| member.target.clone())
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn target_assignments_are_complete_balanced_sticky_and_repeatable(
        (group_type, assignor) in prop::sample::select(vec![
            (GroupType::Consumer, Assignor::Uniform),
            (GroupType::Consumer, Assignor::Range),
            (GroupType::Share, Assignor::Uniform),
        ]),
        variety in prop::sample::select(vec![1, SUBSCRIPTIONS.len()]),
        changes in prop::collection::vec((0..24_u8, 0..5_usize), 1..40),
    ) {
        let World { now, topics, rules, .. } = World::new();
        let mut group = Membership::new(GROUP, group_type, &rules);
        for (member, choice) in changes {
            let leaves = choice == SUBSCRIPTIONS.len();
            let names = SUBSCRIPTIONS[choice % variety];
            let request = beat(&member.to_string(), -i32::from(leaves), &Units::new(), names);
            let admitted = group.subscribe(now, &request.member, &request.subscription, 0);
            prop_assert!(admitted.is_ok() || leaves);
            let before = targets(&group);
            group.update_target(now, 0, |group| assign(group, assignor, &topics)).unwrap();
            let after = targets(&group);
            prop_assert_eq!(&assign(&group, assignor, &topics), &after);

            let wanted = group.subscribed_topics().iter().filter(|name| *name != "absent").count();
            prop_assert_eq!(Units::from_iter(after.iter().flatten().copied()).len(), wanted * 10);
            let is_share = group_type == GroupType::Share;
            prop_assert!(is_share || after.iter().flatten().count() == wanted * 10);
            let is_even = variety == 1 || (!is_share && assignor == Assignor::Uniform);
            for member in group.members().values() {
                let ids = member.profile.subscribed().filter_map(|name| topics.topic_id(name));
                let ids = Vec::from_iter(ids.map(|id| id.uuid().as_u128()));
                prop_assert!(member.target.iter().all(|unit| ids.contains(&unit.source)));
                prop_assert!(!is_share || member.target.is_empty() == ids.is_empty());
                let mut larger = after.iter().filter(|other| other.len() > member.target.len() + 1).flatten();
                prop_assert!(!is_even || larger.all(|unit| !ids.contains(&unit.source)));
            }
            if variety == 1 && !is_share && assignor == Assignor::Uniform {
                let mut pairs = before.iter().zip(&after);
                prop_assert!(pairs.all(|(old, new)| old.is_subset(new) || new.is_subset(old)));
            }
        }
    }
}
