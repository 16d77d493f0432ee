//! AlterUserScramCredentials: creates, replaces and deletes SCRAM credentials (KIP-554).

use std::collections::{BTreeMap, BTreeSet};

use ottla_gateway::{
    RequestContext,
    translate::{DENIED, Rejection, reject},
};
use ottla_metadata::{Command, Outcome, ScramChange};
use ottla_security::scram;
use ottla_types::{ScramMechanism, SecretBytes};
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
        alter_user_scram_credentials_request::ScramCredentialUpsertion,
        alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
    },
};

use crate::{
    controller_call::{Call, execute, merge_results},
    denied::Deny,
    state::Admin,
};

/// Maximum length of a user name or a salt.
const FIELD_BYTES_MAX: usize = 1024;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    if let Err(code) = cx.authorize_delegation() {
        return request.deny(cx.version(), code);
    }
    let deletions = request
        .deletions
        .iter()
        .map(|item| (&item.name, deletion(cx, &item.name, item.mechanism)));
    let upsertions = request
        .upsertions
        .iter()
        .map(|item| (&item.name, upsertion(item)));
    let mut by_user = BTreeMap::new();
    for (name, change) in deletions.chain(upsertions) {
        // As in Kafka, a request may change a user once, even if the mechanisms differ.
        by_user
            .entry(name.to_string())
            .and_modify(|earlier: &mut Result<_, _>| {
                let twice = "a user cannot be altered twice in one request";
                *earlier = earlier
                    .clone()
                    .and(reject(ErrorCode::DuplicateResource, twice));
            })
            .or_insert(change);
    }
    let changes: Vec<_> = by_user
        .iter()
        .filter_map(|(name, change)| Some((name.clone(), change.clone().ok()?)))
        .collect();
    let call = Call {
        items: changes.len(),
        command: Command::AlterScram {
            changes,
            decoy_key: SecretBytes(scram::random_text().into_bytes()),
        },
        deadline: cx.default_deadline(),
        validate_only: false,
    };
    let submitted = execute(cx, call, |outcome| match outcome {
        Outcome::AlteredScram(results) => Ok(results),
        other => Err(other),
    })
    .await;
    let (names, checked): (Vec<_>, Vec<_>) = by_user.into_iter().unzip();
    let results = names
        .into_iter()
        .zip(merge_results(checked, submitted))
        .map(|(name, outcome)| {
            let result = AlterUserScramCredentialsResult::default().with_user(name.into());
            match outcome {
                Ok(_) => result.with_error_message(None),
                Err(Rejection { code, message }) => result
                    .with_error_code(code.code())
                    .with_error_message(Some(message.into())),
            }
        });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn check(name: &str, mechanism: i8) -> Result<ScramMechanism, Rejection> {
    if !(1..=FIELD_BYTES_MAX).contains(&name.len()) {
        return reject(
            ErrorCode::UnacceptableCredential,
            format!("a user name must have 1 to {FIELD_BYTES_MAX} bytes"),
        );
    }
    ScramMechanism::from_code(mechanism).map_or_else(
        || {
            reject(
                ErrorCode::UnsupportedSaslMechanism,
                "unknown SCRAM mechanism",
            )
        },
        Ok,
    )
}

/// Validates the deletion of a credential. The credential with which this node logs in to other
/// nodes cannot be deleted: the quorum would fail, and it is needed to create the credential again.
fn deletion(cx: &RequestContext, name: &str, mechanism: i8) -> Result<ScramChange, Rejection> {
    let mechanism = check(name, mechanism)?;
    if Admin::of(cx)
        .own_credentials
        .contains(&(name.to_owned(), mechanism))
    {
        return reject(
            ErrorCode::InvalidRequest,
            "this node logs in to other nodes with this credential: switch all nodes to another \
             user before you delete it",
        );
    }
    Ok(ScramChange::Delete(mechanism))
}

fn upsertion(item: &ScramCredentialUpsertion) -> Result<ScramChange, Rejection> {
    let mechanism = check(&item.name, item.mechanism)?;
    let iterations = u32::try_from(item.iterations).unwrap_or_default();
    if !scram::ITERATIONS.contains(&iterations) {
        return reject(
            ErrorCode::UnacceptableCredential,
            "iterations must be from 4096 to 16384",
        );
    }
    if !(1..=FIELD_BYTES_MAX).contains(&item.salt.len())
        || item.salted_password.len() != scram::key_bytes(mechanism)
    {
        return reject(
            ErrorCode::UnacceptableCredential,
            "the salt or the salted password has an invalid length",
        );
    }
    Ok(ScramChange::Upsert(
        mechanism,
        scram::credential(mechanism, &item.salted_password, &item.salt, iterations),
    ))
}

impl Deny for AlterUserScramCredentialsRequest {
    fn deny(self, _: i16, code: ErrorCode) -> AlterUserScramCredentialsResponse {
        let mut users = BTreeSet::from_iter(self.deletions.into_iter().map(|item| item.name));
        users.extend(self.upsertions.into_iter().map(|item| item.name));
        let rows = users.into_iter().map(|user| {
            AlterUserScramCredentialsResult::default()
                .with_user(user)
                .with_error_code(code.code())
                .with_error_message(Some(DENIED.into()))
        });
        AlterUserScramCredentialsResponse::default().with_results(rows.collect())
    }
}
