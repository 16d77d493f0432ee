//! Configs and modes of a subject, of a context, or of the whole registry.

use serde_json::{Value, json};

use ottla_access::Operation;

use super::call::{Call, Reply};
use crate::{
    compact::Compact,
    content::{Object, SETTINGS_BYTES_MAX},
    error::{Code, Error, Result},
    record::{KeyType, Record},
    settings::{self, Level, Mode},
    state::scopes,
    subject::{context_of, qualify},
};

pub(super) fn get(call: &Call<'_>) -> Result<Reply> {
    let inherits = call.subject.is_empty() || call.flag("defaultToGlobal");
    if !inherits && !call.state.configs.contains_key(call.subject) {
        return Err(Code::ConfigNotSet.with(format!(
            "Subject '{}' has no config of its own.",
            call.subject
        )));
    }
    let scopes = scopes(call.subject)
        .into_iter()
        .rev()
        .filter(|scope| inherits || *scope == call.subject);
    let mut config: Object = scopes.flat_map(|scope| stored(call, scope)).collect();
    config.insert(
        "compatibilityLevel".to_owned(),
        json!(call.snapshot.compatibility(call.subject)),
    );
    Ok(Reply::json(config))
}

/// Changes the given fields of a config, and responds with them.
pub(super) fn set(call: &Call<'_>) -> Result<Reply> {
    let mut config = stored(call, call.subject);
    let mut changed = Object::new();
    for (name, mut value) in body(call, Code::InvalidConfig)? {
        let (is_valid, expected) = match name.as_str() {
            _ if value.is_null() => continue,
            "compatibility" | "compatibilityLevel" => {
                value = json!(settings::parse::<Level>(&value));
                (
                    !value.is_null(),
                    "NONE, or BACKWARD, FORWARD or FULL with an optional _TRANSITIVE",
                )
            }
            "compatibilityPolicy" => (value == "STRICT" || value == "LENIENT", "STRICT or LENIENT"),
            "alias" | "compatibilityGroup" => (value.is_string(), "a string"),
            "normalize" | "validateFields" | "validateRules" | "validateNewSchemas" => {
                (value.is_boolean(), "true or false")
            }
            "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => {
                (value.is_object(), "an object")
            }
            _ => continue,
        };
        if !is_valid {
            return Err(Code::InvalidConfig.with(format!("Invalid {name}: expected {expected}.")));
        }
        // These checks do not exist. An import copies them with the rest of a config, and a client may
        // send back the config that it has read.
        if matches!(name.as_str(), "validateFields" | "validateRules")
            && value == true
            && call.state.config(call.subject, &name) != true
            && call.state.mode(call.subject) != Mode::Import
        {
            return Err(Code::InvalidConfig.with(format!(
                "This registry does not support {name}: leave it out, or set it to false."
            )));
        }
        // An alias redirects the requests of all users, so its author must control the target.
        if name == "alias"
            && let Some(alias) = value.as_str().filter(|alias| !alias.is_empty())
        {
            let target = qualify(context_of(call.subject), alias);
            call.authorize(Operation::AlterConfigs, &target)?;
        }
        let stored = if name == "compatibility" {
            "compatibilityLevel"
        } else {
            &name
        };
        // If a request has both `compatibility` and `compatibilityLevel`, `compatibility` wins.
        if name != "compatibilityLevel" || !changed.contains_key("compatibility") {
            config.insert(stored.to_owned(), value.clone());
            changed.insert(name, value);
        }
    }
    call.check_writable()?;
    let record = Record::new(KeyType::Config, call.subject, config.into());
    call.storing(Reply::json(changed), record)
}

pub(super) fn delete(call: &Call<'_>) -> Result<Reply> {
    let old = get(call).map_err(|_| Error::subject_not_found(call.subject))?;
    call.check_writable()?;
    Ok(old.after(vec![Record::new(
        KeyType::Config,
        call.subject,
        Value::Null,
    )]))
}

pub(super) fn get_mode(call: &Call<'_>) -> Result<Reply> {
    let inherits = call.subject.is_empty() || call.flag("defaultToGlobal");
    if !inherits && !call.state.modes.contains_key(call.subject) {
        return Err(Code::ModeNotSet.with(format!(
            "Subject '{}' has no mode of its own.",
            call.subject
        )));
    }
    Ok(Reply::json(json!({"mode": call.state.mode(call.subject)})))
}

pub(super) fn set_mode(call: &Call<'_>) -> Result<Reply> {
    let mode = body(call, Code::InvalidMode)?
        .get("mode")
        .and_then(settings::parse::<Mode>);
    let mode = mode.ok_or_else(|| {
        Code::InvalidMode
            .with("Invalid mode: expected READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.")
    })?;
    // Forcing the global mode is how an operator takes over from another registry.
    if !(call.subject.is_empty() && call.flag("force")) {
        call.check_sole_writer()?;
    }
    if mode == Mode::Import {
        // IMPORT mode needs a permission on the cluster, because an import chooses schema ids,
        // which all subjects share.
        call.authorize(Operation::AlterConfigs, "")?;
        if !call.flag("force")
            && call.state.mode(call.subject) != mode
            && call
                .state
                .in_scope(call.subject)
                .any(|version| !version.deleted)
        {
            return Err(
                Code::NotPermitted.with("Cannot import while there are schemas. Use force=true.")
            );
        }
    }
    let json = json!({"mode": mode});
    call.storing(
        Reply::json(json.clone()),
        Record::new(KeyType::Mode, call.subject, json),
    )
}

pub(super) fn delete_mode(call: &Call<'_>) -> Result<Reply> {
    let old = get_mode(call).map_err(|_| Error::subject_not_found(call.subject))?;
    call.check_sole_writer()?;
    let narrower = call
        .state
        .modes
        .keys()
        .map(String::as_str)
        .filter(|scope| call.flag("recursive") && context_of(scope) == call.subject);
    Ok(old.after(
        narrower
            .chain([call.subject])
            .map(|scope| Record::new(KeyType::Mode, scope, Value::Null))
            .collect(),
    ))
}

fn stored(call: &Call<'_>, scope: &str) -> Object {
    match call.state.configs.get(scope).map(Compact::to_value) {
        Some(Value::Object(config)) => config,
        _ => Object::new(),
    }
}

fn body(call: &Call<'_>, code: Code) -> Result<Object> {
    if call.request.body.bytes.len() > SETTINGS_BYTES_MAX {
        return Err(Code::TooLarge.with(format!("The request exceeds {SETTINGS_BYTES_MAX} bytes.")));
    }
    call.body(code)
}
