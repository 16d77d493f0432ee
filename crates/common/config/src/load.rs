//! Merges the config file, the environment and overrides into one validated configuration.
//!
//! The order of precedence is override, environment, file, default. Unknown keys cause warnings,
//! except for the cases in `unknown.rs`.

use std::path::{Component, Path, PathBuf};

use crate::{
    env::{Variable, variable},
    error::{ConfigError, ConfigErrors},
    images::{self, IMAGE_CONFIG_FILES, StandIn},
    implied,
    key::{ConfigKey, Effect},
    properties::parse_properties,
    protocols,
    providers::Providers,
    security,
    server::ServerConfig,
    sources::{ConfigFile, Site, Sources},
    statics::{Origin, Setting, StaticConfig},
    tables::{broker_key, dynamic_key, is_open_ended, listener_limit_key},
    unknown, zookeeper,
};

/// A valid configuration, with messages to log at startup.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: ServerConfig,
    /// Warnings, such as unknown or ignored keys.
    pub warnings: Vec<String>,
    /// The subset of `warnings` that report a key as unknown or without effect.
    pub ignored: Vec<String>,
    /// Informational messages about settings that were chosen automatically.
    pub notes: Vec<String>,
}

impl ServerConfig {
    /// Loads and validates a node's configuration, collecting the errors of all keys.
    pub fn load(sources: &Sources) -> Result<Loaded, ConfigErrors> {
        let Reader {
            mut statics,
            mut unknown,
            mut errors,
            mut warnings,
            mut ignored,
            ..
        } = Reader::as_one_image(sources)?;
        errors.extend(images::check_java_settings(&statics, &sources.environment).err());
        for ConfigFile { name, .. } in &sources.mounted_files {
            let mut origins = statics.iter().map(|(_, setting)| &setting.origin);
            if !origins
                .any(|origin| matches!(origin, Origin::File { name: read, .. } if read == name))
            {
                ignored.push(format!(
                    "{name} has no effect: the variables or another file take its place"
                ));
            }
        }
        let single_node = implied::is_single_node(&statics);
        let has_listeners = statics.explicit("listeners").is_some();
        let zookeeper = zookeeper::read(&mut statics, &mut unknown);
        for (key, setting) in unknown.iter() {
            match unknown::check(key, setting, single_node) {
                Ok(warning) => ignored.push(warning),
                Err(error) => errors.push(error),
            }
        }
        warnings.extend_from_slice(&ignored);
        let zookeeper = zookeeper.map_err(|error| errors.push(error)).ok().flatten();
        if !errors.is_empty() {
            return Err(ConfigErrors(errors));
        }
        check_named_file(sources)?;
        implied::log_dir(&mut statics, &sources.site)?;
        let mut notes = Vec::new();
        if single_node && !has_listeners {
            notes.extend(implied::loopback(&mut statics, &sources.site));
        }
        if single_node {
            implied::single_node(&mut statics);
            notes.push("no roles or quorum are configured: running as a single node".to_owned());
        }
        warnings.extend(crate::access::check_unused(&statics, &sources.site)?);
        notes.extend(
            sources
                .memory_bytes
                .and_then(|bytes| implied::memory_limits(&mut statics, bytes)),
        );
        warnings.extend(implied::heartbeat_interval(&mut statics));
        let mut config = ServerConfig::build(statics, &sources.hostname, single_node)?;
        config.zookeeper = zookeeper;
        config.memory_bytes = sources.memory_bytes.map(implied::sizing_memory);
        config.listeners.are_implied = !has_listeners;
        if config.cluster.supported_levels != ottla_types::Levels::STABLE {
            warnings.push(
                "ottla.unstable.levels.enable is for tests only: this node claims a level of \
                 ottla.version that it does not implement, and a cluster at that level cannot be \
                 upgraded"
                    .to_owned(),
            );
        }
        Ok(Loaded {
            config,
            warnings,
            ignored,
            notes,
        })
    }
}

