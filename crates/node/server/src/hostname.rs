//! Looks up the host name to advertise for listeners that specify no host.

/// Returns this machine's host name, or `localhost` if none is set.
pub fn hostname() -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    if name.is_empty() || name == "(none)" {
        "localhost".to_owned()
    } else {
        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        qualified(&name, &hosts).unwrap_or(&name).to_owned()
    }
}

/// Returns the fully qualified form of `name` in a hosts file. Kafka advertises that canonical
/// name, and in a Kubernetes StatefulSet other pods can resolve no other name.
fn qualified<'a>(name: &str, hosts: &'a str) -> Option<&'a str> {
    hosts.lines().find_map(|line| {
        let mut names = line.split('#').next()?.split_whitespace().skip(1);
        let canonical = names.next()?;
        let extends = canonical.strip_prefix(name)?.starts_with('.');
        (extends && names.any(|alias| alias == name)).then_some(canonical)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_advertised_under_its_qualified_name() {
        let hosts = "127.0.0.1 localhost box\n#10.0.0.9 k-0.old k-0\n10.0.0.1\tk-0.k.svc\tk-0\n";
        assert_eq!(qualified("k-0", hosts), Some("k-0.k.svc"));
        assert_eq!(qualified("box", hosts), None);
    }
}
