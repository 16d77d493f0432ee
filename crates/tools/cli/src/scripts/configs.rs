//! `kafka-configs`.

mod clients;
mod request;
mod resources;

use self::request::{Changes, Kind, entities};
use super::{
    connection::Settings,
    error::{Error, Result},
    java::say,
    options::Options,
    script::{Main, Script, Syntax},
};

pub(super) const SCRIPT: Script = Script {
    name: "kafka-configs",
    about: "Describe or alter configs, quotas and SCRAM credentials.",
    syntax: Syntax::Options,
    options: "\
bootstrap-server <HOSTS> | The brokers to connect to.
command-config <FILE> | Client properties, such as those for TLS and SASL.
describe | Describe the dynamic configs.
all | Also describe static and default values.
alter | Change configs.
add-config <LIST> | The configs to set, as k1=v1,k2=[v2,v3].
add-config-file <FILE> | A properties file with the configs to set.
delete-config <LIST>... | The keys to delete, as k1,k2.
entity-type <TYPE>... | topics, brokers, groups, client-metrics, users, clients or ips. Users and clients can be combined.
entity-name <NAME>... | The name of the entity of the corresponding type.
entity-default | The default entity of the corresponding type.
topic <TOPIC> | A topic.
broker <ID> | A broker.
broker-defaults | The defaults of all brokers.
group <GROUP> | A group.
client-metrics <NAME> | A client metrics subscription.
user <NAME> | A user.
user-defaults | The default user.
client <ID> | A client id.
client-defaults | The default client id.
ip <ADDRESS> | An IP address.
ip-defaults | The default IP address.
broker-logger <ID> | Not supported.
bootstrap-controller <HOSTS> | Not supported: use --bootstrap-server.
",
    main: Main::Client(|options| Box::pin(run(options))),
    failure_text: None,
};

async fn run(options: &Options) -> Result {
    let action = options.one_of(&["describe", "alter"])?;
    options.only_with(
        &["add-config", "add-config-file", "delete-config"],
        &["alter"],
    )?;
    options.only_with(
        &["alter"],
        &["add-config", "add-config-file", "delete-config"],
    )?;
    options.forbid("add-config", &["add-config-file"])?;
    let entities = entities(options)?;
    let settings = Settings::for_admin(options)?;
    let Some(first) = entities.first() else {
        return Err(Error::usage("At least one entity type must be specified"));
    };
    let is_client = matches!(first.kind, Kind::User | Kind::Client | Kind::Ip);
    if action == "describe" {
        let admin = settings.connect().await?.admin;
        if is_client {
            return clients::describe(&admin, &entities).await;
        }
        return resources::describe(&admin, first, options.has("all")).await;
    }
    let Some(name) = first
        .name
        .filter(|_| entities.iter().all(|entity| entity.name.is_some()))
    else {
        return Err(Error::usage(
            "An entity name must be specified for every entity type",
        ));
    };
    let changes = Changes::read(options)?;
    let admin = settings.connect().await?.admin;
    if is_client {
        clients::alter(&admin, &entities, &changes).await?;
    } else {
        resources::alter(&admin, first.kind, name, &changes).await?;
    }
    say(&match name {
        "" => format!(
            "Completed updating default config for {} in the cluster.",
            first.kind.plural()
        ),
        name => format!(
            "Completed updating config for {} {name}.",
            first.kind.singular()
        ),
    })
}