/// Fails if the file that the command line names sets nothing, as after a failed template step or a
/// crash. The node would run without the logins and the directories that the file had.
fn check_named_file(sources: &Sources) -> Result<(), ConfigError> {
    let Some(ConfigFile { name, text }) = &sources.file else {
        return Ok(());
    };
    // The image has empty files where Kafka's images have theirs, and start commands name them.
    let parts = Path::new(name).components();
    let tail = PathBuf::from_iter(parts.filter(|part| matches!(part, Component::Normal(_))));
    let is_placeholder = sources.site == Site::Image
        && IMAGE_CONFIG_FILES
            .iter()
            .any(|path| Path::new(path).ends_with(&tail));
    let is_known = |key: &str| dynamic_key(key).is_some() || key == zookeeper::CONNECT;
    let mut properties = parse_properties(text).into_iter().flatten();
    if is_placeholder || properties.any(|line| is_known(&line.key) && !line.value.trim().is_empty())
    {
        return Ok(());
    }
    let reason =
        "this file sets nothing: restore its content, or leave out --config to run without a file";
    Err(ConfigError::without_value(name, reason))
}

#[derive(Default)]
struct Reader<'a> {
    /// The image whose security settings are read. `None` reads those of all images.
    stand_in: Option<&'a StandIn<'a>>,
    /// The security settings that this image does not read.
    skipped: Vec<(String, Setting)>,
    statics: StaticConfig,
    unknown: StaticConfig,
    errors: Vec<ConfigError>,
    warnings: Vec<String>,
    ignored: Vec<String>,
}

