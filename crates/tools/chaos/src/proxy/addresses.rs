//! Replaces the broker addresses in responses with the proxy's, so that no client bypasses it.

use std::{collections::BTreeMap, net::Ipv4Addr};

use bytes::Bytes;
use ottla_wire::{
    Api, Request, StrBytes, decode_response, encode_response,
    messages::{
        BrokerId, DescribeClusterRequest, FetchRequest, FindCoordinatorRequest, MetadataRequest,
        ProduceRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    },
};
use parking_lot::Mutex;

use super::recorder::{Pending, Recorder};

/// The `EndpointType` of brokers in DescribeCluster. Controller addresses are not replaced, because
/// clients send no records to controllers.
const BROKER_ENDPOINTS: i8 = 1;

type Redirect<'a> = &'a mut dyn FnMut(BrokerId, &mut StrBytes, &mut i32);

/// If the response names a broker, returns a frame with the proxy's addresses, without the length
/// prefix. `body` is the response after its correlation id.
pub(super) fn rewrite(
    request: &Pending,
    body: &Bytes,
    host: Ipv4Addr,
    ports: &BTreeMap<i32, u16>,
    recorder: &Mutex<Recorder>,
) -> Option<Bytes> {
    let rewriter = Rewriter {
        request,
        body,
        host,
        ports,
    };
    macro_rules! node_endpoints {
        ($request:ty) => {
            rewriter.edit::<$request>(&|response, redirect| {
                for node in &mut response.node_endpoints {
                    redirect(node.node_id, &mut node.host, &mut node.port);
                }
            })
        };
    }
    let rewritten = match request.api? {
        Api::Produce if request.version >= 10 => node_endpoints!(ProduceRequest),
        Api::Fetch if request.version >= 16 => node_endpoints!(FetchRequest),
        Api::ShareFetch => node_endpoints!(ShareFetchRequest),
        Api::ShareAcknowledge => node_endpoints!(ShareAcknowledgeRequest),
        Api::Metadata => rewriter.edit::<MetadataRequest>(&|response, redirect| {
            // Learn the topic ids now, before the client can use them in a request on another
            // connection.
            recorder.lock().learn_topics(response);
            for node in &mut response.brokers {
                redirect(node.node_id, &mut node.host, &mut node.port);
            }
        }),
        Api::FindCoordinator => rewriter.edit::<FindCoordinatorRequest>(&|response, redirect| {
            redirect(response.node_id, &mut response.host, &mut response.port);
            for node in &mut response.coordinators {
                redirect(node.node_id, &mut node.host, &mut node.port);
            }
        }),
        Api::DescribeCluster => rewriter.edit::<DescribeClusterRequest>(&|response, redirect| {
            if response.endpoint_type == BROKER_ENDPOINTS {
                for node in &mut response.brokers {
                    redirect(node.broker_id, &mut node.host, &mut node.port);
                }
            }
        }),
        _ => return None,
    };
    rewritten.unwrap_or_else(|reason| {
        recorder
            .lock()
            .gap(format!("a client may have bypassed the proxy: {reason}"));
        None
    })
}

struct Rewriter<'a> {
    request: &'a Pending,
    body: &'a Bytes,
    host: Ipv4Addr,
    ports: &'a BTreeMap<i32, u16>,
}

impl Rewriter<'_> {
    fn edit<R: Request>(
        &self,
        visit: &dyn Fn(&mut R::Response, Redirect<'_>),
    ) -> Result<Option<Bytes>, String> {
        let version = self.request.version;
        let correlation_id = self.request.correlation_id;
        let mut response = decode_response::<R>(version, self.body.clone())
            .map_err(|error| format!("{}: {error}", R::API.name()))?;
        let mut is_changed = false;
        let mut unknown_broker = None;
        visit(&mut response, &mut |id, host, port| {
            match self.ports.get(&id.0) {
                // No address to replace: the entry is an error, a field that this version lacks, or
                // a fenced broker (docs/internals/replication.md#refresh-hints).
                _ if host.is_empty() || *port == 0 => {}
                Some(own) => {
                    *host = self.host.to_string().into();
                    *port = (*own).into();
                    is_changed = true;
                }
                None => unknown_broker = Some(id.0),
            }
        });
        if let Some(id) = unknown_broker {
            return Err(format!("broker {id} is not one of the tested nodes"));
        }
        if !is_changed {
            return Ok(None);
        }
        let frame = encode_response(R::API, version, correlation_id, &response);
        Ok(Some(frame.map_err(|error| error.to_string())?.slice(4..)))
    }
}
