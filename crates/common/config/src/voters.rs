//! Parses `controller.quorum.voters`.

use std::{collections::BTreeSet, fmt};

use ottla_types::BrokerId;

use crate::{
    error::ConfigError,
    listeners::{address, parse_address},
    text::split_list,
};

/// A controller of the quorum, as listed in `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The voter's `node.id`.
    pub id: BrokerId,
    pub host: String,
    /// Port of the voter's controller listener.
    pub port: u16,
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, address(&self.host, self.port))
    }
}

/// Reads `1@host:9093,2@host:9093`. A trailing `:directory-id`, as in Kafka's
/// `--initial-controllers`, is ignored.
///
/// # Errors
/// The list is empty, an entry is malformed, a node id occurs twice, or an address has a wildcard
/// host or port 0.
pub fn parse_voters(text: &str) -> Result<Vec<Voter>, ConfigError> {
    const KEY: &str = "controller.quorum.voters";
    const ACCEPTED: &str = "id@host:port, comma separated";
    let mut voters: Vec<Voter> = Vec::new();
    let mut ids = BTreeSet::new();
    for item in split_list(text) {
        let error = |reason: String| ConfigError::new(KEY, item, reason).accepted(ACCEPTED);
        let (id, address) = item
            .split_once('@')
            .ok_or_else(|| error("missing @ after the node id".to_owned()))?;
        let id = id.trim().parse().ok().and_then(BrokerId::new);
        let id = id.ok_or_else(|| error("the node id is not a non-negative integer".to_owned()))?;
        let address = match address.rsplit_once(':') {
            Some((address, directory_id)) if directory_id.len() >= 22 => address,
            _ => address,
        };
        let (host, port) = parse_address(address).map_err(|reason| error(reason.to_string()))?;
        if host.is_empty() || host == "0.0.0.0" || host == "::" {
            return Err(error("other nodes cannot connect to this host".to_owned()));
        }
        if port == 0 {
            return Err(error("other nodes cannot connect to port 0".to_owned()));
        }
        if !ids.insert(id) {
            return Err(error(format!("node id {id} occurs twice")));
        }
        voters.push(Voter { id, host, port });
    }
    if voters.is_empty() {
        let reason = "must name at least one voter";
        return Err(ConfigError::without_value(KEY, reason).accepted(ACCEPTED));
    }
    Ok(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_read_in_order() {
        let voters = parse_voters("1@a:9093, 2@[::1]:9094").unwrap();
        assert_eq!(
            voters[0],
            Voter {
                id: BrokerId(1),
                host: "a".to_owned(),
                port: 9093
            }
        );
        assert_eq!(
            voters[1],
            Voter {
                id: BrokerId(2),
                host: "::1".to_owned(),
                port: 9094
            }
        );
    }

    #[test]
    fn malformed_or_unreachable_voters_are_rejected() {
        for bad in [
            "",
            "a:9093",
            "x@a:9093",
            "-1@a:1",
            "1@0.0.0.0:9093",
            "1@a:0",
            "1@a",
            "1@:1",
        ] {
            let error = parse_voters(bad).unwrap_err();
            assert_eq!(error.key, "controller.quorum.voters", "{bad}");
        }
        assert!(
            parse_voters("1@a:1,1@b:1")
                .unwrap_err()
                .reason
                .contains("twice")
        );
    }
}
