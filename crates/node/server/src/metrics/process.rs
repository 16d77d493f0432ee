//! The standard Prometheus `process_*` metrics, read from `/proc/self`.

use std::{fmt, fs};

use prometheus_client::encoding::DescriptorEncoder;
use rustix::process::{Resource, getrlimit};

use super::encode::{gauge_family, metrics};

/// Encodes the process metrics, omitting those that cannot be read.
pub(super) fn encode(encoder: &mut DescriptorEncoder, started_at_seconds: f64) -> fmt::Result {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    if let Some(stat) = parse_stat(&stat, page_bytes(), ticks_per_second()) {
        metrics! { encoder;
            counter "process_cpu_seconds_total" = stat.cpu_seconds, "User and system CPU time.";
            gauge "process_resident_memory_bytes" = stat.resident_bytes, "Resident memory size.";
            gauge "process_virtual_memory_bytes" = stat.virtual_bytes, "Virtual memory size.";
            gauge "process_threads" = stat.threads, "Number of OS threads.";
        }?;
    }
    if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
        metrics! { encoder;
            gauge "process_open_fds" = descriptors.count(), "Open file descriptors.";
        }?;
    }
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    let bytes = |key: &str| {
        io.lines()
            .find_map(|line| line.strip_prefix(key)?.parse::<u64>().ok())
    };
    if let Some((read, written)) = bytes("read_bytes: ").zip(bytes("write_bytes: ")) {
        metrics! { encoder;
            gauge "kafka_server_kafkaserver_linux_disk_read_bytes" = read,
                "Bytes that this process has read from storage.";
            gauge "kafka_server_kafkaserver_linux_disk_write_bytes" = written,
                "Bytes that this process has written to storage.";
        }?;
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        metrics! { encoder;
            gauge "process_max_fds" = limit, "File descriptor limit; logs use at most half.";
        }?;
    }
    gauge_family(
        encoder,
        "ottla_build_info",
        "Always 1, labelled with the Ottla version.",
        [([("version", env!("CARGO_PKG_VERSION"))], 1_u64)],
    )?;
    metrics! { encoder;
        gauge "process_start_time_seconds" = started_at_seconds, "Start time since the Unix epoch.";
    }
}

/// Returns the average CPU time of the threads whose name starts with `prefix`, or NaN without any.
pub(super) fn average_cpu_seconds(prefix: &str) -> f64 {
    let threads = fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    let seconds: Vec<f64> = threads
        .filter_map(|thread| {
            let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
            let stat = stat.split_once('(')?.1.strip_prefix(prefix)?;
            Some(parse_stat(stat, page_bytes(), ticks_per_second())?.cpu_seconds)
        })
        .collect();
    seconds.iter().sum::<f64>() / seconds.len() as f64
}

struct ProcessStats {
    resident_bytes: u64,
    virtual_bytes: u64,
    cpu_seconds: f64,
    threads: u64,
}

/// Parses `/proc/self/stat`. The command name may contain spaces and parentheses, so fields are
/// counted from its closing parenthesis.
fn parse_stat(stat: &str, page_bytes: u64, ticks_per_second: f64) -> Option<ProcessStats> {
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields: Vec<&str> = after_name.split_ascii_whitespace().collect();
    // `number` is the field number in proc_pid_stat(5); the first field after the command name is
    // 3.
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    Some(ProcessStats {
        resident_bytes: field(24)?.saturating_mul(page_bytes),
        virtual_bytes: field(23)?,
        cpu_seconds: field(14)?.saturating_add(field(15)?) as f64 / ticks_per_second,
        threads: field(20)?,
    })
}

fn page_bytes() -> u64 {
    u64::try_from(rustix::param::page_size()).unwrap_or(4096)
}

fn ticks_per_second() -> f64 {
    u32::try_from(rustix::param::clock_ticks_per_second()).map_or(100.0, f64::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_fields_are_counted_from_the_end_of_the_command_name() {
        let stat = "7 (a) b) S 1 1 1 0 -1 0 0 0 0 0 150 50 0 0 20 0 9 0 0 4096000 500 0";
        let stats = parse_stat(stat, 4096, 100.0).unwrap();
        assert_eq!(stats.resident_bytes, 2_048_000);
        assert_eq!(stats.virtual_bytes, 4_096_000);
        assert_eq!(stats.cpu_seconds, 2.0);
        assert_eq!(stats.threads, 9);
    }
}
