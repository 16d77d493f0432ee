//! The graph of an application's processors, which its members send for display (KIP-1331).
//!
//! The description is not written to the log: a new coordinator asks a member for it again.

use std::sync::Arc;

use crate::{GroupError, Membership, Now, memory::heap};

/// Maximum memory of a description, which is enough for several thousand nodes.
const BYTES_MAX: usize = 4 << 20;
/// How long a member has to send the description before the request is repeated to the next member
/// that sends a heartbeat.
const REQUEST_INTERVAL_MS: u64 = 30_000;

/// The graph of a streams application's processors. It is only displayed, and no assignment depends
/// on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// The nodes by subtopology id.
    pub subtopologies: Vec<(String, Vec<Node>)>,
    /// The source and the processor of each global store.
    pub global_stores: Vec<[Node; 2]>,
}

/// A source, processor or sink in the description of a topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    /// 1 for a source, 2 for a processor and 3 for a sink.
    pub kind: i8,
    pub source_topics: Vec<String>,
    /// The topic of a sink. `None` for other nodes, and for a sink that chooses a topic per record.
    pub sink_topic: Option<String>,
    pub stores: Vec<String>,
    /// The names of the nodes that get this node's records.
    pub successors: Vec<String>,
}

/// A StreamsGroupTopologyDescriptionUpdate request.
#[derive(Clone, Debug)]
pub struct DescriptionUpdate {
    pub group_id: String,
    pub member_id: String,
    pub topology_epoch: i32,
    pub description: Arc<Description>,
}

impl Description {
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        let own = self.subtopologies.iter().flat_map(|(_, nodes)| nodes);
        own.chain(self.global_stores.iter().flatten())
    }

    fn bytes(&self) -> usize {
        let names = self.nodes().flat_map(|node| {
            let lists = [&node.source_topics, &node.stores, &node.successors];
            lists
                .into_iter()
                .flatten()
                .chain(&node.sink_topic)
                .chain([&node.name])
        });
        let names = names.chain(self.subtopologies.iter().map(|(id, _)| id));
        let names = names.map(|name| 2 * size_of::<String>() + heap(name.len()));
        names.sum::<usize>() + self.nodes().count() * size_of::<Node>()
    }
}

impl Membership {
    pub fn description(&self) -> Option<&Description> {
        self.streams.description.as_deref()
    }

    /// Returns whether the member of this heartbeat should send the description.
    pub(super) fn request_description(&mut self, now: Now) -> bool {
        let state = &mut self.streams;
        let is_due = state.description.is_none() && now.monotonic >= state.request_description_at;
        if is_due {
            state.request_description_at = now.monotonic.plus_ms(REQUEST_INTERVAL_MS);
        }
        is_due
    }

    pub(crate) fn update_description(
        &mut self,
        update: DescriptionUpdate,
    ) -> Result<(), GroupError> {
        self.member(&update.member_id, None)?;
        if update.topology_epoch != self.header.topology.epoch {
            return Err(GroupError::InvalidRequest(
                "the topology epoch is not the group's",
            ));
        }
        let bytes = update.description.bytes();
        if bytes > BYTES_MAX {
            return Err(GroupError::DescriptionTooLarge);
        }
        self.check_memory(self.memory_bytes() - self.streams.description_bytes + bytes)?;
        self.streams.description = Some(update.description);
        self.streams.description_bytes = bytes;
        Ok(())
    }
}