impl<'a> Reader<'a> {
    /// Reads a secured set-up as the image that it was written for does, and any other as all images do.
    fn as_one_image(sources: &Sources) -> Result<Reader<'static>, ConfigError> {
        let merged = Reader::read(sources, None);
        let candidates = StandIn::candidates(sources);
        let readings = candidates
            .iter()
            .map(|stand_in| Reader::read(sources, Some(stand_in)));
        let mut readings = Vec::from_iter(readings);
        let is_secured = |reader: &Reader<'_>| protocols::is_secured(&reader.statics);
        let is_open = |reading: &Result<Reader<'_>, _>| {
            reading.as_ref().is_ok_and(|reader| !is_secured(reader))
        };
        if readings.is_empty()
            || (readings.iter().all(is_open) && !merged.as_ref().is_ok_and(is_secured))
        {
            return merged;
        }
        let own = readings.remove(0)?;
        if let Some(other) = readings.pop() {
            images::check_equal(&own.statics, &other?.statics)?;
        }
        let stand_in = &candidates[0];
        // If one foreign line is invalid, an operator may still mean the others.
        let merged = merged.map_or_else(|_| own.with_skipped(), |merged| merged.statics);
        let skipped = Vec::from_iter(own.skipped.into_iter().map(|(_, setting)| setting.origin));
        images::check_no_more_open(stand_in, &own.statics, &merged, &skipped)?;
        let reason = stand_in.reason();
        let skipped = skipped
            .iter()
            .map(|origin| format!("{origin} is ignored: {reason}, which does not read it"));
        Ok(Reader {
            stand_in: None,
            ignored: own.ignored.into_iter().chain(skipped).collect(),
            skipped: Vec::new(),
            statics: own.statics,
            unknown: own.unknown,
            errors: own.errors,
            warnings: own.warnings,
        })
    }

    /// Returns the settings that were read, overridden by the skipped ones that are Kafka's configs.
    fn with_skipped(&self) -> StaticConfig {
        let mut statics = self.statics.clone();
        let configs = self
            .skipped
            .iter()
            .filter(|(key, _)| dynamic_key(key).is_some());
        statics.settings.extend(configs.cloned());
        statics
    }

    fn read(
        sources: &Sources,
        stand_in: Option<&'a StandIn<'a>>,
    ) -> Result<Reader<'a>, ConfigError> {
        let mut reader = Reader {
            stand_in,
            ..Reader::default()
        };
        // Read the sources from lowest to highest precedence, so that later values replace earlier
        // ones.
        let merged_file = images::merged_file(sources);
        let own_file = stand_in.and_then(|stand_in| stand_in.file);
        reader
            .read_file(own_file.filter(|own| merged_file.is_none_or(|file| file.name != own.name)));
        reader.read_file(merged_file);
        reader.read_environment(&sources.environment);
        reader.read_overrides(&sources.overrides);
        reader.resolve_references(&sources.environment)?;
        reader.check_effects();
        implied::listeners(&mut reader.statics);
        let image = stand_in.map(|stand_in| stand_in.image);
        let warnings = images::translate(image, &mut reader.statics, &mut reader.unknown)?;
        reader.warnings.extend(warnings);
        Ok(reader)
    }

    fn read_file(&mut self, file: Option<&ConfigFile>) {
        let Some(ConfigFile { name, text }) = file else {
            return;
        };
        let properties = match parse_properties(text) {
            Ok(properties) => properties,
            Err(error) => {
                let error = ConfigError::without_value(name, error.to_string());
                return self.errors.push(error);
            }
        };
        for property in properties {
            let earlier = self
                .statics
                .explicit(&property.key)
                .map(|setting| &setting.origin);
            if matches!(earlier, Some(Origin::File { name: other, .. }) if other == name) {
                let key = &property.key;
                let line = property.line;
                self.warnings
                    .push(format!("{key} is set twice in {name}; using line {line}"));
            }
            let origin = Origin::File {
                name: name.clone(),
                line: property.line,
            };
            self.set(&property.key, &property.value, origin);
        }
    }

    fn read_environment(&mut self, environment: &[(String, String)]) {
        // Where two variables set one key, `KAFKA_CFG_…` wins, as in Bitnami's image.
        let mut environment: Vec<_> = environment.iter().collect();
        environment.sort_by_key(|(name, _)| (name.starts_with("KAFKA_CFG_"), name));
        for (name, value) in environment {
            if let Some((key, path)) = images::jaas_file(name, value) {
                self.set(key, path, Origin::Environment(name.clone()));
            }
            if let Variable::Sets(key) | Variable::Unknown(key) = variable(name, value) {
                self.set(&key, value, Origin::Environment(name.clone()));
            }
        }
    }

    fn read_overrides(&mut self, overrides: &[String]) {
        for text in overrides {
            match text.split_once('=') {
                Some((key, value)) => self.set(key.trim(), value, Origin::Override),
                None => self.errors.push(
                    ConfigError::without_value(text, "not of the form key=value")
                        .at(Origin::Override),
                ),
            }
        }
    }

    fn set(&mut self, key: &str, value: &str, origin: Origin) {
        if self.stand_in.is_some_and(|stand_in| {
            stand_in.ignores(key, &origin, self.statics.explicit(key).is_some())
        }) {
            let value = value.trim().to_owned();
            return self
                .skipped
                .push((key.to_owned(), Setting { value, origin }));
        }
        let value = value.trim();
        let checked = match broker_key(key).or_else(|| listener_limit_key(key)) {
            Some(known) if value.is_empty() && may_be_empty(known) => Ok(()),
            // A value with a reference is validated after it is resolved.
            Some(_) if value.contains("${") => Ok(()),
            Some(known) => known.check(value),
            None if is_open_ended(key) => Ok(()),
            None => {
                let value = value.to_owned();
                self.unknown
                    .settings
                    .insert(key.to_owned(), Setting { value, origin });
                return;
            }
        };
        match checked {
            Err(error) => self.errors.push(error.at(&origin)),
            Ok(()) => {
                let setting = Setting {
                    value: value.to_owned(),
                    origin,
                };
                self.statics.settings.insert(key.to_owned(), setting);
            }
        }
    }

    /// Replaces references to config providers, and validates the resulting values.
    fn resolve_references(&mut self, environment: &[(String, String)]) -> Result<(), ConfigError> {
        let providers = Providers::new(&self.statics, environment)?;
        let settings = self.statics.settings.iter_mut();
        for (key, setting) in settings.filter(|(_, setting)| setting.value.contains("${")) {
            let resolved = providers.resolve(&setting.value);
            let value = resolved
                .map_err(|reason| ConfigError::without_value(key, reason).at(&setting.origin))?;
            value.trim().clone_into(&mut setting.value);
            if let Some(known) = broker_key(key).or_else(|| listener_limit_key(key)) {
                known
                    .check(&value)
                    .map_err(|error| error.at(&setting.origin))?;
            }
        }
        Ok(())
    }

    /// Validates per-listener keys, and lists all keys without effect in a single warning.
    fn check_effects(&mut self) {
        let mut ignored = Vec::new();
        for (key, setting) in self.statics.iter() {
            let has_effect = match broker_key(key) {
                Some(key) => Ok(key.effect != Effect::None || key.is_default(&setting.value)),
                None if listener_limit_key(key).is_some() => Ok(true),
                None if key.starts_with("listener.name.") => {
                    security::check_listener_key(&self.statics, key, setting)
                }
                None => Ok(key.starts_with("config.providers.") && key.ends_with(".class")),
            };
            match has_effect {
                Ok(true) => {}
                Ok(false) => ignored.push(key),
                Err(error) => self.errors.push(error),
            }
        }
        if !ignored.is_empty() {
            self.ignored
                .push(format!("accepted without effect: {}", ignored.join(", ")));
        }
    }
}

