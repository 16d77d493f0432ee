//! Tests the start of a cluster whose level is too low.

use std::{collections::BTreeMap, fs, net::TcpListener, time::Duration};

use ottla_config::Sources;
use ottla_controller::{Controller, ControllerListener};
use ottla_types::Level;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;

fn combined_node(dir: &Path, id: usize, controllers: &[String]) -> ServerConfig {
    let controller = &controllers[id - 1];
    let voters = (1..).zip(controllers);
    let voters = Vec::from_iter(voters.map(|(id, address)| format!("{id}@{address}")));
    let sources = Sources {
        overrides: vec![
            "process.roles=broker,controller".to_owned(),
            format!("node.id={id}"),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://{controller}"),
            format!("log.dirs={}", dir.display()),
        ],
        hostname: "here".to_owned(),
        ..Sources::default()
    };
    ServerConfig::load(&sources).unwrap().config
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.clone(), fs::read(path).ok()))
        .collect()
}

async fn start(config: &ServerConfig, socket: &TcpListener, supported: Levels) -> Controller {
    let mut config = crate::wiring::controller_config(config);
    config.supported_levels = supported;
    let listeners = vec![ControllerListener {
        socket: socket.try_clone().unwrap(),
        gate: Default::default(),
    }];
    let started = Controller::start(config, listeners, CancellationToken::new());
    started.await.unwrap()
}

#[tokio::test]
async fn an_old_cluster_is_unchanged_until_every_controller_runs_the_new_version() {
    const OLD: Levels = Levels {
        min: Level::V1,
        max: Level::V1,
    };
    const WAIT: Duration = Duration::from_secs(1);
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let sockets = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = sockets
        .each_ref()
        .map(|socket| socket.local_addr().unwrap().to_string());
    let configs = [1, 2].map(|id| combined_node(dirs[id - 1].path(), id, &addresses));
    let start_node = |index: usize, supported| start(&configs[index], &sockets[index], supported);
    let (first, second) = tokio::join!(start_node(0, OLD), start_node(1, OLD));
    let cluster_id = first.handle().wait_formed().await.unwrap();
    second.handle().wait_formed().await.unwrap();
    first.stop().await;

    let connector = crate::wiring::controller_config(&configs[0]).connector;
    let controllers = addresses.clone().map(|address| (None, address));
    let broker = check_cluster(&connector, &controllers, &cluster_id, None, Levels::STABLE);
    let mut broker = Box::pin(broker);
    assert!(timeout(WAIT, &mut broker).await.is_err());
    let store = dirs[0].path().join(STORE_DIRECTORY);
    let before = contents(&store);
    let mut first = Box::pin(start_node(0, Levels::STABLE));
    assert!(
        timeout(WAIT, &mut first).await.is_err(),
        "beside an old one"
    );
    second.stop().await;
    assert!(
        timeout(WAIT, &mut first).await.is_err(),
        "beside a silent one"
    );
    assert_eq!(contents(&store), before);

    let (first, second) = tokio::join!(first, start_node(1, Levels::STABLE));
    broker.await.unwrap();
    let level = |controller: &Controller| controller.handle().with_image(|image| image.level());
    assert_eq!(level(&first).max(level(&second)), Levels::STABLE.max);
    tokio::join!(first.stop(), second.stop());
}
