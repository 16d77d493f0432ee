//! Chooses the log directory among a container's volumes.
//!
//! If `log.dirs` is on no volume, a volume at one of the usual data paths is used instead, since
//! nobody mounts one there to leave it empty. Symbolic links from those paths would not work,
//! because a mount replaces the link.
//!
//! # Invariants
//! * A node does not start with an empty directory while one of the searched paths holds Ottla's or
//!   Kafka's data.
//! * A node does not start if that would leave data on a volume that the next container does not
//!   get.
//! * A node does not start with data that the next container does not get, while a volume that is
//!   meant for data stays unused.
//! * A `log.dirs` that is on a volume mounted by the user, or has several entries, is never
//!   replaced.

use std::path::{Path, PathBuf};

use super::mounts::{Kind, Mount, Mounts};
use crate::preflight::KAFKA_DATA;

/// The image's own volume, which is anonymous unless the user mounts one there.
const OWN: &str = "/var/lib/ottla";
/// The data paths of this image and of Kafka's images, in order of preference. Each comes with the
/// highest parent directory at which a mounted volume counts as meant for that path. The Dockerfile
/// creates these paths.
const PATHS: [(&str, &str); 5] = [
    (OWN, OWN),
    ("/var/lib/kafka/data", "/var/lib/kafka"),
    ("/bitnami/kafka/data", "/bitnami"),
    ("/tmp/kraft-combined-logs", "/tmp/kraft-combined-logs"),
    ("/tmp/kafka-logs", "/tmp/kafka-logs"),
];
/// The subdirectories in which a volume has its data, if it was mounted at another of [`PATHS`]
/// before.
const WITHIN: [&str; 3] = ["", "data", "kafka/data"];
/// Mounts below these paths belong to the container engine, or hold configuration, programs or the
/// text logs of Kafka's images. They are never meant for data.
const NOT_FOR_DATA: [&str; 17] = [
    "/bitnami/kafka/config",
    "/dev",
    "/docker-entrypoint-initdb.d",
    "/etc",
    "/mnt/shared/config",
    "/opt/bitnami/kafka/config",
    "/opt/bitnami/kafka/libs",
    "/opt/bitnami/kafka/logs",
    "/opt/kafka/config",
    "/opt/kafka/libs",
    "/opt/kafka/logs",
    "/proc",
    "/run",
    "/sys",
    "/usr/share",
    "/var/log",
    "/var/run",
];

/// Whose data a directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    None,
    Ottla,
    Kafka,
}

/// Why no directory can be used without hiding data.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum VolumeError {
    #[error("directory {0} {KAFKA_DATA}")]
    Kafka(PathBuf),
    #[error("both {0} and {1} hold data: set KAFKA_LOG_DIRS to the one to use")]
    Several(PathBuf, PathBuf),
    #[error(
        "{old} holds data, but the node would use {new}: move the files there. Only if their \
         records are not needed, delete them (those of an anonymous volume with `docker compose up --renew-anon-volumes`)"
    )]
    LeftBehind { old: PathBuf, new: PathBuf },
    #[error(
        "{dir} is on no named volume, so a new container would lose its data, while the volume at \
         {volume} gets none: move that directory onto the volume (KAFKA_LOG_DIRS={volume} for the \
         logs). If the volume is not for data, mount it read-only, or add a volume at {dir}"
    )]
    Unused { dir: PathBuf, volume: PathBuf },
}

pub(super) struct Volumes<F> {
    pub(super) mounts: Mounts,
    /// Returns whose data a directory holds. The directory need not exist.
    pub(super) content: F,
}

impl<F: Fn(&Path) -> Content> Volumes<F> {
    /// Returns the log directories to use. `configured` holds the absolute paths of `log.dirs`, and
    /// is empty if that is not set. `metadata` is the controller's directory, unless it is one of
    /// `configured`.
    pub(super) fn choose(
        &self,
        configured: &[PathBuf],
        metadata: Option<&Path>,
    ) -> Result<Vec<PathBuf>, VolumeError> {
        let volume = match configured {
            [] => self.best_volume(None, metadata)?,
            [dir] if self.users_mount(dir).is_none() => self.best_volume(Some(dir), metadata)?,
            _ => None,
        };
        let dirs = match (volume, configured) {
            (Some(dir), _) => vec![dir],
            (None, []) => vec![OWN.into()],
            (None, _) => configured.to_vec(),
        };
        let holds_data = |dir: &PathBuf| (self.content)(dir) == Content::Ottla;
        let is_used = |dir: &PathBuf| dirs.contains(dir) || Some(dir.as_path()) == metadata;
        let starts_empty = !dirs.iter().any(holds_data);
        let left_behind = configured
            .iter()
            .cloned()
            .chain([OWN.into()])
            .chain(self.places(None))
            .filter(|dir| !is_used(dir) && holds_data(dir))
            .find(|dir| starts_empty || !self.is_durable(dir));
        match left_behind {
            Some(old) => Err(VolumeError::LeftBehind {
                old,
                new: dirs[0].clone(),
            }),
            None => Ok(dirs),
        }
    }

