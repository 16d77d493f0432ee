//! Gives a copy of a container the security options and resource limits of its original.

use std::{fs, path::Path};

use serde_json::Value;

use super::docker::{items, text};
use crate::error::{Context, Result};

/// Fields of `HostConfig` with a number, a text or a list of texts, and the options that set them.
const FIELDS: [(&str, &str); 12] = [
    ("CapDrop", "cap-drop"),
    ("CapAdd", "cap-add"),
    ("GroupAdd", "group-add"),
    ("Runtime", "runtime"),
    ("Memory", "memory"),
    ("MemorySwap", "memory-swap"),
    ("MemoryReservation", "memory-reservation"),
    ("CpuPeriod", "cpu-period"),
    ("CpuQuota", "cpu-quota"),
    ("CpuShares", "cpu-shares"),
    ("CpusetCpus", "cpuset-cpus"),
    ("PidsLimit", "pids-limit"),
];
const NANO: u64 = 1_000_000_000;

/// Returns the options of `docker create` for the `HostConfig` of `docker inspect`. That has the
/// content of a seccomp profile, whereas the option takes a file, so it is written to `profile`.
pub(super) fn options(host_config: &Value, profile: &Path) -> Result<Vec<String>> {
    let mut options = Vec::new();
    for (field, option) in FIELDS {
        let found = values(&host_config[field]);
        options.extend(found.iter().map(|value| format!("--{option}={value}")));
    }
    if let Some(cpus) = host_config["NanoCpus"].as_u64().filter(|cpus| *cpus > 0) {
        options.push(format!("--cpus={}.{:09}", cpus / NANO, cpus % NANO));
    }
    for limit in items(&host_config["Ulimits"]) {
        let name = text(&limit["Name"]);
        options.push(format!(
            "--ulimit={name}={}:{}",
            limit["Soft"], limit["Hard"]
        ));
    }
    if host_config["ReadonlyRootfs"] == true {
        options.push("--read-only".to_owned());
    }
    for (path, flags) in host_config["Tmpfs"].as_object().into_iter().flatten() {
        options.push(format!("--tmpfs={path}:{}", text(flags)));
    }
    for option in items(&host_config["SecurityOpt"]).map(text) {
        match option.strip_prefix("seccomp=") {
            Some(content) if content.starts_with('{') => {
                fs::write(profile, content).context("write a temporary file")?;
                options.push(format!("--security-opt=seccomp={}", profile.display()));
            }
            Some(_) | None => options.push(format!("--security-opt={option}")),
        }
    }
    Ok(options)
}

/// Returns the values of a field. Docker shows an unset one as null, 0 or an empty text.
fn values(field: &Value) -> Vec<String> {
    match field {
        Value::Array(list) => list.iter().flat_map(values).collect(),
        Value::String(value) if !value.is_empty() => vec![value.clone()],
        Value::Number(value) if value.as_i64() != Some(0) => vec![value.to_string()],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_copy_gets_the_restrictions_that_are_set() {
        let host_config = json!({
            "CapDrop": ["ALL"], "CapAdd": null, "Memory": 1024, "MemorySwap": -1, "CpuQuota": 0,
            "CpusetCpus": "", "NanoCpus": 1_050_000_000, "ReadonlyRootfs": true,
            "Ulimits": [{"Name": "nofile", "Soft": 10, "Hard": 20}], "Tmpfs": {"/tmp": "size=1m"},
            "SecurityOpt": ["no-new-privileges:true", "seccomp={}"],
        });
        let profile = tempfile::NamedTempFile::new().unwrap();
        let expected = format!(
            "--cap-drop=ALL --memory=1024 --memory-swap=-1 --cpus=1.050000000 \
             --ulimit=nofile=10:20 --read-only --tmpfs=/tmp:size=1m \
             --security-opt=no-new-privileges:true --security-opt=seccomp={}",
            profile.path().display()
        );
        let found = options(&host_config, profile.path()).unwrap();
        assert_eq!(found.join(" "), expected);
        assert_eq!(fs::read_to_string(profile.path()).unwrap(), "{}");
    }
}
