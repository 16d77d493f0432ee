//! Keeps a broker that has lost its `authorizer.class.name` from serving what ACLs protect
//! (guarantee `access-control`).
//!
//! Each broker publishes whether it has an authorizer. A broker without one may go on as it was, so
//! that a cluster can be secured one node at a time, but it may not open what was closed.

use ottla_config::ServerConfig;
use ottla_metadata::Image;
use ottla_types::BrokerId;

/// The key under which a broker publishes whether it has an authorizer, beside its static configs.
pub(super) const HAS_AUTHORIZER: &str = "ottla.has.authorizer";

/// Why a broker must not start without an authorizer.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "authorizer.class.name is not set, so this node would let every client do everything, but {0}. \
     Set it to org.apache.kafka.metadata.authorizer.StandardAuthorizer, or, to stop enforcing ACLs, \
     start once with ottla.authorizer.optional=true"
)]
pub struct MissingAuthorizer(&'static str);

/// Checks that the broker may serve with its configuration. `is_new` says that it joins the cluster,
/// so that anything published under its id was another broker's.
///
/// # Errors
/// The broker has no authorizer, and would serve what one has protected.
pub fn check_authorizer(
    image: &Image,
    server: &ServerConfig,
    is_new: bool,
) -> Result<(), MissingAuthorizer> {
    if server.authorizer.is_some() || server.is_authorizer_optional {
        return Ok(());
    }
    let (own, others): (Vec<_>, Vec<_>) =
        published(image).partition(|(id, _)| *id == server.node_id);
    let own = own.first().map(|(_, has)| *has);
    let others = Vec::from_iter(others.into_iter().map(|(_, has)| has));
    let own = own.filter(|has| *has || !is_new);
    evidence(own, &others, !image.acls.is_empty()).map_or(Ok(()), |why| Err(MissingAuthorizer(why)))
}

/// Returns what shows that a broker needs an authorizer. `own` and `others` are what it and the other
/// brokers have published, which older releases and restored clusters have not.
fn evidence(own: Option<bool>, others: &[bool], has_acls: bool) -> Option<&'static str> {
    match own {
        Some(true) => Some("it has run with an authorizer"),
        Some(false) => None,
        None if others.contains(&false) => None,
        None if others.contains(&true) => Some("the cluster's brokers have an authorizer"),
        None => has_acls.then_some("the cluster has ACLs"),
    }
}

/// Returns the registered brokers that enforce no ACLs, although another does.
pub fn brokers_without_authorizer(image: &Image) -> Vec<BrokerId> {
    let is_secured = published(image).any(|(_, has)| has);
    let open = published(image).filter(|(_, has)| is_secured && !has);
    open.map(|(id, _)| id).collect()
}

fn published(image: &Image) -> impl Iterator<Item = (BrokerId, bool)> {
    let files = image.broker_files();
    files.filter_map(|(id, file)| Some((id, file.get(HAS_AUTHORIZER)?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_without_an_authorizer_starts_only_if_it_opens_nothing() {
        for (own, others, has_acls, may_start) in [
            (None, &[][..], false, true),
            (None, &[], true, false),
            (None, &[true, true], false, false),
            (None, &[true, false], true, true),
            (Some(true), &[], false, false),
            (Some(true), &[false, false], false, false),
            (Some(false), &[true, true], true, true),
        ] {
            let found = evidence(own, others, has_acls);
            assert_eq!(found.is_none(), may_start, "{own:?} {others:?} {has_acls}");
        }
    }
}
