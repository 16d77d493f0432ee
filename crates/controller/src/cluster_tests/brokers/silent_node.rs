//! Tests of a node that falls silent while it has the active controller.

use ottla_metadata::Image;
use ottla_types::BrokerId;

use super::{Broker, LIMIT, TestQuorum, follow, is_fenced, subscribe};

#[tokio::test]
async fn c9_only_the_broker_of_a_silent_controller_is_fenced_before_a_session_is_over() {
    let mut net = TestQuorum::new(3);
    net.configure(|config| {
        config.is_session_adaptive = true;
        (config.session_grace, config.session_timeout) = (LIMIT * 10, LIMIT * 10);
    });
    let _ports = [1, 2, 3].map(|id| net.keep_port_open(id));
    net.start_all().await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for id in 1..=3 {
        let broker = Broker::register(&net, id, &address).await;
        let mut session = broker.connect(&net, net.active().await).await;
        session.unfenced().await;
    }
    let first = net.active().await;
    net.kill(first).await;
    let active = net.active().await;
    let mut image = Image::default();
    let mut updates = subscribe(&net, active, 0).await;
    follow(&mut updates, &mut image, |image| {
        is_fenced(image, BrokerId(first)) == Some(true)
    })
    .await;
    assert_eq!(net.handle(active).metrics().broker_fencings, 1);
    net.stop_all().await;
}
