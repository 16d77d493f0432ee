//! Tests of `dump-log` on valid and corrupted files.

use ottla_client::Codec;
use ottla_records::{BatchBuilder, stamp};
use ottla_types::{LeaderEpoch, Offset};
use proptest::prelude::*;
use serde_json::Value;

use super::*;

/// Returns a segment of three batches, with offsets 0-3, 4-7 and 8-11. The second is compressed.
fn segment() -> Vec<u8> {
    let mut bytes = Vec::new();
    for (base, codec) in [(0, Codec::None), (4, Codec::Zstd), (8, Codec::None)] {
        let mut builder = BatchBuilder::new(1000).codec(codec);
        for n in 0..4i64 {
            let value = format!("value {}", base + n);
            let headers: &[(&str, Option<&[u8]>)] = &[("h", Some(b"x"))];
            builder.push(1000 + n, Some(b"key"), Some(value.as_bytes()), headers);
        }
        let mut batch = builder.build();
        stamp(
            &mut batch,
            Offset::saturating(base),
            LeaderEpoch::saturating(3),
        );
        bytes.extend_from_slice(&batch);
    }
    bytes
}

fn arguments(files: Vec<PathBuf>) -> DumpLogArguments {
    DumpLogArguments {
        files,
        print_records: true,
        deep: true,
        base64: false,
        quiet: false,
        output: Output::Json,
    }
}

/// Writes the files and dumps the first. Returns the printed items and the exit status.
fn dumped(files: &[(&str, &[u8])]) -> (Vec<Value>, Option<Exit>) {
    let directory = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        std::fs::write(directory.path().join(name), bytes).unwrap();
    }
    let arguments = arguments(vec![directory.path().join(files[0].0)]);
    let mut out = Vec::new();
    let exit = dump_files(&arguments, &mut out)
        .err()
        .map(|failure| failure.exit);
    let text = String::from_utf8(out).unwrap();
    let items = text.lines().map(|line| serde_json::from_str(line).unwrap());
    (items.collect(), exit)
}

fn of_type<'a>(items: &'a [Value], kind: &str) -> Vec<&'a Value> {
    items.iter().filter(|item| item["type"] == kind).collect()
}

const LOG: &str = "00000000000000000000.log";
const INDEX: &str = "00000000000000000000.index";

#[test]
fn partition_metadata_shows_its_topic_id() {
    let dump = |text: &str| dumped(&[("partition.metadata", text.as_bytes())]);
    let (items, exit) = dump("version: 0\ntopic_id: b8tRS7h4TJ2Vt43Dp85v2A");
    assert_eq!(exit, None);
    let topic_id = &of_type(&items, "topic")[0]["topic_id"];
    assert_eq!(topic_id, "b8tRS7h4TJ2Vt43Dp85v2A");
    for damaged in ["", "version: 0\ntopic_id: b8tRS7"] {
        assert_eq!(dump(damaged).1, Some(Exit::Failed));
    }
}

#[test]
fn a_valid_segment_shows_every_record() {
    let (items, exit) = dumped(&[(LOG, &segment())]);
    assert_eq!(exit, None);
    let batches = of_type(&items, "batch");
    assert_eq!(batches.len(), 3);
    assert_eq!(batches[1]["codec"], "zstd");
    assert_eq!(batches[2]["leader_epoch"], 3);
    let records = of_type(&items, "record");
    assert_eq!(records.len(), 12);
    assert_eq!(records[5]["value"], "value 5");
    assert_eq!(records[5]["headers"][0][1], "x");
    let summary = of_type(&items, "summary")[0];
    assert_eq!(
        (&summary["records"], &summary["problems"]),
        (&12.into(), &0.into())
    );
    assert_eq!(
        (&summary["first_offset"], &summary["last_offset"]),
        (&0.into(), &11.into())
    );
}

#[test]
fn the_dump_continues_after_a_damaged_batch() {
    let mut bytes = segment();
    bytes[70] ^= 1; // Corrupt the records of the first batch.
    let (items, exit) = dumped(&[(LOG, &bytes)]);
    assert_eq!(exit, Some(Exit::Failed));
    assert_eq!(of_type(&items, "batch").len(), 3);
    assert_eq!(of_type(&items, "record").len(), 8);
    let problem = of_type(&items, "problem")[0];
    assert!(problem["message"].as_str().unwrap().contains("crc"));
}

#[test]
fn torn_writes_zeros_and_offset_errors_are_reported() {
    let bytes = segment();
    for end in [bytes.len() - 1, bytes.len() - 80] {
        let (items, exit) = dumped(&[(LOG, &bytes[..end])]);
        assert_eq!(exit, Some(Exit::Failed));
        assert_eq!(of_type(&items, "problem").len(), 1);
    }
    let zeros = [&bytes[..], &[0; 100]].concat();
    let (items, _) = dumped(&[(LOG, &zeros)]);
    let message = &of_type(&items, "problem")[0]["message"];
    assert_eq!(message, "zeros instead of a batch");
    let later = dumped(&[("00000000000000000005.log", &bytes)]).0;
    let message = &of_type(&later, "problem")[0]["message"];
    assert_eq!(message, "offset 0 after 4");
}

