//! Tests of brokers that belong to another cluster.

use ottla_metadata::{Command, CommandError, Outcome, Registration};
use ottla_rpc::controller::{ExecuteRequest, execute_reply};
use ottla_types::BrokerId;

use super::{TestQuorum, registration};

#[tokio::test]
async fn a_broker_of_another_cluster_gets_inconsistent_cluster_id() {
    let mut net = TestQuorum::new(1);
    net.start_all().await;
    net.active().await;
    let register = |cluster_id: Option<&str>| ExecuteRequest {
        cluster_id: "another".to_owned(),
        command: Command::encode(&Command::RegisterBroker(Registration {
            cluster_id: cluster_id.map(str::to_owned),
            ..registration(BrokerId(7), "127.0.0.1:1")
        }))
        .into(),
    };
    let answer = net.client(1).execute(register(Some("another"))).await;
    let Some(execute_reply::Result::Applied(applied)) = answer.unwrap().into_inner().result else {
        panic!("the command was not applied");
    };
    let outcome = Outcome::decode(&applied.outcome).unwrap();
    let refusal = matches!(
        outcome,
        Outcome::Refused(CommandError::InconsistentClusterId { .. })
    );
    assert!(refusal, "{outcome:?}");
    // If the registration has no cluster id, the request's cluster id is checked instead.
    assert!(net.client(1).execute(register(None)).await.is_err());
    net.stop_all().await;
}
