//! Every request of every version: the guard, the generated decoder, and the way back.

use bytes::{Bytes, BytesMut};

use ottla_wire::{
    Api, Decodable, Encodable, decode_request, decoded_bytes_max, messages::*, take_header,
};

use crate::allocations::within;

/// What a decoder may hold besides the request: an error's text.
const SMALL_BYTES: usize = 4 * 1024;

/// The input is a frame: header and body.
pub fn run(input: &[u8]) {
    let mut frame = BytesMut::from(input);
    let Ok(header) = take_header(&mut frame) else {
        return;
    };
    decode(header.api, header.version, &frame.freeze());
}

macro_rules! by_api {
    ($api:expr, $call:ident, $($argument:expr),*) => {
        match $api {
            Api::Produce => {} // Has a target of its own.
            Api::Fetch => $call::<FetchRequest>($($argument),*),
            Api::ListOffsets => $call::<ListOffsetsRequest>($($argument),*),
            Api::Metadata => $call::<MetadataRequest>($($argument),*),
            Api::OffsetCommit => $call::<OffsetCommitRequest>($($argument),*),
            Api::OffsetFetch => $call::<OffsetFetchRequest>($($argument),*),
            Api::FindCoordinator => $call::<FindCoordinatorRequest>($($argument),*),
            Api::JoinGroup => $call::<JoinGroupRequest>($($argument),*),
            Api::Heartbeat => $call::<HeartbeatRequest>($($argument),*),
            Api::LeaveGroup => $call::<LeaveGroupRequest>($($argument),*),
            Api::SyncGroup => $call::<SyncGroupRequest>($($argument),*),
            Api::DescribeGroups => $call::<DescribeGroupsRequest>($($argument),*),
            Api::ListGroups => $call::<ListGroupsRequest>($($argument),*),
            Api::ApiVersions => $call::<ApiVersionsRequest>($($argument),*),
            Api::CreateTopics => $call::<CreateTopicsRequest>($($argument),*),
            Api::DeleteTopics => $call::<DeleteTopicsRequest>($($argument),*),
            Api::InitProducerId => $call::<InitProducerIdRequest>($($argument),*),
            Api::OffsetForLeaderEpoch => $call::<OffsetForLeaderEpochRequest>($($argument),*),
            Api::DescribeAcls => $call::<DescribeAclsRequest>($($argument),*),
            Api::CreateAcls => $call::<CreateAclsRequest>($($argument),*),
            Api::DeleteAcls => $call::<DeleteAclsRequest>($($argument),*),
            Api::DescribeConfigs => $call::<DescribeConfigsRequest>($($argument),*),
            Api::DescribeLogDirs => $call::<DescribeLogDirsRequest>($($argument),*),
            Api::CreatePartitions => $call::<CreatePartitionsRequest>($($argument),*),
            Api::DeleteGroups => $call::<DeleteGroupsRequest>($($argument),*),
            Api::IncrementalAlterConfigs => $call::<IncrementalAlterConfigsRequest>($($argument),*),
            Api::DeleteRecords => $call::<DeleteRecordsRequest>($($argument),*),
            Api::AlterConfigs => $call::<AlterConfigsRequest>($($argument),*),
            Api::ElectLeaders => $call::<ElectLeadersRequest>($($argument),*),
            Api::AlterPartitionReassignments => {
                $call::<AlterPartitionReassignmentsRequest>($($argument),*)
            }
            Api::DescribeProducers => $call::<DescribeProducersRequest>($($argument),*),
            Api::UnregisterBroker => $call::<UnregisterBrokerRequest>($($argument),*),
            Api::UpdateFeatures => $call::<UpdateFeaturesRequest>($($argument),*),
            Api::ListConfigResources => $call::<ListConfigResourcesRequest>($($argument),*),
            Api::ListPartitionReassignments => {
                $call::<ListPartitionReassignmentsRequest>($($argument),*)
            }
            Api::OffsetDelete => $call::<OffsetDeleteRequest>($($argument),*),
            Api::DescribeQuorum => $call::<DescribeQuorumRequest>($($argument),*),
            Api::DescribeCluster => $call::<DescribeClusterRequest>($($argument),*),
            Api::DescribeTopicPartitions => $call::<DescribeTopicPartitionsRequest>($($argument),*),
        }
    };
}

fn decode(api: Api, version: i16, body: &Bytes) {
    by_api!(api, there_and_back, api, version, body);
}

fn there_and_back<R: Decodable + Encodable + PartialEq + std::fmt::Debug>(
    api: Api,
    version: i16,
    body: &Bytes,
) {
    let bound = decoded_bytes_max(api, version, body);
    let decoded: Result<R, _> = within(bound + SMALL_BYTES, || {
        decode_request(api, version, body.clone())
    });
    let Ok(request) = decoded else { return };
    let mut encoded = BytesMut::new();
    request
        .encode(&mut encoded, version)
        .expect("what was decoded can be encoded");
    let again: R =
        decode_request(api, version, encoded.freeze()).expect("what was encoded decodes");
    assert_eq!(again, request, "{} {version}", api.name());
}