#[test]
fn a_corrupt_batch_length_of_gigabytes_causes_no_large_allocation() {
    let mut bytes = segment();
    bytes[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    let (items, exit) = dumped(&[(LOG, &bytes)]);
    assert_eq!(exit, Some(Exit::Failed));
    assert_eq!(of_type(&items, "batch").len(), 0);
}

fn index_entry(relative: u32, position: u32) -> Vec<u8> {
    [relative.to_be_bytes(), position.to_be_bytes()].concat()
}

#[test]
fn an_index_is_compared_with_its_segment() {
    let segment = segment();
    let second = u32::try_from(BatchSize::of(&segment)).unwrap();
    let valid = [index_entry(7, second), vec![0; 16]].concat();
    let (items, exit) = dumped(&[(INDEX, &valid), (LOG, &segment)]);
    assert_eq!(exit, None, "{items:?}");
    assert_eq!(of_type(&items, "offset_entry").len(), 1);
    assert_eq!(of_type(&items, "summary")[0]["unused_bytes"], 16);
    let invalid = index_entry(6, second);
    let (items, exit) = dumped(&[(INDEX, &invalid), (LOG, &segment)]);
    assert_eq!(exit, Some(Exit::Failed));
    let message = of_type(&items, "problem")[0]["message"].as_str().unwrap();
    assert!(message.contains("ends with 7, not 6"), "{message}");
    let falling = [index_entry(7, second), index_entry(3, 0)].concat();
    let (items, _) = dumped(&[(INDEX, &falling), (LOG, &segment)]);
    assert_eq!(of_type(&items, "problem").len(), 1);
    let (_, exit) = dumped(&[(INDEX, &valid)]);
    assert_eq!(exit, Some(Exit::Failed), "the segment is missing");
    let torn = &valid[..valid.len() - 3];
    assert_eq!(
        dumped(&[(INDEX, torn), (LOG, &segment)]).1,
        Some(Exit::Failed)
    );
}

struct BatchSize;

impl BatchSize {
    /// Size of the first batch.
    fn of(segment: &[u8]) -> usize {
        ottla_records::BatchHeader::parse(segment)
            .unwrap()
            .size_bytes()
    }
}

#[test]
fn epochs_must_increase_and_match_the_entry_count() {
    let name = "leader-epoch-checkpoint";
    let (items, exit) = dumped(&[(name, b"0\n2\n0 0\n3 17\n")]);
    assert_eq!(exit, None);
    assert_eq!(of_type(&items, "epoch")[1]["start_offset"], 17);
    for damaged in [
        "",
        "1\n0\n",
        "0\n1\n",
        "0\n2\n3 17\n0 0\n",
        "0\n1\nx\n",
        "0\n1\n1 2 3\n",
    ] {
        let (_, exit) = dumped(&[(name, damaged.as_bytes())]);
        assert_eq!(exit, Some(Exit::Failed), "{damaged:?}");
    }
}

fn snapshot() -> Vec<u8> {
    let mut body = 1i32.to_be_bytes().to_vec();
    body.extend(7i64.to_be_bytes()); // Producer id.
    body.extend(2i16.to_be_bytes());
    body.extend(9i32.to_be_bytes()); // Last sequence number.
    body.extend(11i64.to_be_bytes());
    body.extend(3i32.to_be_bytes());
    body.extend(1000i64.to_be_bytes());
    body.extend(0i32.to_be_bytes());
    body.extend((-1i64).to_be_bytes());
    let mut bytes = 1i16.to_be_bytes().to_vec();
    bytes.extend(crc32c::crc32c(&body).to_be_bytes());
    bytes.extend(body);
    bytes
}

#[test]
fn a_producer_snapshot_dump_lists_its_producers() {
    let name = "00000000000000000012.snapshot";
    let (items, exit) = dumped(&[(name, &snapshot())]);
    assert_eq!(exit, None);
    let producer = of_type(&items, "producer")[0];
    assert_eq!(
        (&producer["producer_id"], &producer["last_offset"]),
        (&7.into(), &11.into())
    );
    let mut damaged = snapshot();
    damaged[20] ^= 1;
    assert_eq!(dumped(&[(name, &damaged)]).1, Some(Exit::Failed));
}

#[test]
fn exit_codes_distinguish_missing_and_valid_files() {
    let directory = tempfile::tempdir().unwrap();
    let valid = directory.path().join(LOG);
    let missing = directory.path().join("1.log");
    std::fs::write(&valid, segment()).unwrap();
    let exit = |files: Vec<PathBuf>| {
        let done = dump_files(&arguments(files), &mut Vec::new());
        done.err().map(|failure| failure.exit)
    };
    assert_eq!(exit(vec![missing.clone()]), Some(Exit::NotFound));
    assert_eq!(exit(vec![valid.clone(), missing]), Some(Exit::Partial));
    let notes = directory.path().join("notes.txt");
    assert_eq!(exit(vec![notes.clone()]), Some(Exit::Usage));
    assert_eq!(exit(vec![notes, valid.clone()]), None);
    assert_eq!(exit(vec![valid]), None);
}

#[test]
fn a_file_of_a_newer_format_version_is_not_reported_as_damaged() {
    let newer = ottla_format::level_file(ottla_types::Level(99));
    let (items, exit) = dumped(&[("cleaner-marks", &newer)]);
    assert_eq!((items.len(), exit), (1, Some(Exit::Failed)), "{items:?}");
}

proptest! {
    #[test]
    fn arbitrary_files_never_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300),
        name in prop::sample::select(vec![
            LOG, INDEX, "0.timeindex", "0.txnindex", "0.snapshot", "leader-epoch-checkpoint",
            "0.producers", "cleaner-marks",
        ]),
    ) {
        dumped(&[(name, &bytes)]);
    }

    #[test]
    fn bit_flips_never_panic_and_are_detected_by_the_crc(
        at in 0usize..400,
        bit in 0u8..8,
    ) {
        let mut bytes = segment();
        let at = at % bytes.len();
        bytes[at] ^= 1 << bit;
        let (_, exit) = dumped(&[(LOG, &bytes)]);
        let first = BatchSize::of(&segment());
        // The base offset and the leader epoch are stamped by the leader, outside of the CRC.
        if at < first && at >= 16 {
            prop_assert_eq!(exit, Some(Exit::Failed));
        }
    }
}
