//! Makes sure that a node with a configuration for ZooKeeper mode is the only broker.
//!
//! The node holds an ephemeral znode in that ZooKeeper as a lock for as long as it runs, and
//! watches for Kafka brokers there. Ottla stores nothing else in ZooKeeper.
//!
//! Letting only broker 1 start would refuse the many single brokers with id 0 or no id. A quorum
//! cannot be formed through ZooKeeper, which does not know how many voters to wait for.
//!
//! # Invariants
//! * A node starts only with the lock, or as broker 1 if ZooKeeper does not respond. Ids are
//!   unique, so at most one broker of a cluster starts without the lock.
//! * Broker 1 waits for a ZooKeeper on another host until the brokers that started with it have
//!   given up, so none of them gets the lock beside it.
//! * A node stops if it sees another broker for longer than a dead broker's session could last.

mod session;

use std::{io, net::SocketAddr, sync::mpsc, time::Duration};

use tokio::{sync::watch, time::Instant};
use tracing::{info, warn};

use ottla_config::{ServerConfig, ZooKeeperConfig};

use self::session::Session;
use crate::exit::ExitReason;

/// The interval between requests, which also keep the session alive.
const ROUND: Duration = Duration::from_millis(500);
/// For how long another broker must be registered in ZooKeeper before this node stops. The session
/// of a killed Kafka broker lasts 18 s.
const RIVAL_LIMIT: Duration = Duration::from_secs(25);
/// How long a node waits for a ZooKeeper that starts at the same time.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);
/// How long a stopping node waits for its session to close.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// Whether this node is the only broker, according to ZooKeeper's last response.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LockState {
    NotAsked,
    /// ZooKeeper did not respond, for this reason.
    Unknown(String),
    Alone,
    /// Another broker uses this ZooKeeper, or did until a moment ago.
    Rival,
    /// The other broker has stayed for longer than [`RIVAL_LIMIT`], so this node must stop. This
    /// state is final.
    Lost,
}

/// The lock in ZooKeeper that makes this node the only broker. A dedicated thread acquires and
/// holds it.
pub(crate) struct ZooKeeperLock {
    config: ZooKeeperConfig,
    state: watch::Receiver<LockState>,
    /// Dropping this sender stops the thread that holds the lock.
    stop: mpsc::SyncSender<()>,
}

impl ZooKeeperLock {
    /// Starts to ask ZooKeeper. Returns `None` if the node is not configured for ZooKeeper mode.
    pub(crate) fn start(server: &ServerConfig) -> Result<Option<ZooKeeperLock>, ExitReason> {
        let Some(config) = server.zookeeper.clone() else {
            return Ok(None);
        };
        warn!(
            zookeeper = config.server,
            "the configuration is for ZooKeeper mode: running as a single node, if ZooKeeper \
             knows of no other broker"
        );
        let (report, state) = watch::channel(LockState::NotAsked);
        let (stop, stopped) = mpsc::sync_channel(0);
        let own = config.clone();
        std::thread::Builder::new()
            .name("zookeeper".to_owned())
            .spawn(move || keep(&own, &report, &stopped))
            .map_err(|error| ExitReason::Start(format!("start a thread: {error}")))?;
        Ok(Some(ZooKeeperLock {
            config,
            state,
            stop,
        }))
    }

    /// Waits until the node may start. Fails if there is another broker, or if that stays unknown.
    pub(crate) async fn granted(&self) -> Result<(), ExitReason> {
        let mut changes = self.state.clone();
        let began = Instant::now();
        loop {
            let state = changes.borrow_and_update().clone();
            match (state, self.config.is_broker_1) {
                (LockState::Alone, _) => return Ok(()),
                // Testcontainers names a ZooKeeper in the broker's own container, which has none.
                (LockState::Unknown(_), true)
                    if is_loopback(&self.config.server) || began.elapsed() >= SILENCE_LIMIT =>
                {
                    return Ok(());
                }
                (LockState::Lost, _) => return Err(ExitReason::Config(self.rival_message())),
                (LockState::Unknown(error), false) if began.elapsed() >= SILENCE_LIMIT => {
                    let ZooKeeperConfig { server, advice, .. } = &self.config;
                    return Err(ExitReason::Config(format!(
                        "ZooKeeper at {server} does not say whether there are other brokers \
                         ({error}). Start it, or set broker.id=1 (KAFKA_BROKER_ID=1) on the only \
                         broker, or do without it. {advice}"
                    )));
                }
                (LockState::NotAsked | LockState::Unknown(_) | LockState::Rival, _) => {}
            }
            if let Ok(Err(_)) = tokio::time::timeout(ROUND, changes.changed()).await {
                return Err(ExitReason::Config(self.lost().await));
            }
        }
    }

