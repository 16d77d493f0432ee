//! Builds the response to a Produce request.

use ottla_broker::{ProduceError, Produced};
use ottla_metadata::Image;
use ottla_types::PartitionId;
use ottla_wire::{
    ErrorCode, NodeEndpoint, TopicKey,
    messages::{
        BrokerId, ProduceResponse, TopicName,
        produce_response::{
            self, BatchIndexAndErrorMessage, LeaderIdAndEpoch, PartitionProduceResponse,
            TopicProduceResponse,
        },
    },
};

use super::{
    File, Produce,
    entry::{Entry, Rejection, State},
};
use crate::{
    connection::Response,
    context::RequestContext,
    silent_leaders::add_hint_for_producer,
    translate::{
        error_code,
        leader_hint::{current_leader, node_endpoints},
    },
};

impl Produce {
    /// Builds the response from the `results` of the queued entries, in order.
    pub(super) fn respond(
        self,
        cx: &RequestContext,
        results: Vec<Result<Produced, ProduceError>>,
    ) -> Response<File> {
        let image = cx.image();
        let mut results = results.into_iter();
        let mut leaders = Vec::new();
        let mut topics: Vec<TopicProduceResponse> = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            topics.push(match topic {
                TopicKey::Name(name) => TopicProduceResponse::default().with_name(TopicName(name)),
                TopicKey::Id(id) => TopicProduceResponse::default().with_topic_id(id),
            });
        }
        for Entry {
            topic,
            index,
            state,
        } in self.entries
        {
            let mut row = match state {
                State::Rejected(rejection, _) => rejected(index, rejection),
                State::Queued(id) => {
                    match results.next().unwrap_or(Err(ProduceError::OutcomeUnknown)) {
                        Ok(produced) => acknowledged(index, &produced),
                        Err(error) => failed(&image, cx.version(), index, id, &error),
                    }
                }
                State::Resolved(..) | State::Valid(..) => {
                    debug_assert!(false, "a stage left an entry undecided");
                    rejected(index, ErrorCode::UnknownServerError.into())
                }
            };
            // Given a log start offset, Java's producer handles UNKNOWN_PRODUCER_ID in one of two
            // ways. A transactional producer aborts, which is safe. An idempotent producer resends
            // in a new epoch, which may store the batch twice. So only the former gets one
            // (docs/internals/storage.md#forgotten-producers).
            if row.error_code == ErrorCode::UnknownProducerId.code()
                && self.request.transactional_id.is_some()
            {
                row.log_start_offset = 0;
            }
            if row.current_leader.leader_id.0 >= 0 {
                leaders.push(row.current_leader.leader_id.0);
            }
            if let Some(topic) = topics.get_mut(topic) {
                topic.partition_responses.push(row);
            }
        }
        let mut response = ProduceResponse::default().with_responses(topics);
        if !leaders.is_empty() && cx.version() >= 10 {
            let endpoints = node_endpoints(&image, &cx.peer.listener, leaders);
            response.node_endpoints = endpoints.into_iter().map(node_endpoint).collect();
        }
        if let Some(id) = self.hint_partition {
            add_hint_for_producer(cx, &image, id, &mut response);
        }
        response.throttle_time_ms = cx.apply_throttle();
        if self.request.acks != 0 {
            return cx.respond(response);
        }
        // With acks=0, closing the connection is the only way to report an error.
        if cx.review_errors(&mut response) > 0 {
            Response::Close
        } else {
            Response::Nothing
        }
    }
}

fn acknowledged(index: i32, produced: &Produced) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(produced.base_offset.get())
        .with_log_append_time_ms(produced.log_append_time.map_or(-1, |time| time.0))
        .with_log_start_offset(produced.log_start_offset.get())
}

fn rejected(index: i32, rejection: Rejection) -> PartitionProduceResponse {
    let records = rejection.records.into_iter().map(|record| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(record.batch_index)
            .with_batch_index_error_message(Some(record.message.into_owned().into()))
    });
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(rejection.code.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
        .with_record_errors(records.collect())
        .with_error_message(rejection.message.map(Into::into))
}

fn failed(
    image: &Image,
    version: i16,
    index: i32,
    id: PartitionId,
    error: &ProduceError,
) -> PartitionProduceResponse {
    let code = error_code::produce_in(image, id, error);
    let message = match error {
        ProduceError::ReadOnly => format!("{error} until its mirror is promoted"),
        _ => error.to_string(),
    };
    let mut row = rejected(index, Rejection::new(code, message));
    if version >= 10
        && code == ErrorCode::NotLeaderOrFollower
        && let Some(leader) = current_leader(image, id, error_code::produce_hint(error))
    {
        row.current_leader = LeaderIdAndEpoch::default()
            .with_leader_id(BrokerId(leader.leader_id))
            .with_leader_epoch(leader.leader_epoch);
    }
    row
}

fn node_endpoint(endpoint: NodeEndpoint) -> produce_response::NodeEndpoint {
    produce_response::NodeEndpoint::default()
        .with_node_id(BrokerId(endpoint.node_id))
        .with_host(endpoint.host)
        .with_port(endpoint.port)
        .with_rack(endpoint.rack)
}
