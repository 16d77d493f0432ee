//! The paths that are counted.

mod groups;
mod log;
mod produce;
mod replicas;

use anyhow::Result;

use ottla_records::Codec;

/// One pass over a path.
pub(crate) type Once = Box<dyn FnMut() -> Result<()>>;

/// Something that every request, batch or heartbeat does.
pub(crate) struct Path {
    pub(crate) name: &'static str,
    /// One pass, in words.
    pub(crate) what: &'static str,
    pub(crate) prepare: fn() -> Result<Once>,
}

/// In the order in which a record meets them.
pub(crate) const PATHS: &[Path] = &[
    Path {
        name: "decode-produce",
        what: "take a Produce request with four batches off a connection's buffer",
        prepare: produce::decode,
    },
    Path {
        name: "validate-batch",
        what: "check a batch of 100 records of 100 B as a client sent it",
        prepare: produce::validate,
    },
    Path {
        name: "validate-gzip",
        what: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Gzip),
    },
    Path {
        name: "validate-snappy",
        what: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Snappy),
    },
    Path {
        name: "validate-lz4",
        what: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Lz4),
    },
    Path {
        name: "validate-zstd",
        what: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Zstd),
    },
    Path {
        name: "append-leader",
        what: "stamp and append a batch of one record",
        prepare: log::append_as_leader,
    },
    Path {
        name: "append-follower",
        what: "check and append it as a follower",
        prepare: log::append_as_follower,
    },
    Path {
        name: "replicate",
        what: "append and two followers' acknowledgements, up to the high watermark",
        prepare: replicas::replicate,
    },
    Path {
        name: "locate",
        what: "find 64 KiB for a fetch in a log of 1,000 batches",
        prepare: log::locate,
    },
    Path {
        name: "heartbeat",
        what: "one of 100 members of a group says that it lives",
        prepare: groups::heartbeat,
    },
];
