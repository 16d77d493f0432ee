//! Tests of the `/metrics` page of a node with every role.

use ottla_gateway::{ApiSnapshot, LATENCY_BUCKETS_SECONDS};

use super::*;

fn page(api: &'static str) -> String {
    let api = ApiSnapshot {
        api,
        requests: 17,
        errors: 0,
        total_seconds: 0.5,
        buckets: [[1; LATENCY_BUCKETS_SECONDS.len() + 1]; _],
    };
    let gateway = GatewaySnapshot {
        apis: vec![api],
        connections: Vec::new(),
        logins: Default::default(),
        connections_opened: 0,
        connections_refused: 0,
        requests_refused: 0,
        idle_closed: 0,
        denials: 0,
        throttles: vec![ottla_gateway::quota::ThrottleSnapshot {
            quota: "producer_byte_rate",
            count: 0,
            total_ms: 0,
        }],
        clients: Default::default(),
        bytes_read: 0,
        bytes_written: 0,
    };
    let config = ottla_config::MetricsConfig {
        exclude_topics: Default::default(),
        exclude_groups: Default::default(),
        partitions_enable: true,
        sample_interval_ms: 1,
        series_max: 1,
    };
    let log_dir = LogDirInfo {
        total_bytes: Some(2),
        usable_bytes: Some(1),
        ..LogDirInfo::default()
    };
    let metrics = NodeMetrics {
        stale_for: None,
        finalized_level: 1,
        open_brokers: Some(0),
        supported_level_max: 1,
        budgets: vec![Default::default()],
        tasks: [("scrubber", Default::default())].into(),
        events: Some(Default::default()),
        recent: Default::default(),
        named: Some(NamedMetrics {
            config,
            local: Some(Default::default()),
            exporter: Some(Default::default()),
        }),
        health: Some((BrokerState::Running, vec![log_dir])),
        probes: ProbeMetrics {
            degradations: Some(Vec::new()),
            ..Default::default()
        },
        started_at_seconds: 1.0,
        certificate_expiries: vec![("SSL".to_owned(), 1)],
        broker: Some(Default::default()),
        groups: Some(Default::default()),
        transactions: Some(Default::default()),
        shares: Some(Default::default()),
        clients: Some(Default::default()),
        gateway: Some(gateway),
        registry: Some(Default::default()),
        remote: Some(RemoteMetrics {
            status: ottla_remote::Status {
                backup: Some(Default::default()),
                ..Default::default()
            },
            ..Default::default()
        }),
        mirrors: vec![Default::default()],
        controller: Some(Default::default()),
    };
    pages::render(metrics).unwrap()
}

/// Returns the metric name and the remainder of each line that starts with `prefix`.
fn headers<'a>(page: &'a str, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    page.lines()
        .filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '))
}

fn value(page: &str, series: &str) -> f64 {
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("no {series} in {page}"))
        .parse()
        .unwrap()
}

#[test]
fn every_published_name_appears_exactly_once() {
    let page = page("Produce");
    let mut names: Vec<&str> = headers(&page, "# TYPE ").map(|(name, _)| name).collect();
    names.sort_unstable();
    assert!(names.is_sorted_by(|a, b| a < b), "duplicate metric name");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/metrics/names.txt");
    if std::env::var_os("OTTLA_WRITE_DOCS").is_some() {
        std::fs::write(path, names.join("\n") + "\n").unwrap();
    }
    let published = std::fs::read_to_string(path).unwrap();
    assert_eq!(
        names,
        published.lines().collect::<Vec<_>>(),
        "dashboards rely on these names; set OTTLA_WRITE_DOCS=1 if the change is intended"
    );
}

#[test]
fn only_counters_end_in_total_and_help_is_a_sentence() {
    let page = page("Produce");
    for (name, kind) in headers(&page, "# TYPE ") {
        assert_eq!(kind == "counter", name.ends_with("_total"), "{name}");
        assert!(!name.ends_with("_total_total"), "{name}");
    }
    for (name, help) in headers(&page, "# HELP ") {
        assert!(help.ends_with('.'), "{name}");
    }
}

#[test]
fn histogram_buckets_are_cumulative() {
    let page = page("Fetch");
    let name = "kafka_network_requestmetrics_totaltime_seconds";
    for (series, expected) in [
        (r#"bucket{request="Fetch",le="0.0001"}"#, 5.0),
        (r#"bucket{request="Fetch",le="1"}"#, 17.0),
        (r#"bucket{request="Fetch",le="+Inf"}"#, 21.0),
        (r#"count{request="Fetch"}"#, 21.0),
        (r#"sum{request="Fetch"}"#, 0.5),
    ] {
        assert_eq!(value(&page, &format!("{name}_{series}")), expected);
    }
}

#[test]
fn the_backup_age_is_infinite_without_a_restore_point() {
    assert!(value(&page("Fetch"), "ottla_backup_age_seconds").is_infinite());
}

#[test]
fn an_unknown_mirror_lag_is_infinite() {
    assert!(value(&page("Fetch"), r#"ottla_mirror_lag_seconds{mirror=""}"#).is_infinite());
}

#[test]
fn label_values_are_escaped() {
    let series = r#"kafka_network_requestmetrics_requests_total{request="a\"b\\c\nd"}"#;
    assert_eq!(value(&page("a\"b\\c\nd"), series), 17.0);
}

#[test]
fn process_metrics_describe_this_process() {
    let page = pages::render(NodeMetrics::default()).unwrap();
    assert!(value(&page, "process_resident_memory_bytes") > 100_000.0);
    assert!(value(&page, "process_threads") >= 1.0);
    assert!(value(&page, "process_open_fds") >= 3.0);
}
