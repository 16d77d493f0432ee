//! The directories that are mounted into a container, from `/proc/self/mountinfo`.

use std::path::{Path, PathBuf};

/// How long the content of a mount lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A named volume or a directory of the host, which the next container gets too.
    Durable,
    /// A volume that the engine created for this container.
    Anonymous,
    /// A tmpfs.
    Memory,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mount {
    pub(super) point: PathBuf,
    pub(super) kind: Kind,
    pub(super) is_writable: bool,
}

/// The mounted directories except for the root, in the kernel's order.
pub(super) struct Mounts(pub(super) Vec<Mount>);

impl Mounts {
    /// Reads the format of proc_pid_mountinfo(5), and leaves out mounts of single files.
    pub(super) fn parse(table: &str, is_directory: impl Fn(&Path) -> bool) -> Mounts {
        let mounts = table.lines().filter_map(parse_line);
        let is_listed = |mount: &Mount| mount.point != Path::new("/") && is_directory(&mount.point);
        Mounts(mounts.filter(is_listed).collect())
    }

    /// Returns the mount that contains `path`, which need not exist.
    pub(super) fn holder(&self, path: &Path) -> Option<&Mount> {
        let holders = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        holders.max_by_key(|mount| mount.point.components().count())
    }
}

fn parse_line(line: &str) -> Option<Mount> {
    let (own, file_system) = line.split_once(" - ")?;
    let mut fields = own.split(' ').skip(3);
    let source = fields.next()?;
    let point = fields.next()?;
    let options = fields.next()?;
    // Docker, Podman and containerd name an anonymous volume by 64 hexadecimal digits.
    let name = source.trim_end_matches("/_data").rsplit('/').next()?;
    let kind = if name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Kind::Anonymous
    } else if file_system.starts_with("tmpfs ") && source == "/" {
        Kind::Memory
    } else {
        Kind::Durable
    };
    Some(Mount {
        point: point.replace("\\040", " ").into(),
        kind,
        is_writable: options.split(',').any(|option| option == "rw"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_classified_as_durable_anonymous_or_memory() {
        let id = "0f".repeat(32);
        let table = format!(
            "1 0 0:44 / / rw master:2 - overlay overlay rw
2 1 8:0 /var/lib/docker/volumes/{id}/_data /a rw,relatime - ext4 /dev/sda rw
3 1 8:0 /var/lib/docker/volumes/shop_data/_data /a/b\\040c ro shared:1 - ext4 /dev/sda rw
4 1 8:0 /var/lib/docker/containers/{id}/hosts /etc/hosts rw - ext4 /dev/sda rw
5 1 0:47 / /tmp rw - tmpfs tmpfs rw
malformed"
        );
        let mounts = Mounts::parse(&table, |path| !path.ends_with("hosts"));
        let found = |path| {
            let mount = mounts.holder(Path::new(path))?;
            Some((mount.kind, mount.is_writable))
        };
        assert_eq!(found("/a/b"), Some((Kind::Anonymous, true)));
        assert_eq!(found("/a/b c/d"), Some((Kind::Durable, false)));
        assert_eq!(found("/tmp"), Some((Kind::Memory, true)));
        assert_eq!(found("/etc/hosts"), None);
    }
}
