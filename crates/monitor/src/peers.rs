//! Sends queries to other brokers. A connection is opened by its first query.

use std::{collections::BTreeMap, error::Error, time::Duration};

use parking_lot::Mutex;
use tonic::transport::Channel;

use ottla_broker::BrokerHandle;
use ottla_rpc::monitor::{Payload, monitor_client::MonitorClient};
use ottla_types::BrokerId;

use crate::protocol::{Query, Report};

/// Maximum size of a query or report. It fits about half a million committed offsets.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The connect timeout, and the interval and timeout of HTTP/2 pings.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a broker sent no report. The reason is only logged.
pub(crate) type QueryError = Box<dyn Error + Send + Sync>;

/// The address and connection of each broker that was queried.
#[derive(Default)]
pub(crate) struct Peers(Mutex<BTreeMap<BrokerId, (String, Channel)>>);

impl Peers {
    pub(crate) async fn query(
        &self,
        broker: &BrokerHandle,
        peer: BrokerId,
        query: &Query,
    ) -> Result<Report, QueryError> {
        let mut client = MonitorClient::new(self.channel(broker, peer)?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let body = ottla_metadata::encode(query).into();
        let response = client.query(Payload { body }).await?;
        Ok(ottla_metadata::decode(&response.get_ref().body)?)
    }

    fn channel(&self, broker: &BrokerHandle, peer: BrokerId) -> Result<Channel, QueryError> {
        let (image, mut channels) = (broker.image(), self.0.lock());
        channels.retain(|id, (address, _)| {
            image
                .broker(*id)
                .is_some_and(|record| record.replication_address == *address)
        });
        if let Some((_, channel)) = channels.get(&peer) {
            return Ok(channel.clone());
        }
        let record = image.broker(peer).ok_or("the broker is not registered")?;
        let address = record.replication_address.clone();
        let channel = broker
            .connector(record)
            .connect_lazy(&address, |endpoint| {
                endpoint
                    .connect_timeout(LIVENESS_TIMEOUT)
                    .http2_keep_alive_interval(LIVENESS_TIMEOUT)
                    .keep_alive_timeout(LIVENESS_TIMEOUT)
            })?;
        channels.insert(peer, (address, channel.clone()));
        Ok(channel)
    }

    /// Drops a connection after a failure. The peer may return with another security protocol.
    pub(crate) fn disconnect(&self, peer: BrokerId) {
        self.0.lock().remove(&peer);
    }
}
