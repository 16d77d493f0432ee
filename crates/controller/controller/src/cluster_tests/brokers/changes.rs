//! Tests of when the controller responds to commands (guarantee `consistent-metadata`), and of
//! elections that race with reconnects.

use super::*;

#[tokio::test]
async fn an_admin_response_waits_until_brokers_have_the_change() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let active = net.active().await;
    let mut image = Image::default();
    let mut updates = subscribe(&net, active, 0).await;
    let broker = Broker::register(&net, 11, "127.0.0.1:1").await;
    follow(&mut updates, &mut image, |image| {
        is_fenced(image, BrokerId(11)) == Some(true)
    })
    .await;
    let mut session = broker.connect_at(&net, active, image.index).await;
    session.unfenced().await;

    let change = net.execute(create_topic("t", 1));
    tokio::pin!(change);
    let early = tokio::time::timeout(Duration::from_millis(100), &mut change).await;
    assert!(early.is_err(), "the broker has not said that it knows");
    let knows = broker.beat(u64::MAX >> 1, true, false);
    session.heartbeats.send(knows).await.unwrap();
    change.await;
    // A broker that does not catch up delays the response only briefly.
    let knows_no_more = broker.beat(image.index, true, false);
    session.heartbeats.send(knows_no_more).await.unwrap();
    let late = tokio::time::timeout(LIMIT, net.execute(create_topic("u", 1))).await;
    assert!(late.is_ok());
}

/// Election candidates are fixed when a command is proposed. A broker that reconnects before the
/// commit must still be elected afterwards (guarantee `recovery-after-faults`).
#[tokio::test]
async fn a_broker_that_connects_while_an_election_is_being_committed_is_elected_afterwards() {
    let mut net = TestQuorum::new(1);
    net.configure(|config| {
        config.session_grace = LIMIT;
        config.session_timeout = LIMIT;
    });
    net.start_all().await;
    let active = net.active().await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let one = Broker::register(&net, 11, &address).await;
    let two = Broker::register(&net, 12, &address).await;
    let mut first = one.connect(&net, active).await;
    let mut second = two.connect(&net, active).await;
    first.unfenced().await;
    second.unfenced().await;
    net.execute(create_topic("t", 1)).await;
    let handle = net.handle(active);
    let leader = || {
        let leader = |image: &Image| image.partitions().next()?.1.leader();
        handle.cluster.read(|image, _| leader(image))
    };
    let led = leader().unwrap();
    let (leads, follows, own, broken) = if led == one.id {
        (one, two, first, second)
    } else {
        (two, one, second, first)
    };
    drop(broken);
    while handle.sessions.live().contains(&follows.id) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    // The partition leader registers again while a slow controller disk delays the commit.
    drop(own);
    while handle.sessions.live().contains(&leads.id) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let again = net.execute(Command::RegisterBroker(Registration {
        replaces: Some(leads.epoch),
        ..registration(leads.id, &address)
    }));
    let back = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        follows.connect(&net, active).await
    };
    let stall = handle.quorum.stall(Duration::from_millis(600));
    let (_, _session, ()) = tokio::join!(again, back, stall);
    let elected = async {
        while leader() != Some(follows.id) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let elected = tokio::time::timeout(LIMIT / 3, elected).await;
    assert!(
        elected.is_ok(),
        "the reconnected ISR member was not elected"
    );
    net.stop_all().await;
}

/// A machine that loses power closes no connection, so its old heartbeat stream is still open when
/// its broker registers again.
#[tokio::test]
async fn a_new_registration_is_rejected_only_if_the_old_process_sends_another_heartbeat() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    let active = net.active().await;
    let broker = Broker::register(&net, 11, "127.0.0.1:1").await;
    let mut session = broker.connect(&net, active).await;
    session.unfenced().await;
    let again = || {
        net.execute(Command::RegisterBroker(Registration {
            replaces: Some(broker.epoch),
            ..registration(broker.id, "127.0.0.1:1")
        }))
    };
    let beating = async {
        loop {
            let beat = broker.beat(1, true, false);
            session.heartbeats.send(beat).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = beating => {}
        (_, outcome) = again() => assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}"),
    }
    assert!(matches!(again().await.1, Outcome::Registered { .. }));
    net.stop_all().await;
}

#[tokio::test]
async fn a_shutdown_after_the_majority_is_lost_does_not_reach_the_log() {
    let mut net = TestQuorum::new(3);
    net.start_all().await;
    let broker = Broker::register(&net, 7, "127.0.0.1:1").await;
    let active = net.active().await;
    let mut session = broker.connect(&net, active).await;
    session.unfenced().await;
    for id in net.followers(active) {
        net.kill(id).await;
    }
    let stopping = broker.beat(u64::MAX >> 1, true, true);
    // The stream ends with the leadership, which may be over already.
    let _ = session.heartbeats.send(stopping).await;
    session.receives(|_| false).await;
    net.stop_all().await;
    let survivor = crate::Survivor::inspect(net.config(active)).await.unwrap();
    assert!(!survivor.image().brokers[&broker.id].in_controlled_shutdown);
}