    /// Returns the directories in `dirs` that are not on a durable volume, so that the next
    /// container does not get them.
    pub(super) fn volatile<'a>(&self, dirs: &'a [PathBuf]) -> Vec<&'a PathBuf> {
        dirs.iter().filter(|dir| !self.is_durable(dir)).collect()
    }

    /// Returns the mounted volumes that may be meant for data but contain none of `dirs`: volumes
    /// at the usual data paths and, if some data is on no durable volume, any other writable
    /// volume. A volume with the directory of the `bucket` is in use.
    pub(super) fn unused(&self, dirs: &[PathBuf], bucket: Option<&Path>) -> Vec<&Path> {
        let usual = self.candidates(None);
        let is_volatile = !self.volatile(dirs).is_empty();
        let may_be_for_data = |mount: &Mount| {
            let is_system = NOT_FOR_DATA.iter().any(|dir| mount.point.starts_with(dir));
            usual.iter().any(|(_, volume)| *volume == mount)
                || is_volatile && mount.is_writable && !is_system
        };
        let is_used = |mount| {
            let mut used = dirs.iter().map(PathBuf::as_path).chain(bucket);
            used.any(|dir| self.mounts.holder(dir) == Some(mount))
        };
        self.mounts
            .0
            .iter()
            .filter(|mount| {
                mount.kind == Kind::Durable && may_be_for_data(mount) && !is_used(mount)
            })
            .map(|mount| mount.point.as_path())
            .collect()
    }

    /// Fails if one of `dirs` ends with the container although one of the `unused` volumes is meant for
    /// data: it is at or above a usual data path, or its content `suits_data`. The content is no evidence
    /// against a tmpfs, with which the user has asked for data that does not last.
    pub(super) fn check_unused(
        &self,
        dirs: &[PathBuf],
        unused: &[&Path],
        suits_data: impl Fn(&Path) -> bool,
    ) -> Result<(), VolumeError> {
        let usual = self.candidates(None);
        let is_usual = |volume: &Path| {
            usual.iter().any(|(_, mount)| mount.point == volume)
                || PATHS
                    .iter()
                    .any(|(path, _)| Path::new(path).starts_with(volume))
        };
        for dir in self.volatile(dirs) {
            let holder = self.mounts.holder(dir);
            let is_in_memory = holder.is_some_and(|mount| mount.kind == Kind::Memory);
            let is_for_data =
                |volume: &&&Path| is_usual(volume) || !is_in_memory && suits_data(volume);
            if let Some(volume) = unused.iter().find(is_for_data) {
                return Err(VolumeError::Unused {
                    dir: dir.clone(),
                    volume: volume.to_path_buf(),
                });
            }
        }
        Ok(())
    }

    /// Returns the directory on the user's volumes that holds Ottla's data, or else the most
    /// preferred empty one.
    fn best_volume(
        &self,
        configured: Option<&Path>,
        metadata: Option<&Path>,
    ) -> Result<Option<PathBuf>, VolumeError> {
        let places = self.places(configured);
        let with = |content| {
            places
                .iter()
                .filter(move |dir| (self.content)(dir) == content)
        };
        let is_metadata = |dir: &PathBuf| Some(dir.as_path()) == metadata;
        let has_other_data = with(Content::Ottla).any(|dir| !is_metadata(dir));
        let mut ours = with(Content::Ottla)
            .filter(|dir| !(has_other_data && is_metadata(dir)))
            .cloned();
        match (ours.next(), ours.next(), with(Content::Kafka).next()) {
            (Some(first), Some(second), _) => Err(VolumeError::Several(first, second)),
            (Some(dir), None, _) => Ok(Some(dir)),
            (None, _, Some(dir)) => Err(VolumeError::Kafka(dir.clone())),
            (None, _, None) => Ok(places.first().cloned()),
        }
    }

    /// Returns where data may lie on the user's mounts. The best log directory comes first.
    fn places(&self, configured: Option<&Path>) -> Vec<PathBuf> {
        let mut places: Vec<PathBuf> = Vec::new();
        for (dir, volume) in self.candidates(configured) {
            let within = WITHIN.map(|path| volume.point.join(path).components().collect());
            for place in [dir].into_iter().chain(within) {
                if !places.contains(&place) {
                    places.push(place);
                }
            }
        }
        places
    }

    /// Returns the directories on the user's mounts that could be the log directory, best first.
    fn candidates(&self, configured: Option<&Path>) -> Vec<(PathBuf, &Mount)> {
        let around = PATHS.iter().filter_map(|(path, outermost)| {
            let volume = self.users_mount(Path::new(path))?;
            volume
                .point
                .starts_with(outermost)
                .then(|| (PathBuf::from(path), volume))
        });
        let is_below_a_path = |mount: &&Mount| {
            let mut paths = PATHS
                .iter()
                .map(|(path, _)| Path::new(path))
                .chain(configured);
            let is_below = paths.any(|path| mount.point.starts_with(path) && mount.point != path);
            is_below && mount.kind == Kind::Durable && mount.is_writable
        };
        let below = self.mounts.0.iter().filter(is_below_a_path);
        let below = below.map(|mount| (mount.point.clone(), mount));
        let mut candidates = Vec::from_iter(around.chain(below));
        candidates.sort_by_key(|(_, volume)| volume.kind != Kind::Durable);
        candidates
    }

    fn is_durable(&self, dir: &Path) -> bool {
        let holder = self.mounts.holder(dir);
        holder.is_some_and(|mount| mount.kind == Kind::Durable)
    }

    fn users_mount(&self, dir: &Path) -> Option<&Mount> {
        let holder = self.mounts.holder(dir);
        holder.filter(|mount| mount.kind != Kind::Anonymous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CP: &str = "/var/lib/kafka/data";

    /// Builds volumes from mount points (`~` marks a tmpfs) and from directories with data (`!`
    /// marks Kafka's data).
    fn volumes(mounts: &str, data: &'static str) -> Volumes<impl Fn(&Path) -> Content> {
        let mount = |point: &str, kind| Mount {
            point: point.into(),
            kind,
            is_writable: true,
        };
        let users = mounts
            .split_whitespace()
            .map(|point| match point.strip_prefix('~') {
                Some(point) => mount(point, Kind::Memory),
                None => mount(point, Kind::Durable),
            });
        let mounts = [mount(OWN, Kind::Anonymous)].into_iter().chain(users);
        let content = move |dir: &Path| {
            let mut entries = data.split_whitespace();
            match entries.find(|entry| Path::new(entry.trim_start_matches('!')) == dir) {
                Some(entry) if entry.starts_with('!') => Content::Kafka,
                Some(_) => Content::Ottla,
                None => Content::None,
            }
        };
        let mounts = Mounts(mounts.collect());
        Volumes { mounts, content }
    }

    fn paths(list: &str) -> Vec<PathBuf> {
        list.split_whitespace().map(PathBuf::from).collect()
    }

    #[test]
    fn data_goes_to_the_users_volume_and_unused_volumes_are_reported() {
        let both = "/bitnami /var/lib/kafka/data";
        for (mounts, data, configured, chosen, unused) in [
            ("", "", "", OWN, ""),
            ("", OWN, "", OWN, ""),
            ("", "", "/tmp/logs", "/tmp/logs", ""),
            (OWN, OWN, "", OWN, ""),
            (OWN, "", "/tmp/logs", OWN, ""),
            (OWN, "", "/var/lib/ottla/data", "/var/lib/ottla/data", ""),
            (CP, "", "", CP, ""),
            (CP, "", OWN, CP, ""),
            (CP, "", "/tmp/kraft-combined-logs", CP, ""),
            (both, "/bitnami /var/lib/kafka/data", CP, CP, "/bitnami"),
            (CP, "", "/a /b", "/a /b", CP),
            ("/var/lib/kafka", "", "", CP, ""),
            ("/var/lib/kafka/data/1", "", "", "/var/lib/kafka/data/1", ""),
            ("/logs/1", "", "/logs", "/logs/1", ""),
            ("/bitnami", "", "", "/bitnami/kafka/data", ""),
            ("/bitnami", "/bitnami", "", "/bitnami", ""),
            (OWN, "/var/lib/ottla/data", "", "/var/lib/ottla/data", ""),
            (both, "", "", CP, "/bitnami"),
            (both, "/bitnami/kafka/data", "", "/bitnami/kafka/data", CP),
            (both, "!/bitnami /var/lib/kafka/data", "", CP, "/bitnami"),
            ("/bitnami", "!/bitnami", "/bitnami/new", "/bitnami/new", ""),
            ("/data /etc/kafka/secrets", "", "", OWN, "/data"),
            ("/tmp", "", "", OWN, "/tmp"),
            ("/data /certs", "", "/data/logs", "/data/logs", ""),
            ("~/var/lib/kafka/data", "", "", CP, ""),
            ("~/var/lib/ottla /var/lib/kafka", "", "", CP, ""),
            ("~/tmp /bitnami", "", "/tmp/logs", "/tmp/logs", "/bitnami"),
        ] {
            let volumes = volumes(mounts, data);
            let case = (mounts, data, configured);
            let dirs = volumes.choose(&paths(configured), None).unwrap();
            assert_eq!(dirs, paths(chosen), "{case:?}");
            assert_eq!(volumes.unused(&dirs, None), paths(unused), "{case:?}");
        }
    }

    #[test]
    fn a_node_refuses_to_lose_data_beside_a_volume_that_is_meant_for_it() {
        for (mounts, dirs, refused) in [
            ("/empty", OWN, "/empty"),
            ("/scripts /empty", "/tmp/logs", "/empty"),
            ("/tmp", OWN, "/tmp"),
            (CP, "/a /b", CP),
            ("/a /bitnami", "/a /journal", "/bitnami"),
            ("~/tmp /bitnami", "/tmp/logs", "/bitnami"),
            ("", OWN, ""),
            ("/scripts /var/log/empty /etc/empty /bucket/empty", OWN, ""),
            ("/a /empty /bitnami", "/a", ""),
            ("~/tmp /empty", "/tmp/logs", ""),
        ] {
            let volumes = volumes(mounts, "");
            let dirs = paths(dirs);
            let unused = volumes.unused(&dirs, Some(Path::new("/bucket/empty/a")));
            let checked = volumes.check_unused(&dirs, &unused, |path| path.ends_with("empty"));
            let named = match checked {
                Err(VolumeError::Unused { volume, .. }) => volume,
                other => other.map(|()| PathBuf::new()).unwrap(),
            };
            assert_eq!(named, Path::new(refused), "{mounts}, {dirs:?}");
        }
    }

    #[test]
    fn a_separate_controller_directory_does_not_count_as_abandoned_data() {
        let volumes = volumes("/var/lib/ottla /disk", OWN);
        let chosen = volumes.choose(&paths("/disk"), Some(Path::new(OWN)));
        assert_eq!(chosen, Ok(paths("/disk")));
    }

    #[test]
    fn a_separate_controller_volume_does_not_conflict_with_the_data_volume() {
        let both = "/var/lib/kafka/data /var/lib/kafka/data/meta";
        let metadata = Path::new("/var/lib/kafka/data/meta");
        assert_eq!(
            volumes(both, both).choose(&[], Some(metadata)),
            Ok(paths(CP))
        );
    }

    #[test]
    fn a_node_refuses_to_start_if_it_would_ignore_existing_data() {
        let left = |old: &str| VolumeError::LeftBehind {
            old: old.into(),
            new: CP.into(),
        };
        let kafka = |dir: &str| VolumeError::Kafka(dir.into());
        for (mounts, data, configured, error) in [
            (CP, OWN, "", left(OWN)),
            (CP, OWN, CP, left(OWN)),
            (CP, "/logs", "/logs", left("/logs")),
            // A copy of the data from one volume to the other was interrupted.
            (CP, "/var/lib/ottla /var/lib/kafka/data", "", left(OWN)),
            (CP, "/var/lib/ottla /var/lib/kafka/data", CP, left(OWN)),
            (
                "/var/lib/kafka",
                "/var/lib/kafka",
                CP,
                left("/var/lib/kafka"),
            ),
            ("/bitnami ~/var/lib/kafka", "/bitnami", CP, left("/bitnami")),
            (CP, "!/var/lib/kafka/data", "/tmp/logs", kafka(CP)),
            ("/bitnami", "!/bitnami", "", kafka("/bitnami")),
            (
                "/var/lib/ottla /bitnami",
                "!/bitnami",
                "",
                kafka("/bitnami"),
            ),
            (
                "/bitnami /var/lib/kafka",
                "/bitnami /var/lib/kafka/data",
                "",
                VolumeError::Several(CP.into(), "/bitnami".into()),
            ),
        ] {
            let chosen = volumes(mounts, data).choose(&paths(configured), None);
            assert_eq!(chosen, Err(error), "{mounts}, {data}, {configured}");
        }
    }
}
