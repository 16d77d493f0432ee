//! Creates PLAIN and SCRAM users from the environment variables of bitnami/kafka 4.0.
//!
//! As in that image, the clients' PLAIN users cannot log in on the controller listener, and the
//! inter-broker and controller PLAIN users exist only on their own listeners. Unlike in that image,
//! no user has a default password.

use ottla_security::{JAAS_FILE, Mechanism, scram::random_text};

use super::bitnami::{Bitnami, CONFIG_DIRECTORY};
use crate::{error::ConfigError, implied, quorum::VOTERS, text::split_list};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const NO_DEFAULT: &str = "must be set, because Ottla has no default passwords";

#[derive(Clone)]
struct User {
    name: String,
    password: String,
}

/// The names of the settings for how nodes log in on the inter-broker or the controller listener.
struct NodeLogin {
    user: &'static str,
    default_user: &'static str,
    password: &'static str,
    mechanism: &'static str,
}

const INTER_BROKER: NodeLogin = NodeLogin {
    user: "inter.broker.user",
    default_user: "user",
    password: "inter.broker.password",
    mechanism: "sasl.mechanism.inter.broker.protocol",
};
const CONTROLLER: NodeLogin = NodeLogin {
    user: "controller.user",
    default_user: "controller_user",
    password: "controller.password",
    mechanism: "sasl.mechanism.controller.protocol",
};

