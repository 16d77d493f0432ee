//! The files and token URLs that a request may make this node use
//! (crates/gateway/admin/src/outbound.rs).
//!
//! A node can read its private keys and reach its internal network. An API caller must not gain
//! that access by naming a file or URL in a config. Paths are compared as text, so a refusal does
//! not reveal whether a file exists.

use std::path::{Component, Path};

use ottla_security::{Properties, Reference, SettingError};

use crate::{server::ServerConfig, text::split_list};

const DIRECTORIES: &str = "ottla.request.allowed.directories";
const TOKEN_URLS: &str = "ottla.request.allowed.token.urls";

/// What the settings in a request are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedUse {
    /// Dynamic TLS configs of the node's listeners. Their keystores and truststores may also be in
    /// the directories of the statically configured ones.
    Listener,
    /// Outgoing connections to an address that the caller has chosen, such as a mirror's source.
    Client,
}

impl ServerConfig {
    /// Checks the files and URLs in settings that came in a request, without opening them.
    ///
    /// # Errors
    /// The static configuration does not allow one of them. The reason names the key to change.
    pub fn check_requested(
        &self,
        properties: &Properties,
        purpose: RequestedUse,
    ) -> Result<(), SettingError> {
        let list = |key| split_list(self.statics.value(key).unwrap_or_default());
        let mut directories = Vec::from_iter(list(DIRECTORIES).map(Path::new));
        if purpose == RequestedUse::Listener {
            let stores = self
                .statics
                .iter()
                .filter(|(key, _)| key.ends_with("store.location"));
            directories.extend(stores.filter_map(|(_, store)| Path::new(&store.value).parent()));
        }
        directories.retain(|directory| !directory.as_os_str().is_empty());
        let is_allowed = |path: &Path| {
            let is_inside = |directory: &&Path| {
                let rest = path.strip_prefix(directory);
                rest.is_ok_and(|rest| {
                    rest.components()
                        .all(|part| matches!(part, Component::Normal(_)))
                })
            };
            directories.iter().any(is_inside)
        };
        for (key, reference) in properties.references() {
            let (what, list_key) = match &reference {
                Reference::File(path) if !is_allowed(path) => ("the file's directory", DIRECTORIES),
                Reference::Url(url) if !list(TOKEN_URLS).any(|allowed| allowed == url) => {
                    ("the URL", TOKEN_URLS)
                }
                Reference::File(_) | Reference::Url(_) => continue,
            };
            return Err(SettingError {
                key: key.to_owned(),
                reason: format!("{what} is not in {list_key} of node {}", self.node_id),
            });
        }
        Ok(())
    }
}
