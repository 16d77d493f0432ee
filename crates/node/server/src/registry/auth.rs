//! Authenticates registry requests like those of the HTTP port, and checks them against the ACLs.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{StatusCode, header::WWW_AUTHENTICATE},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
};
use ottla_access::{Operation, Resource, Subject};
use ottla_console::{Conditions, Refusal, is_same_origin};
use ottla_ledger::Tenant;
use ottla_registry::{Caller, Error, Registry};
use ottla_security::Principal;

use crate::{
    access::Access,
    http_auth::{HttpAuth, HttpClient},
};

pub(crate) fn router(registry: Registry, auth: Arc<HttpAuth>) -> Router {
    ottla_registry::router(registry).layer(from_fn_with_state(auth, identify))
}

async fn identify(
    State(auth): State<Arc<HttpAuth>>,
    Extension(client): Extension<HttpClient>,
    mut request: Request,
    next: Next,
) -> Response {
    // The API accepts any content type, so any web page could make a browser post to it.
    let is_cross_site = !is_same_origin(request.headers());
    let principal = if !auth.access.is_loaded() {
        Err(Refusal::Starting)
    } else if is_cross_site && !request.method().is_safe() {
        Err(Refusal::CrossSite)
    } else {
        auth.authenticate(&client, request.headers()).await
    };
    match principal {
        Ok(principal) => {
            let user = User {
                access: Arc::clone(&auth.access),
                tenant: Tenant::of(principal.as_str(), client.address),
                principal,
                address: client.address,
                conditions: client.conditions,
            };
            request
                .extensions_mut()
                .insert::<Arc<dyn Caller>>(Arc::new(user));
            next.run(request).await
        }
        Err(reason) => {
            let status = reason.status();
            let challenge = (status == StatusCode::UNAUTHORIZED)
                .then_some([(WWW_AUTHENTICATE, "Basic realm=\"ottla\"")]);
            (challenge, Error::http(status, reason)).into_response()
        }
    }
}

struct User {
    access: Arc<Access>,
    principal: Principal,
    address: IpAddr,
    tenant: Tenant,
    conditions: Conditions,
}

impl User {
    fn subject(&self) -> Subject<'_> {
        Subject {
            principal: self.principal.as_str(),
            address: self.address,
        }
    }
}

impl Caller for User {
    fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.access.permits(self.subject(), operation, resource)
    }

    fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.access
            .authorize_request(&self.conditions, self.subject(), operation, resource)
    }

    fn audit(&self, change: &str) {
        let Subject { principal, address } = self.subject();
        for (part, change) in ottla_security::audit_parts(change) {
            tracing::info!(target: "audit", principal, %address, change, part, "schema registry change");
        }
    }
}
