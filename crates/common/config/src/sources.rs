//! The inputs of a node's configuration.

use std::path::PathBuf;

/// The text of a properties file, and the name under which messages refer to it.
#[derive(Clone, Default)]
pub struct ConfigFile {
    pub name: String,
    pub text: String,
}

/// Where a node runs, which decides the defaults of its addresses and its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Site {
    /// Outside the container image, as root or as a user without a home directory.
    #[default]
    System,
    /// Outside the container image, as the user with this home directory.
    User(PathBuf),
    /// In the container image, where only published ports can be reached from other machines.
    Image,
}

/// The inputs from which a node's configuration is loaded.
#[derive(Clone, Default)]
pub struct Sources {
    /// The file that the command line names.
    pub file: Option<ConfigFile>,
    /// In the container image and without `file`: those of [`crate::IMAGE_CONFIG_FILES`] that have
    /// content, in that order.
    pub mounted_files: Vec<ConfigFile>,
    pub environment: Vec<(String, String)>,
    /// `key=value` overrides from the command line.
    pub overrides: Vec<String>,
    /// Host name to advertise for listeners that specify no host.
    pub hostname: String,
    /// The memory of the machine or the container, to which some defaults are lowered.
    pub memory_bytes: Option<u64>,
    pub site: Site,
}