pub(super) fn translate(image: &mut Bitnami<'_>) -> Result<(), ConfigError> {
    let mut listeners = image.listeners.clone();
    listeners.retain(|_, protocol| protocol.uses_sasl());
    if listeners.is_empty() {
        let unmet = image.variables.explicit("client.users");
        image.warnings.extend(unmet.map(|setting| {
            format!(
                "{} is set, but no listener uses SASL: clients need no login",
                setting.origin
            )
        }));
        return Ok(());
    }
    image.default_to(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let clients = clients(image)?;
    let is_file_in_charge = choose_jaas_file(image, &clients);
    let controller = implied::controller_listener(image.statics).to_ascii_lowercase();
    let inter_broker = [
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
    ]
    .into_iter()
    .find_map(|key| image.statics.non_empty(key))
    .map(str::to_ascii_lowercase);
    let mut scram_users = clients.clone();
    for name in listeners.keys() {
        let login = if *name == controller {
            if let Some(mechanism) = image.statics.non_empty(CONTROLLER.mechanism) {
                let mechanism = mechanism.to_owned();
                image.default_to(&format!("listener.name.{name}.{MECHANISMS}"), mechanism);
            }
            Some(&CONTROLLER)
        } else {
            (Some(name) == inter_broker.as_ref()).then_some(&INTER_BROKER)
        };
        if let Some(login) = login.filter(|_| *name != controller && !is_file_in_charge) {
            login.check_namesakes(image, &clients)?;
        }
        if let Some(login) = login
            && matches!(login.mechanism(image), Some(Mechanism::Scram(_)))
        {
            scram_users.extend(login.given(image)?);
        }
        if !is_file_in_charge {
            let admitted = if *name == controller {
                &[]
            } else {
                &clients[..]
            };
            write_jaas_configs(image, name, login, admitted)?;
        }
    }
    let entries = scram_users.iter().flat_map(|User { name, password }| {
        [256, 512].map(|bits| format!("SCRAM-SHA-{bits}=[name=\"{name}\",password=\"{password}\"]"))
    });
    image.default_to(
        "ottla.scram.initial.users",
        Vec::from_iter(entries).join(","),
    );
    Ok(())
}

/// Selects the mounted JAAS file, if there is one. Returns whether a JAAS file defines the users,
/// in which case no JAAS config is generated from the variables.
fn choose_jaas_file(image: &mut Bitnami<'_>, clients: &[User]) -> bool {
    // Older versions of the image wrote this file themselves, and compose files still name it.
    if image.statics.value(JAAS_FILE) == Some(&format!("{CONFIG_DIRECTORY}/kafka_jaas.conf")) {
        image.statics.settings.remove(JAAS_FILE);
    }
    if let Some(path) = image.mounted(&["kafka_jaas.conf"]) {
        image.default_to(JAAS_FILE, path);
        return true;
    }
    image.statics.non_empty(JAAS_FILE).is_some() && clients.is_empty()
}

/// Sets `sasl.jaas.config` for each of the listener's password mechanisms that has none.
fn write_jaas_configs(
    image: &mut Bitnami<'_>,
    listener: &str,
    login: Option<&NodeLogin>,
    clients: &[User],
) -> Result<(), ConfigError> {
    let own = image
        .statics
        .non_empty(&format!("listener.name.{listener}.{MECHANISMS}"));
    let enabled = own
        .or(image.statics.value(MECHANISMS))
        .unwrap_or_default()
        .to_owned();
    for mechanism in split_list(&enabled).flat_map(str::parse::<Mechanism>) {
        let module = match mechanism {
            Mechanism::Plain => "plain.PlainLoginModule",
            Mechanism::Scram(_) => "scram.ScramLoginModule",
            Mechanism::OAuthBearer => continue,
        };
        let key =
            format!("listener.name.{listener}.{mechanism}.sasl.jaas.config").to_ascii_lowercase();
        if image.statics.non_empty(&key).is_some() {
            continue;
        }
        let node = match login {
            Some(login) if login.mechanism(image) == Some(mechanism) => {
                Some(login.required(image)?)
            }
            Some(login) => login.given(image)?,
            None => None,
        };
        let mut text = format!("org.apache.kafka.common.security.{module} required");
        if let Some(User { name, password }) = &node {
            text += &format!(" username=\"{name}\" password=\"{password}\"");
        }
        if mechanism == Mechanism::Plain {
            if node.is_none() && clients.is_empty() {
                return Err(variable_error("client.passwords", NO_DEFAULT));
            }
            // If two users have the same name, the later entry applies.
            for User { name, password } in node.iter().chain(clients) {
                text += &format!(" \"user_{name}\"=\"{password}\"");
            }
        }
        image.statics.imply(&key, text + ";");
    }
    Ok(())
}

impl NodeLogin {
    fn mechanism(&self, image: &Bitnami<'_>) -> Option<Mechanism> {
        image.statics.non_empty(self.mechanism)?.parse().ok()
    }

    fn with_password(&self, image: &Bitnami<'_>, password: &str) -> Result<User, ConfigError> {
        let name = image
            .variables
            .non_empty(self.user)
            .unwrap_or(self.default_user);
        User::new(name, password, self.password)
    }

    fn given(&self, image: &Bitnami<'_>) -> Result<Option<User>, ConfigError> {
        let password = image.variables.non_empty(self.password);
        password
            .map(|password| self.with_password(image, password))
            .transpose()
    }

    /// Fails if a client has the nodes' user name with a different password. A user has only one
    /// password, so either the nodes or the client could not log in.
    fn check_namesakes(&self, image: &Bitnami<'_>, clients: &[User]) -> Result<(), ConfigError> {
        let Some(node) = self.given(image)?.filter(|_| !is_alone(image)) else {
            return Ok(());
        };
        if clients
            .iter()
            .any(|client| client.name == node.name && client.password != node.password)
        {
            let reason = format!(
                "{} is also a client with another password: choose another name",
                node.name
            );
            return Err(variable_error(self.user, &reason));
        }
        Ok(())
    }

    /// Returns the nodes' user, or fails if its password is not set. A single-node cluster gets a
    /// random password instead, because no other node needs to know it.
    fn required(&self, image: &Bitnami<'_>) -> Result<User, ConfigError> {
        if let Some(user) = self.given(image)? {
            return Ok(user);
        }
        // A single node still logs in to its own controller. SCRAM credentials are stored, so a new
        // random password would no longer match after a restart.
        let must_last =
            self.user == CONTROLLER.user && self.mechanism(image) != Some(Mechanism::Plain);
        if !is_alone(image) || must_last {
            return Err(variable_error(self.password, NO_DEFAULT));
        }
        self.with_password(image, &random_text())
    }
}

fn is_alone(image: &Bitnami<'_>) -> bool {
    let count = |key| split_list(image.statics.value(key).unwrap_or_default()).count();
    implied::is_single_node(image.statics) || (count("process.roles") == 2 && count(VOTERS) == 1)
}

impl User {
    fn new(name: &str, password: &str, variable: &str) -> Result<User, ConfigError> {
        if name.contains(['"', '\\']) || password.contains(['"', '\\']) {
            let reason = "mount a JAAS file for a user or password with \" or \\";
            return Err(variable_error(variable, reason));
        }
        Ok(User {
            name: name.to_owned(),
            password: password.to_owned(),
        })
    }
}

fn clients(image: &Bitnami<'_>) -> Result<Vec<User>, ConfigError> {
    let list = |keys: [&str; 2]| {
        let text = keys
            .into_iter()
            .find_map(|key| image.variables.non_empty(key));
        let items = text.unwrap_or_default().split([',', ';', ' ']);
        Vec::from_iter(items.filter(|item| !item.is_empty()))
    };
    let mut names = list(["broker.user", "client.users"]);
    let passwords = list(["broker.password", "client.passwords"]);
    if names.is_empty() && !passwords.is_empty() {
        names.push("user");
    }
    if names.len() != passwords.len() {
        let reason = "needs one password for each of KAFKA_CLIENT_USERS";
        return Err(variable_error("client.passwords", reason));
    }
    let users = names.into_iter().zip(passwords);
    users
        .map(|(name, password)| User::new(name, password, "client.passwords"))
        .collect()
}

fn variable_error(key: &str, reason: &str) -> ConfigError {
    let variable = format!("KAFKA_{}", key.to_ascii_uppercase().replace('.', "_"));
    ConfigError::without_value(&variable, reason)
}
