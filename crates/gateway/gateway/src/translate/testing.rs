//! A metadata image for the tests of handlers.

use std::sync::Arc;

use uuid::Uuid;

use ottla_metadata::{BrokerRecord, Endpoint, Image, SecurityProtocol};
use ottla_types::{BrokerEpoch, BrokerId};

/// Returns an image with brokers 1 to `count` on listener `CLIENTS`, fencing the ids in
/// `fenced`.
pub fn image_of_brokers(count: i32, fenced: &[i32]) -> Image {
    let mut image = Image::default();
    for id in 1..=count {
        let broker = BrokerRecord {
            broker_id: BrokerId(id),
            epoch: BrokerEpoch::ZERO,
            incarnation: Uuid::nil(),
            directory_ids: Vec::new(),
            endpoints: vec![Endpoint {
                listener: "CLIENTS".into(),
                host: format!("broker-{id}"),
                port: 9092,
                security: SecurityProtocol::Plaintext,
            }],
            replication_address: String::new(),
            rack: None,
            supported_levels: ottla_types::Levels::STABLE,
            fenced: fenced.contains(&id),
            in_controlled_shutdown: false,
            offline_directories: Vec::new(),
            no_space: false,
            demotions: Vec::new(),
            flags: Default::default(),
            former_directory_ids: Vec::new(),
            default_flush_mode: ottla_types::FlushMode::Fsync,
            directory_epoch: Default::default(),
        };
        image.brokers.insert(BrokerId(id), Arc::new(broker));
    }
    image
}
