//! Validates tokens against the identity provider's key set (JWKS), and keeps that set current.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use hyper::Request;
use jsonwebtoken::{AlgorithmFamily, Validation};
use serde_json::Value;
use tokio::sync::Notify;

use ottla_types::Backoff;

use super::key::{SigningKey, TokenHeader};
use crate::{
    error::{AuthError, SettingError},
    http::{Endpoint, FetchError},
    principal::{Login, Principal},
    properties::Properties,
};

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// Minimum time between refreshes, so that forged key ids cannot flood the identity provider.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Maximum time that a login with an unknown key id waits for a refresh.
const REFRESH_WAIT: Duration = Duration::from_secs(5);

/// The signing keys and expected claims of one listener.
pub(crate) struct Validator {
    properties: Properties,
    endpoint: Endpoint,
    validation: Validation,
    subject_claim: String,
    refresh_interval: Duration,
    backoff: Duration,
    backoff_max: Duration,
    keys: ArcSwap<Vec<(Option<String>, SigningKey)>>,
    refresh_requested: Notify,
    refreshed: Notify,
}

impl Validator {
    pub(crate) fn new(
        properties: &Properties,
        options: &Properties,
    ) -> Result<Validator, SettingError> {
        properties.check_class(
            "sasl.oauthbearer.jwt.validator.class",
            &["DefaultJwtValidator", "BrokerJwtValidator"],
        )?;
        let endpoint = Endpoint::new(properties, URL, options)?;
        let mut validation = Validation::new_for_family(AlgorithmFamily::Rsa);
        validation.validate_nbf = true;
        validation.leeway = properties
            .parse::<u16>("sasl.oauthbearer.clock.skew.seconds", "30")?
            .into();
        let audiences = properties.list("sasl.oauthbearer.expected.audience");
        if audiences.is_empty() {
            check_may_be_unverified(properties, "audience")?;
            validation.validate_aud = false;
        } else {
            validation.set_audience(&audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if let Some(issuer) = properties.get("sasl.oauthbearer.expected.issuer") {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        } else {
            check_may_be_unverified(properties, "issuer")?;
        }
        let duration = |name, default| {
            properties
                .parse(&format!("sasl.oauthbearer.jwks.endpoint.{name}"), default)
                .map(Duration::from_millis)
        };
        Ok(Validator {
            properties: properties.clone(),
            endpoint,
            validation,
            subject_claim: properties.parse("sasl.oauthbearer.sub.claim.name", "sub")?,
            refresh_interval: duration("refresh.ms", "3600000")?,
            backoff: duration("retry.backoff.ms", "100")?.max(Duration::from_millis(1)),
            backoff_max: duration("retry.backoff.max.ms", "10000")?,
            keys: ArcSwap::default(),
            refresh_requested: Notify::new(),
            refreshed: Notify::new(),
        })
    }

    pub(crate) fn is_unencrypted(&self) -> bool {
        matches!(self.endpoint, Endpoint::Http(_, None))
    }

    /// Verifies a token's signature and claims. The login lasts until the token expires.
    pub(crate) fn validate(&self, token: &str) -> Result<Login, AuthError> {
        let header = TokenHeader::of(token)
            .ok_or_else(|| AuthError::new("the token is not a signed JWT"))?;
        let mut error = AuthError::new(
            "the token's signing key is not in the JWKS, or was skipped as unusable",
        );
        for key in self.candidates(header.kid.as_deref()) {
            match key.verify(token, &self.validation) {
                Ok(claims) => return self.login(&claims),
                Err(cause) => error = AuthError::new(format!("invalid token: {cause}")),
            }
        }
        Err(error)
    }

    fn login(&self, claims: &Value) -> Result<Login, AuthError> {
        let subject = claims[&self.subject_claim]
            .as_str()
            .filter(|subject| !subject.trim().is_empty());
        let subject = subject.ok_or_else(|| {
            AuthError::new(format!("the token has no {} claim", self.subject_claim))
        })?;
        let expiry = claims["exp"]
            .as_f64()
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let now = Duration::from_secs(jsonwebtoken::get_current_timestamp());
        Ok(Login {
            principal: Principal::user(subject),
            scram: None,
            // A token that expired within the allowed clock skew still gets a usable session.
            lifetime: Some(
                expiry
                    .unwrap_or_default()
                    .saturating_sub(now)
                    .max(Duration::from_secs(1)),
            ),
        })
    }

    /// Returns the keys that match a key id, and requests a refresh if there are none.
    fn candidates(&self, key_id: Option<&str>) -> Vec<SigningKey> {
        let keys = self.keys.load();
        let matching = keys
            .iter()
            .filter(|(id, _)| key_id.is_none() || id.as_deref() == key_id);
        let matching: Vec<_> = matching.map(|(_, key)| key.clone()).collect();
        if matching.is_empty() {
            self.refresh_requested.notify_one();
        }
        matching
    }

    /// Waits for a refresh if the token names an unknown key, as after a key rotation.
    pub(crate) async fn await_key(&self, token: &str) {
        let refreshed = self.refreshed.notified();
        if self.lacks_key(token) {
            let _ = tokio::time::timeout(REFRESH_WAIT, refreshed).await;
        }
    }

    fn lacks_key(&self, token: &str) -> bool {
        TokenHeader::of(token)
            .is_some_and(|header| self.candidates(header.kid.as_deref()).is_empty())
    }

    /// Loads the key set. HTTP requests are retried for `retry.backoff.max.ms`.
    pub(crate) async fn load(&self) -> Result<(), SettingError> {
        let started = tokio::time::Instant::now();
        let mut backoff = Backoff::new(self.backoff, Duration::MAX);
        while let Err(reason) = self.fetch().await {
            let delay = backoff.next_delay();
            if matches!(self.endpoint, Endpoint::File(_))
                || started.elapsed() + delay > self.backoff_max
            {
                return Err(self.properties.error(URL, reason));
            }
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    /// Refreshes the key set periodically and on request. A failure keeps the previous keys.
    pub(crate) async fn maintain(&self) {
        loop {
            let _ = tokio::time::timeout(self.refresh_interval, self.refresh_requested.notified())
                .await;
            if let Err(error) = self.load().await {
                tracing::warn!(%error, "refresh token keys; keeping the previous ones");
                self.refresh_requested.notify_one();
            }
            self.refreshed.notify_waiters();
            tokio::time::sleep(REFRESH_INTERVAL_MIN).await;
        }
    }

    async fn fetch(&self) -> Result<(), KeySetError> {
        let body = self
            .endpoint
            .fetch(Request::builder(), String::new())
            .await?;
        self.store_keys(&body)
    }

    /// Replaces the keys with the signing keys of a JSON Web Key Set (RFC 7517).
    fn store_keys(&self, body: &[u8]) -> Result<(), KeySetError> {
        let set: Value = serde_json::from_slice(body).map_err(KeySetError::Malformed)?;
        let mut keys = Vec::new();
        // Providers also publish encryption keys.
        let all = set["keys"].as_array().into_iter().flatten();
        for jwk in
            all.filter(|jwk| jwk.is_object() && (jwk["use"].is_null() || jwk["use"] == "sig"))
        {
            let key_id = jwk["kid"].as_str().map(str::to_owned);
            match SigningKey::parse(jwk) {
                Ok(key) => keys.push((key_id, key)),
                Err(reason) => {
                    tracing::warn!(key_id, %reason, "skipping an unusable key of the JWKS")
                }
            }
        }
        if keys.is_empty() {
            return Err(KeySetError::NoSigningKey);
        }
        self.keys.store(Arc::new(keys));
        Ok(())
    }
}

/// Fails unless `sasl.oauthbearer.allow.unverified.<claim>` allows an audience or issuer without an
/// expected value, as in Kafka 4.4. Providers sign the tokens of many tenants and services with one key.
fn check_may_be_unverified(properties: &Properties, claim: &str) -> Result<(), SettingError> {
    let key = format!("sasl.oauthbearer.allow.unverified.{claim}");
    if properties
        .get(&key)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        tracing::warn!(claim, "oauth tokens are accepted with any value of a claim");
        return Ok(());
    }
    let reason = format!(
        "OAUTHBEARER needs the {claim} that this cluster's tokens name. Set this key, or set \
         {key}=true to accept tokens of any {claim}"
    );
    Err(properties.error(&format!("sasl.oauthbearer.expected.{claim}"), reason))
}

/// Why the key set cannot be loaded.
#[derive(Debug, thiserror::Error)]
enum KeySetError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("invalid JWKS: {0}")]
    Malformed(serde_json::Error),
    #[error("the JWKS contains no public signing key")]
    NoSigningKey,
}
