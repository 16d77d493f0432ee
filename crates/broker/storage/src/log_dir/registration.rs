//! The file that records the broker's last registration, so that the controller can recognize an
//! older copy of the directory (guarantee `stale-disks-detected`).
//!
//! Unlike the clean-shutdown marker it is never removed, so it also identifies a crashed broker.

use ottla_format::REGISTRATION;
use ottla_types::BrokerEpoch;

use super::{LogDir, SMALL_BYTES_MAX};
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::read_small_file;

const FILE: &str = "ottla-registration";

impl LogDir {
    /// Durably records the epoch of a registration.
    ///
    /// # Errors
    /// Fails if the directory cannot be written; it then holds this epoch or the previous one.
    pub fn record_registration(&self, epoch: BrokerEpoch) -> Result<(), DiskError> {
        let state = &self.state;
        state.replace_file(&state.path.join(FILE), &encode(epoch))?;
        state.sync_dir(&state.path)
    }
}

/// Reads the recorded broker epoch. A corrupt file counts as missing, which at worst makes the
/// broker's replicas ineligible for leadership.
pub(super) fn read(state: &DirState) -> Result<Option<BrokerEpoch>, DiskError> {
    let path = state.path.join(FILE);
    let bytes = read_small_file(&*state.files, &path, SMALL_BYTES_MAX);
    Ok(state
        .check_read("read", &path, bytes)?
        .as_deref()
        .and_then(decode))
}

fn encode(epoch: BrokerEpoch) -> Vec<u8> {
    REGISTRATION.seal(epoch.to_string().as_bytes())
}

fn decode(bytes: &[u8]) -> Option<BrokerEpoch> {
    BrokerEpoch::new(REGISTRATION.open_text(bytes).ok()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use ottla_types::BrokerId;

    use super::*;
    use crate::files::testing::{Faults, MemFiles};

    #[test]
    fn a_power_loss_leaves_either_the_previous_or_the_new_broker_epoch() {
        let open = |files| LogDir::open(Path::new("/data"), BrokerId(1), Arc::new(files)).unwrap();
        let [old, new] = [7, 12].map(BrokerEpoch::saturating);
        for seed in 0..100 {
            let files = MemFiles::new();
            let (dir, _) = open(files.clone());
            dir.record_registration(old).unwrap();
            files.set_faults(Faults {
                calls_left: Some(seed % 10),
                ..Faults::default()
            });
            let failed = dir.record_registration(new).is_err();
            let found = open(files.after_power_loss(seed)).1.recorded_broker_epoch;
            assert!(
                found == Some(new) || failed && found == Some(old),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn corrupt_file_yields_no_epoch() {
        let bytes = encode(BrokerEpoch::saturating(42));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None, "byte {at}");
        }
    }

    #[test]
    fn golden_file() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "ottla-registration",
            &encode(BrokerEpoch::saturating(42)),
        );
    }
}
