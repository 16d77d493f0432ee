//! The addresses and the configuration of the nodes that a run starts.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
};

use ottla_config::{ServerConfig, Sources};

use super::relay::Forward;
use crate::error::{ChaosError, Context, Result};

/// The range of a run's first port. It is below the ephemeral ports, which the kernel could give to
/// another socket while a node is down.
const FIRST_PORTS: Range<u16> = 20_000..28_000;
const PORTS_PER_NODE: u16 = 8;
pub(super) const NODES_MAX: u16 = 9;
const ATTEMPTS: usize = 20;

/// The configs that the user cannot override: the nodes would collide, bypass the injected faults,
/// or write outside the run's directory.
const FIXED_KEYS: [&str; 15] = [
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "http.listener",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "ottla.schema.registry.listener",
    "process.roles",
];

/// The configuration that a run wants for the nodes that it starts.
pub(crate) struct Setup {
    pub(crate) overrides: Vec<(String, String)>,
    /// The number of log directories of each node.
    pub(crate) log_dirs: u8,
    /// Whether the nodes have a second client listener, named `SASL`.
    pub(crate) has_sasl: bool,
    pub(crate) has_registry: bool,
}

/// A block of ports on a loopback address that no other run uses.
pub(super) struct Layout {
    count: u16,
    first: SocketAddr,
    /// Reserves the block of ports against other runs, by staying bound to `first` for as long as
    /// the run lasts.
    _reservation: TcpListener,
}

pub(super) struct Addresses {
    pub(super) client: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) sasl: SocketAddr,
    pub(super) registry: SocketAddr,
    pub(super) inter_broker: Forward,
    pub(super) controller: Forward,
}

impl Layout {
    pub(super) fn reserve(count: u16) -> Result<Layout> {
        let mut reserved = Layout::try_reserve(count);
        for _ in 1..ATTEMPTS {
            reserved = reserved.or_else(|_| Layout::try_reserve(count));
        }
        reserved.context("find free loopback ports")
    }

    fn try_reserve(count: u16) -> io::Result<Layout> {
        let part = || rand::random_range(1..255);
        let host = Ipv4Addr::new(127, part(), part(), part());
        let first = SocketAddr::from((host, rand::random_range(FIRST_PORTS)));
        let reservation = TcpListener::bind(first)?;
        // Try every port, because another program may listen on one of them on the wildcard
        // address.
        for offset in 1..=count * PORTS_PER_NODE {
            TcpListener::bind((host, first.port() + offset))?;
        }
        Ok(Layout {
            count,
            first,
            _reservation: reservation,
        })
    }

    /// Returns the addresses of the node `id`. Node ids start at 1.
    pub(super) fn addresses(&self, id: u16) -> Addresses {
        let at =
            |kind| SocketAddr::new(self.first.ip(), self.first.port() + kind * self.count + id);
        let forward = |kind| Forward {
            advertised: at(kind),
            bound: at(kind + 1),
        };
        Addresses {
            client: at(0),
            http: at(1),
            inter_broker: forward(2),
            controller: forward(4),
            sasl: at(6),
            registry: at(7),
        }
    }

    /// Returns the node's settings as `KEY=VALUE`. Of two values for a key, the later one applies.
    pub(super) fn settings(&self, id: u16, log_dirs: &str, setup: &Setup) -> Result<Vec<String>> {
        let overrides = &setup.overrides;
        let is_fixed = |(key, _): &&(String, String)| FIXED_KEYS.contains(&key.trim());
        if let Some((key, _)) = overrides.iter().find(is_fixed) {
            return Err(ChaosError(format!(
                "{key} cannot be overridden, because the run sets it for each node"
            )));
        }
        let voter = |id| format!("{id}@{}", self.addresses(id).controller.advertised);
        let voters: Vec<String> = (1..=self.count).map(voter).collect();
        let Addresses {
            client,
            http,
            sasl,
            registry,
            inter_broker: Forward { advertised, bound },
            controller,
        } = self.addresses(id);
        let controller = controller.bound;
        let sasl = if setup.has_sasl {
            format!(",SASL://{sasl}")
        } else {
            String::new()
        };
        let mut settings = vec![
            "process.roles=broker,controller".to_owned(),
            format!("node.id={id}"),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("listeners=PLAINTEXT://{client}{sasl},INTERNAL://{bound},CONTROLLER://{controller}"),
            format!("advertised.listeners=PLAINTEXT://{client}{sasl},INTERNAL://{advertised}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"
                .to_owned(),
            "inter.broker.listener.name=INTERNAL".to_owned(),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("http.listener={http}"),
            format!("log.dirs={log_dirs}"),
            format!("default.replication.factor={}", self.count.min(3)),
            format!("min.insync.replicas={}", if self.count < 3 { 1 } else { 2 }),
            "group.initial.rebalance.delay.ms=0".to_owned(),
        ];
        if setup.has_registry {
            settings.push(format!("ottla.schema.registry.listener={registry}"));
        }
        settings.extend(
            overrides
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        );
        check(&settings)?;
        Ok(settings)
    }
}

/// Fails if a node would ignore one of the settings. A node only logs a warning then, and the run
/// would pass without testing that setting.
fn check(settings: &[String]) -> Result {
    let sources = Sources {
        overrides: settings.to_vec(),
        ..Sources::default()
    };
    let loaded = ServerConfig::load(&sources).context("configure the nodes")?;
    let ignored = loaded.ignored.into_iter().next();
    ignored.map_or(Ok(()), Err).context("configure the nodes")
}
