//! Fuzzes the SASL messages that a server or a client parses before a login is complete.

use std::sync::LazyLock;

use futures::FutureExt as _;

use ottla_security::{
    ClientSecurity, ListenerSecurity, Mechanism, Properties, SecurityProtocol, Step, scram,
};
use ottla_types::ScramUsers;

use crate::{allocations::within, seeds::Seed};

/// A server with all mechanisms and a SCRAM client. Their password is random, so no input has it.
static PEERS: LazyLock<(ListenerSecurity, ClientSecurity)> = LazyLock::new(|| {
    let password = scram::random_text();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let properties = Properties::from_iter([
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "SCRAM-SHA-256"),
        ("sasl.username", "alice"),
        ("sasl.password", &password),
        (
            "sasl.enabled.mechanisms",
            &Mechanism::ALL.map(Mechanism::name).join(","),
        ),
        ("sasl.oauthbearer.jwks.endpoint.url", "file:/dev/null"),
        ("sasl.oauthbearer.expected.issuer", "issuer"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        (
            "listener.name.a.plain.sasl.jaas.config",
            &format!("{module} required user_alice={password};"),
        ),
        (
            "ottla.scram.initial.users",
            &format!("SCRAM-SHA-256=[name=alice,password={password}]"),
        ),
    ]);
    let server = ListenerSecurity::new(&properties, "A", SecurityProtocol::SaslPlaintext);
    (
        server.unwrap(),
        ClientSecurity::from_properties(&properties).unwrap(),
    )
});

/// Sends each line of the input as one message. `@` stands for the current SCRAM nonce.
pub fn run(input: &[u8]) {
    let (server, client) = &*PEERS;
    let messages = || input.split(|byte| *byte == b'\n');
    within(128 * input.len() + (1 << 20), || {
        for mechanism in Mechanism::ALL {
            let mut exchange = server.sasl().unwrap().start(mechanism).unwrap();
            let mut previous = Vec::new();
            for message in messages().take(3) {
                match exchange.step(&with_nonce(message, &previous), &ScramUsers::default()) {
                    Ok(Step::Done(..)) => panic!("logged in without the password"),
                    Ok(Step::Challenge(challenge)) => previous = challenge,
                    Err(_) => {}
                }
            }
        }
        let (mut exchange, first) = client
            .sasl()
            .unwrap()
            .start()
            .now_or_never()
            .unwrap()
            .unwrap();
        for message in messages().take(2) {
            assert_ne!(
                exchange.step(&with_nonce(message, &first)),
                Ok(None),
                "trusted a server without the password"
            );
        }
    });
}

fn with_nonce(message: &[u8], previous: &[u8]) -> Vec<u8> {
    let nonce = previous
        .split(|byte| *byte == b',')
        .find_map(|field| field.strip_prefix(b"r="));
    let parts: Vec<&[u8]> = message.splitn(2, |byte| *byte == b'@').collect();
    parts.join(nonce.unwrap_or_default())
}

/// Returns well-formed exchanges with wrong credentials.
#[must_use]
pub fn seeds() -> Vec<Seed> {
    let proof = "A".repeat(43);
    let seeds = [
        ("plain", "alice\0alice\0guess"),
        (
            "scram-client",
            &format!("n,,n=alice,r=abc\nc=biws,r=@,p={proof}="),
        ),
        (
            "scram-extensions",
            "y,a=a=2Cb=3D,n=a=2Cb=3D,r=abc,key=value",
        ),
        (
            "scram-server",
            &format!("r=@abc,s=c2FsdA==,i=4096\nv={proof}="),
        ),
        (
            "token",
            "n,a=alice,\x01auth=Bearer eyJhbGciOiJSUzI1NiIsImtpZCI6IjEifQ.e30.AAAA\x01a=b\x01\x01",
        ),
    ];
    seeds
        .map(|(name, text)| (name.to_owned(), text.into()))
        .into()
}
