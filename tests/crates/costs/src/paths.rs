//! The list of measured hot paths.

mod cluster;
mod groups;
mod log;
mod produce;
mod replicas;
mod requests;

use anyhow::Result;

use ottla_records::Codec;

/// One iteration of a hot path.
pub(crate) type Iteration = Box<dyn FnMut() -> Result<()>>;

/// A code path that runs for every request, batch or heartbeat.
pub(crate) struct Path {
    pub(crate) name: &'static str,
    /// Description of one iteration.
    pub(crate) description: &'static str,
    pub(crate) prepare: fn() -> Result<Iteration>,
}

/// The hot paths, in the order in which a record passes through them.
pub(crate) const PATHS: &[Path] = &[
    Path {
        name: "decode-produce",
        description: "decode a Produce request with four batches from a connection's buffer",
        prepare: produce::decode,
    },
    Path {
        name: "validate-batch",
        description: "check a batch of 100 records of 100 B as a client sent it",
        prepare: produce::validate,
    },
    Path {
        name: "validate-gzip",
        description: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Gzip),
    },
    Path {
        name: "validate-snappy",
        description: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Snappy),
    },
    Path {
        name: "validate-lz4",
        description: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Lz4),
    },
    Path {
        name: "validate-zstd",
        description: "decompress and check a batch of 10 JSON records of 100 B",
        prepare: || produce::validate_compressed(Codec::Zstd),
    },
    Path {
        name: "append-leader",
        description: "stamp and append a batch of one record",
        prepare: log::append_as_leader,
    },
    Path {
        name: "append-follower",
        description: "check and append a batch of one record as a follower",
        prepare: log::append_as_follower,
    },
    Path {
        name: "replicate",
        description: "append and two followers' acknowledgements, up to the high watermark",
        prepare: replicas::replicate,
    },
    Path {
        name: "request-single",
        description: "commit a request of one record through a gateway, a leader and two followers",
        prepare: || requests::produce(1),
    },
    Path {
        name: "request-keyed",
        description: "the same with one record for each of 32 partitions",
        prepare: || requests::produce(32),
    },
    Path {
        name: "fetch-single",
        description: "serve a fetch of one record through a gateway",
        prepare: || requests::fetch(1, 0),
    },
    Path {
        name: "fetch-idle",
        description: "the same for 32 partitions without new records",
        prepare: || requests::fetch(32, 1),
    },
    Path {
        name: "locate",
        description: "find 64 KiB for a fetch in a log of 1,000 batches",
        prepare: log::locate,
    },
    Path {
        name: "heartbeat",
        description: "handle a heartbeat in a group of 100 members",
        prepare: groups::heartbeat,
    },
];
