//! The sequential model of a resource for the linearizability check: its existence and its configs.

use std::collections::BTreeMap;

use crate::{
    format::Action,
    history::{AdminCall, Configs, History, Outcome},
};

/// A resource's configs, or `None` if it does not exist. A config that was never set matches any
/// observed value.
pub(super) type State = Option<BTreeMap<u32, u32>>;

/// The effect of an admin operation on the resource model.
#[derive(Clone, Debug)]
enum Effect<'h> {
    Create(&'h Configs),
    Delete,
    Configure(&'h Configs),
    /// A read-only observation of whether the resource exists, optionally with its configs.
    Exists(bool, Option<&'h Configs>),
}

/// An admin operation that changes or observes a resource.
#[derive(Clone, Debug)]
pub(super) struct Call<'h> {
    pub(super) operation: u32,
    pub(super) begins_at: u64,
    /// The completion time; `None` if the outcome is unknown, so the operation may take effect
    /// later or never.
    pub(super) ends_at: Option<u64>,
    effect: Effect<'h>,
    action: Action,
}

impl<'h> Call<'h> {
    pub(super) fn new(history: &'h History, call: &'h AdminCall) -> Option<Self> {
        let operation = history.operation(call.operation);
        let effect = match call.action {
            Action::Create => Effect::Create(&call.configs),
            Action::Delete => Effect::Delete,
            Action::Configure => Effect::Configure(&call.configs),
            Action::Describe => Effect::Exists(call.exists.unwrap_or(false), Some(&call.configs)),
        };
        let call = Self {
            operation: call.operation,
            begins_at: operation.invoked_at,
            ends_at: Some(operation.completed_at),
            effect,
            action: call.action,
        };
        match operation.outcome {
            Outcome::Ok => Some(call),
            Outcome::Info => call.open(),
            Outcome::Fail => {
                // A rejected operation changes nothing, but some errors reveal whether the resource
                // existed.
                let error = history.error_of(call.operation);
                let exists = if error.contains("ALREADY_EXISTS") {
                    true
                } else if error.contains("UNKNOWN_TOPIC") || error.contains("NOT_FOUND") {
                    false
                } else {
                    return None;
                };
                let effect = Effect::Exists(exists, None);
                Some(Self { effect, ..call })
            }
        }
    }

    /// Returns this operation with an unknown outcome, or `None` if it is read-only and so
    /// constrains nothing.
    pub(super) fn open(self) -> Option<Self> {
        match self.effect {
            Effect::Exists(..) => None,
            Effect::Create(_) | Effect::Delete | Effect::Configure(_) => Some(Self {
                ends_at: None,
                ..self
            }),
        }
    }

    /// Applies the operation to `state`. Returns `None` if the operation is impossible in that
    /// state.
    pub(super) fn step(&self, state: &State) -> Option<State> {
        match (&self.effect, state) {
            (Effect::Create(configs), None) => Some(Some(set(&BTreeMap::new(), configs))),
            (Effect::Delete, Some(_)) => Some(None),
            (Effect::Configure(configs), Some(before)) => Some(Some(set(before, configs))),
            (Effect::Exists(false, _), None) => Some(None),
            (Effect::Exists(true, None), Some(_)) => Some(state.clone()),
            (Effect::Exists(true, Some(seen)), Some(is)) => {
                let fits = seen.iter().all(|(key, seen)| match (is.get(key), seen) {
                    (Some(is), Some(seen)) => is == seen,
                    (Some(_), None) => false,
                    (None, _) => true,
                });
                fits.then(|| state.clone())
            }
            (Effect::Create(_), Some(_))
            | (Effect::Delete | Effect::Configure(_) | Effect::Exists(true, _), None)
            | (Effect::Exists(false, _), Some(_)) => None,
        }
    }

    pub(super) fn describe(&self, history: &History) -> String {
        let process = history.process_of(self.operation);
        let outcome = match (history.operation(self.operation).outcome, &self.effect) {
            (_, _) if self.ends_at.is_none() => "unknown so far".to_owned(),
            (Outcome::Fail, _) => format!("refused{}", history.error_of(self.operation)),
            (_, Effect::Exists(true, _)) => "it exists".to_owned(),
            (_, Effect::Exists(false, _)) => "it does not exist".to_owned(),
            (_, _) => "ok".to_owned(),
        };
        let configs = match &self.effect {
            Effect::Create(configs)
            | Effect::Configure(configs)
            | Effect::Exists(_, Some(configs)) => words(history, configs),
            Effect::Delete | Effect::Exists(_, None) => String::new(),
        };
        let line = history.operation(self.operation).invoked_line;
        format!(
            "{process}: {}{configs}: {outcome} (began in line {line})",
            self.action
        )
    }
}

fn set(before: &BTreeMap<u32, u32>, configs: &Configs) -> BTreeMap<u32, u32> {
    let mut after = before.clone();
    for (key, value) in configs {
        match value {
            Some(value) => after.insert(*key, *value),
            None => after.remove(key),
        };
    }
    after
}

fn words(history: &History, configs: &Configs) -> String {
    let text = |number: &u32| history.texts.get(*number);
    let word = |(key, value): (&u32, &Option<u32>)| {
        let value = value.as_ref().map_or("(default)", text);
        format!(" {}={value}", text(key))
    };
    configs.iter().map(word).collect()
}