/// Returns whether an empty value is allowed and means "unset", as it does in Kafka's files.
fn may_be_empty(key: &ConfigKey) -> bool {
    use crate::key::{DefaultValue, Kind};
    let text = matches!(
        key.kind,
        Kind::String | Kind::List | Kind::Class | Kind::Password
    );
    text && matches!(key.default, DefaultValue::Null | DefaultValue::Value(""))
        || key.name == "http.listener"
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@broker-1:9093
listeners=PLAINTEXT://broker-1:9092,CONTROLLER://:9093
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
";

    fn load(extra: &str, environment: &[(&str, &str)], overrides: &[&str]) -> Sources {
        Sources {
            file: Some(ConfigFile {
                name: "f".to_owned(),
                text: format!("{FILE}{extra}"),
            }),
            environment: environment
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            overrides: overrides.iter().map(|text| (*text).to_owned()).collect(),
            hostname: "here".to_owned(),
            ..Sources::default()
        }
    }

    fn errors(sources: &Sources) -> Vec<ConfigError> {
        ServerConfig::load(sources).unwrap_err().0
    }

    #[test]
    fn an_override_beats_the_environment_which_beats_the_file() {
        let partitions = |sources: &Sources| {
            ServerConfig::load(sources)
                .unwrap()
                .config
                .topics
                .num_partitions
        };
        let env = [("KAFKA_NUM_PARTITIONS", "4")];
        assert_eq!(partitions(&load("", &[], &[])), 1);
        assert_eq!(partitions(&load("num.partitions=3", &[], &[])), 3);
        assert_eq!(partitions(&load("num.partitions=3", &env, &[])), 4);
        assert_eq!(
            partitions(&load("num.partitions=3", &env, &["num.partitions=5"])),
            5
        );
    }

    #[test]
    fn an_unknown_key_is_reported_with_its_origin_and_a_suggestion() {
        let loaded = ServerConfig::load(&load("log.segmnet.bytes=5", &[], &[])).unwrap();
        assert_eq!(
            loaded.warnings,
            ["log.segmnet.bytes (f line 7): unknown key, ignored; did you mean log.segment.bytes?"]
        );
        let error = errors(&load("", &[], &["ottla.shard=5"])).remove(0);
        assert_eq!(error.nearest, Some("ottla.shards"));
        assert_eq!(error.origin.as_deref(), Some("--override"));
    }

    #[test]
    fn a_listener_has_its_own_connection_limits() {
        let key = "listener.name.plaintext.max.connections";
        let loaded = ServerConfig::load(&load(&format!("{key}=5"), &[], &[])).unwrap();
        assert_eq!(loaded.warnings, [""; 0]);
        let dynamic = [(key.to_owned(), "7".to_owned())].into();
        let limits = |name, dynamic| loaded.config.listener_limits(name, dynamic, None);
        assert_eq!(limits("PLAINTEXT", None).max_connections, 5);
        assert_eq!(limits("PLAINTEXT", Some(&dynamic)).max_connections, 7);
        assert_eq!(limits("OTHER", None).max_connections, usize::MAX);
        assert_eq!(errors(&load(&format!("{key}=-1"), &[], &[])).len(), 1);
    }

    #[test]
    fn an_invalid_value_is_reported_with_the_accepted_values() {
        let error = errors(&load("num.partitions=none", &[], &[])).remove(0);
        assert_eq!(
            error.to_string(),
            "num.partitions=none (f line 7): not of type int; accepted: 1.."
        );
        let error = errors(&load("", &[("KAFKA_NUM_PARTITIONS", "0")], &[])).remove(0);
        assert_eq!(
            error.origin.as_deref(),
            Some("environment variable KAFKA_NUM_PARTITIONS")
        );
    }

    #[test]
    fn every_error_is_reported_at_once() {
        assert_eq!(
            errors(&load("num.partitions=0\nottla.foo=1\n", &[], &["x"])).len(),
            3
        );
    }

    #[test]
    fn an_unknown_variable_is_one_warning() {
        let loaded = ServerConfig::load(&load("", &[("KAFKA_NUM_PARTITION", "4")], &[])).unwrap();
        assert_eq!((loaded.warnings.len(), loaded.ignored.len()), (1, 1));
        assert!(loaded.warnings[0].contains("num.partitions"));
    }

    #[test]
    fn unavailable_features_are_rejected_with_the_reason() {
        for (line, word) in [
            ("authorizer.class.name=com.example.Authorizer", "ACL"),
            (
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                 super.users=User:a,User:b",
                "semicolon",
            ),
            ("replica.selector.class=com.example.Selector", "by rack"),
            ("remote.log.storage.system.enable=true", "needs a bucket"),
            ("ottla.backup.interval.ms=1000", "needs a bucket"),
            ("ottla.restore.time=2026-03-01T12:00:00Z", "other keys"),
            (
                "ottla.restore.url=s3://a\nottla.restore.time=noon",
                "a time",
            ),
            (
                "ottla.restore.url=s3://a\nottla.remote.storage.url=s3://b",
                "the same",
            ),
            ("log.cleanup.policy=purge", "purge"),
            ("log.dirs=,", "a directory"),
            (
                "log.dirs=/a,/b\ncordoned.log.dirs=/c",
                "entries of log.dirs",
            ),
        ] {
            let error = errors(&load(line, &[], &[])).remove(0);
            assert!(error.reason.contains(word), "{error}");
        }
    }

    #[test]
    fn keys_without_effect_are_named_in_one_warning() {
        let mut sources = load(
            "num.io.threads=16\nnum.network.threads=3\nsuper.users=User:a",
            &[],
            &[],
        );
        sources.site = Site::Image;
        let loaded = ServerConfig::load(&sources).unwrap();
        assert_eq!(
            loaded.warnings,
            [
                "accepted without effect: num.io.threads",
                "super.users has no effect without authorizer.class.name: every client may do \
                 everything"
            ]
        );
    }

    #[test]
    fn a_secret_is_not_repeated_in_a_message() {
        let error = errors(&load("delegation.token.secret.key=hunter2", &[], &[])).remove(0);
        assert!(!error.to_string().contains("hunter2"));
    }
}
