//! The load of each broker, and what the balancer does, would do and cannot do.

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_client::{BalancedPartition, BalancerScope, BalancerStatus, MoveState};

use super::params::{Pager, Params};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "balancer.html")]
struct Page<'a> {
    cx: &'a Context,
    status: BalancerStatus,
    pager: Pager,
}

pub(super) async fn show(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["page"])?;
    let mut status = cx.admin().describe_balancer(BalancerScope::Cluster).await?;
    render(&Page {
        cx: &cx,
        pager: params.paginate("page", &mut status.partitions),
        status,
    })
}

fn is_blocked(partition: &BalancedPartition) -> bool {
    partition.state.parse() == Ok(MoveState::Blocked)
}
