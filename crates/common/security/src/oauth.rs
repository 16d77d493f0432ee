//! SASL/OAUTHBEARER (RFC 7628) with signed JSON Web Tokens (KIP-768).

mod key;
mod source;
mod validator;

pub(crate) use source::TokenSource;
pub(crate) use validator::Validator;

/// Returns the authorization id and the token of a client's message. Extensions are ignored.
pub(crate) fn parse_message(message: &str) -> Option<(&str, &str)> {
    let mut fields = message.strip_suffix("\x01\x01")?.split('\x01');
    let authorization_id = match fields.next()?.strip_prefix("n,")?.strip_suffix(',')? {
        "" => "",
        field => field.strip_prefix("a=")?,
    };
    let (scheme, token) = fields
        .find_map(|field| field.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((authorization_id, token.trim()))
}
