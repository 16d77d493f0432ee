//! ConsumerGroupDescribe and ShareGroupDescribe: return a group's epochs, members and assignments.
//!
//! The two responses are distinct types with nearly the same fields, so a macro writes the
//! handlers.

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{Assignor, GroupType, Membership, Units};
use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_wire::messages;

use super::membership;

/// Defines `handle` and `assignment` in a module that has the message types and a `member`
/// function.
macro_rules! handler {
    ($group_type:expr, $request:ident, $response:ident) => {
        pub(crate) async fn handle(
            cx: &RequestContext,
            request: messages::$request,
        ) -> messages::$response {
            let groups = membership::describe(cx, $group_type, request.group_ids).await;
            let with_operations = request.include_authorized_operations;
            let rows = groups.into_iter().map(|(group_id, group)| {
                let row = match group.and_then(|group| described(cx, &group)) {
                    Ok(row) => row.with_authorized_operations(
                        cx.authorized_operations(with_operations, Resource::group(&group_id)),
                    ),
                    Err(Rejection { code, message }) => DescribedGroup::default()
                        .with_error_code(code.code())
                        .with_error_message(Some(message.into())),
                };
                row.with_group_id(group_id)
            });
            messages::$response::default().with_groups(rows.collect())
        }

        fn described(cx: &RequestContext, group: &Membership) -> Result<DescribedGroup, Rejection> {
            let members = group.members().iter().map(|(member_id, state)| {
                let profile = &state.profile;
                Ok(member(cx, state)?
                    .with_member_id(member_id.clone().into())
                    .with_member_epoch(state.epoch())
                    .with_rack_id(profile.rack_id.clone().map(Into::into))
                    .with_client_id(profile.client_id.clone().into())
                    .with_client_host(profile.client_host.clone().into())
                    .with_subscribed_topic_names(membership::topic_names(&profile.topics)))
            });
            Ok(DescribedGroup::default()
                .with_group_state(group.state().name().into())
                .with_group_epoch(group.header().epoch)
                .with_assignment_epoch(group.header().target_epoch)
                .with_assignor_name(assignor(cx, group).into())
                .with_members(members.collect::<Result<_, Rejection>>()?))
        }

        fn assignment(cx: &RequestContext, units: &Units) -> Result<Assignment, Rejection> {
            let rows = membership::topic_rows(cx, units, |id, name, partitions| {
                TopicPartitions::default()
                    .with_topic_id(id)
                    .with_topic_name(name)
                    .with_partitions(partitions)
            });
            Ok(Assignment::default().with_topic_partitions(rows?))
        }
    };
}

type MemberState = ottla_coordinator_runtime::groups::Member;

fn assignor(cx: &RequestContext, group: &Membership) -> &'static str {
    if group.header().group_type == GroupType::Share {
        return "simple";
    }
    let default = Assignor::parse_list(&cx.config().server.groups.consumer_assignors).next();
    group.assignor(default.unwrap_or_default()).as_str()
}

pub(crate) mod consumer_group_describe {
    use super::{messages::consumer_group_describe_response::*, *};

    handler!(
        GroupType::Consumer,
        ConsumerGroupDescribeRequest,
        ConsumerGroupDescribeResponse
    );

    fn member(cx: &RequestContext, state: &MemberState) -> Result<Member, Rejection> {
        Ok(Member::default()
            .with_instance_id(state.profile.instance_id.clone().map(Into::into))
            .with_subscribed_topic_regex(Some(state.profile.regex.clone().into()))
            .with_assignment(assignment(cx, &state.held())?)
            .with_target_assignment(assignment(cx, &state.target)?)
            .with_member_type(i8::from(state.profile.classic.is_none())))
    }
}

pub(crate) mod share_group_describe {
    use super::{messages::share_group_describe_response::*, *};

    handler!(
        GroupType::Share,
        ShareGroupDescribeRequest,
        ShareGroupDescribeResponse
    );

    fn member(cx: &RequestContext, state: &MemberState) -> Result<Member, Rejection> {
        Ok(Member::default().with_assignment(assignment(cx, &state.held())?))
    }
}
