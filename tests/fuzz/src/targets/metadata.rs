//! Fuzzes decoding and applying metadata commands, records and images.
//!
//! Any sequence of commands must preserve the metadata invariants, and replaying the resulting
//! records must reproduce the controller's image (guarantee `consistent-metadata`).

use serde::{Serialize, de::DeserializeOwned};

use std::collections::BTreeSet;

use ottla_metadata::{
    ClusterState, Command, Image, Outcome, Record,
    codec::{decode, encode},
    violations_between,
};
use ottla_types::BrokerId;

use crate::allocations::within;

/// Runs one input. The first byte selects its type: commands, records, an image or an outcome.
pub fn run(input: &[u8]) {
    let Some((&selector, body)) = input.split_first() else {
        return;
    };
    match selector % 4 {
        0 => {
            if let Some(commands) = round_trip::<Vec<(Command, BTreeSet<BrokerId>)>>(body) {
                apply_commands(&commands);
            }
        }
        1 => {
            if let Some(records) =
                round_trip::<Vec<Record>>(body).or_else(|| Record::decode_all(body).ok())
            {
                let packed = Record::encode_for_brokers(&records);
                assert_eq!(Record::decode_all(&packed).as_ref(), Ok(&records));
                let mut image = Image::default();
                records.iter().for_each(|record| image.apply(record));
                let _ = image.violations();
            }
        }
        2 => {
            if let Some(image) =
                round_trip::<Image>(body).or_else(|| Image::decode_from_controller(body).ok())
            {
                let _ = image.violations();
            }
        }
        _ => drop(round_trip::<Outcome>(body)),
    }
}

fn apply_commands(commands: &[(Command, BTreeSet<BrokerId>)]) {
    let mut state = ClusterState::default();
    let mut folded = Image::default();
    for (index, (command, live)) in (1..).zip(commands) {
        let before = state.image().clone();
        let applied = state.apply(index, command, live);
        applied
            .records
            .iter()
            .for_each(|record| folded.apply(record));
        folded.index = index;
        let after = state.image();
        assert!(
            &folded == after,
            "replayed records differ from the state after {command:?}"
        );
        assert_eq!(
            after.violations(),
            Vec::<String>::new(),
            "after {command:?}"
        );
        assert_eq!(
            violations_between(&before, after),
            Vec::<String>::new(),
            "after {command:?}"
        );
    }
}

fn round_trip<T: Serialize + DeserializeOwned + PartialEq>(body: &[u8]) -> Option<T> {
    // The MessagePack decoder preallocates up to 1 MiB per list, and lists nest a few levels deep.
    let decoded = within(256 * body.len() + (8 << 20), || decode::<T>(body));
    let value = decoded.ok()?;
    let again: T = decode(&encode(&value)).expect("decode the re-encoded value");
    assert!(again == value, "the round trip changed the value");
    Some(value)
}
