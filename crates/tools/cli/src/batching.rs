//! Producer options shared by `ottla produce` and `ottla bench`.

use clap::{Args, ValueEnum};
use ottla_client::{Acks, ClientConfig, Codec, ProducerConfig};

#[derive(Clone, Debug, Args)]
pub(crate) struct Batching {
    /// Acknowledgements required for each write
    #[arg(long, short = 'a', value_enum, default_value_t = AcksArgument::All)]
    pub(crate) acks: AcksArgument,
    /// Compression codec
    #[arg(long, short = 'z', value_enum, default_value_t = Compression::None)]
    pub(crate) compression: Compression,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum AcksArgument {
    /// Do not wait for an acknowledgement
    #[value(name = "0")]
    None,
    /// Wait for the leader
    #[value(name = "1")]
    Leader,
    /// Wait for all in-sync replicas
    #[value(alias = "-1")]
    All,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub(crate) const fn codec(self) -> Codec {
        match self {
            Compression::None => Codec::None,
            Compression::Gzip => Codec::Gzip,
            Compression::Snappy => Codec::Snappy,
            Compression::Lz4 => Codec::Lz4,
            Compression::Zstd => Codec::Zstd,
        }
    }
}

impl Batching {
    pub(crate) fn config(&self, client: ClientConfig) -> ProducerConfig {
        let acks = match self.acks {
            AcksArgument::None => Acks::None,
            AcksArgument::Leader => Acks::Leader,
            AcksArgument::All => Acks::All,
        };
        let mut config = ProducerConfig::new(client).acks(acks);
        config.compression = self.compression.codec();
        config
    }
}
