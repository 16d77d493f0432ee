//! Tests the refusal of a cluster whose level is too low.

use std::{collections::BTreeMap, fs, net::TcpListener};

use ottla_config::Sources;
use ottla_controller::{Controller, ControllerListener};
use ottla_types::Level;
use tokio_util::sync::CancellationToken;

use super::*;

const ADVICE: &str = "upgrade the cluster to Ottla 0.3.0, and finalize level 2";

fn combined_node(dir: &Path, controller: &str) -> ServerConfig {
    let sources = Sources {
        overrides: vec![
            "process.roles=broker,controller".to_owned(),
            "node.id=1".to_owned(),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("controller.quorum.voters=1@{controller}"),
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

#[tokio::test]
async fn brokers_and_controllers_refuse_a_cluster_at_level_1() {
    let dir = tempfile::tempdir().unwrap();
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let config = combined_node(dir.path(), &address);
    let mut old = crate::wiring::controller_config(&config);
    old.supported_levels = Levels {
        min: Level::V1,
        max: Level::V1,
    };
    let connector = old.connector.clone();
    let listeners = vec![ControllerListener {
        socket,
        gate: Default::default(),
    }];
    let started = Controller::start(old, listeners, CancellationToken::new());
    let controller = started.await.unwrap();
    let cluster_id = controller.handle().wait_formed().await.unwrap();

    let controllers = [(None, address)];
    let checked = check_cluster(&connector, &controllers, &cluster_id, None, Levels::STABLE).await;
    let refusal = checked.unwrap_err().to_string();
    assert!(refusal.contains(ADVICE), "{refusal}");

    controller.stop().await;
    let store = dir.path().join(STORE_DIRECTORY);
    let before = [contents(dir.path()), contents(&store)];
    let Err(ExitReason::Start(refusal)) = Preflight::check(&config) else {
        panic!("the store was accepted");
    };
    assert!(refusal.contains(ADVICE), "{refusal}");
    assert_eq!([contents(dir.path()), contents(&store)], before);
}