    /// Waits until the node must stop, and returns the reason.
    pub(crate) async fn lost(&self) -> String {
        let mut changes = self.state.clone();
        let lost = changes.wait_for(|state| *state == LockState::Lost);
        match lost.await {
            Ok(_) => self.rival_message(),
            Err(_) => "the thread that asks ZooKeeper for other brokers has failed".to_owned(),
        }
    }

    /// Releases the lock, so that the next start need not wait for the ZooKeeper session to expire.
    pub(crate) async fn release(mut self) {
        drop(self.stop);
        let ended = async { while self.state.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(CLOSE_LIMIT, ended).await;
    }

    fn rival_message(&self) -> String {
        let ZooKeeperConfig { server, advice, .. } = &self.config;
        format!(
            "another broker uses ZooKeeper at {server}. Ottla forms no cluster through ZooKeeper, \
             so each would be a cluster of its own. {advice}"
        )
    }
}

/// Returns whether `host:port` is a loopback address.
fn is_loopback(server: &str) -> bool {
    let address = server.parse::<SocketAddr>();
    server.starts_with("localhost:") || address.is_ok_and(|address| address.ip().is_loopback())
}

/// A ZooKeeper session, and whether it holds the lock.
struct Contact {
    session: Session,
    has_lock: bool,
}

fn keep(config: &ZooKeeperConfig, report: &watch::Sender<LockState>, stop: &mpsc::Receiver<()>) {
    let mut contact = None;
    let mut rival_since = None;
    loop {
        let state = match is_alone(config, &mut contact) {
            Ok(true) => {
                rival_since = None;
                LockState::Alone
            }
            Ok(false) if rival_since.get_or_insert_with(Instant::now).elapsed() < RIVAL_LIMIT => {
                LockState::Rival
            }
            Ok(false) => LockState::Lost,
            Err(error) => {
                // Restart the timer after an error: a restarted ZooKeeper restores this node's old
                // session, which looks like another broker until it expires.
                contact = None;
                rival_since = None;
                LockState::Unknown(error.to_string())
            }
        };
        let before = report.send_replace(state.clone());
        if std::mem::discriminant(&before) != std::mem::discriminant(&state) {
            log(&state);
        }
        if state == LockState::Lost
            || stop.recv_timeout(ROUND) != Err(mpsc::RecvTimeoutError::Timeout)
        {
            break;
        }
    }
    if let Some(contact) = contact {
        contact.session.close();
    }
}

fn is_alone(config: &ZooKeeperConfig, contact: &mut Option<Contact>) -> io::Result<bool> {
    let Contact { session, has_lock } = match contact {
        Some(contact) => contact,
        None => contact.insert(Contact {
            session: Session::open(&config.server)?,
            has_lock: false,
        }),
    };
    if !*has_lock {
        // Create the lock's znode at the root, because the chroot need not exist.
        let chroot = config.chroot.replace('%', "%25").replace('/', "%2F");
        *has_lock = session.create_ephemeral(&format!("/ottla-single-node{chroot}"))?;
    }
    Ok(!session.has_children(&format!("{}/brokers/ids", config.chroot))? && *has_lock)
}

fn log(state: &LockState) {
    match state {
        LockState::Unknown(error) => warn!(
            error,
            "ZooKeeper does not respond, so other brokers cannot be ruled out"
        ),
        LockState::Alone => info!("ZooKeeper knows of no other broker"),
        LockState::Rival => warn!(
            "ZooKeeper knows of another broker: this node stops unless that one's session expires"
        ),
        LockState::NotAsked | LockState::Lost => {}
    }
}
