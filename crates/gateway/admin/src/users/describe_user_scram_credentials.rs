//! DescribeUserScramCredentials: lists mechanisms and iteration counts, but no keys (KIP-554).

use std::collections::BTreeSet;

use ottla_gateway::{RequestContext, translate::find_duplicates};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        describe_user_scram_credentials_response::{
            CredentialInfo, DescribeUserScramCredentialsResult,
        },
    },
};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = cx.image();
    let users = &image.scram().users;
    let find = |name: &str| users.get(name).filter(|user| !user.credentials.is_empty());
    let requested = request
        .users
        .iter()
        .flatten()
        .map(|user| user.name.as_str());
    let duplicates = find_duplicates(requested.clone());
    let mut names: BTreeSet<&str> = requested.collect();
    if names.is_empty() {
        names.extend(
            users
                .keys()
                .map(String::as_str)
                .filter(|name| find(name).is_some()),
        );
    }
    let results = names.into_iter().map(|name| {
        let result =
            DescribeUserScramCredentialsResult::default().with_user(name.to_owned().into());
        let (code, message) = match find(name) {
            _ if duplicates.contains(name) => {
                (ErrorCode::DuplicateResource, "the user is named twice")
            }
            None => (
                ErrorCode::ResourceNotFound,
                "the user has no SCRAM credential",
            ),
            Some(user) => {
                let infos = user.credentials.iter().map(|(mechanism, credential)| {
                    CredentialInfo::default()
                        .with_mechanism(mechanism.code())
                        .with_iterations(credential.iterations.cast_signed())
                });
                return result
                    .with_error_message(None)
                    .with_credential_infos(infos.collect());
            }
        };
        result
            .with_error_code(code.code())
            .with_error_message(Some(message.into()))
    });
    DescribeUserScramCredentialsResponse::default()
        .with_error_message(None)
        .with_results(results.collect())
}
