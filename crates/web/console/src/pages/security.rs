//! SCRAM users, ACLs and client quotas.

use askama::Template;
use axum::{Form, extract::Query, response::Response};

use ottla_access::{Acl, Operation, PatternType, Permission, QuotaKind, Resource, ResourceType};
use ottla_client::{AdminError, ErrorCode, QuotaEntity, ScramMechanism};

use super::{
    params::Params,
    sorting::{Column, MAIN, Sorted},
    sources::may,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

/// Kafka's default PBKDF2 iteration count.
const SCRAM_ITERATIONS: u16 = 4096;
const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
/// The name that stands for the default entity of a type.
const DEFAULT_ENTITY: &str = "<default>";

#[derive(Template)]
#[template(path = "users.html")]
struct Users<'a> {
    cx: &'a Context,
    params: &'a Params,
    may_alter: bool,
    table: Sorted,
    rows: Vec<(String, Vec<ScramMechanism>)>,
}

const USER_COLUMNS: &[Column<(String, Vec<ScramMechanism>)>] =
    &[Column::Text("name", |(name, _)| Some(name.clone()))];

pub(super) async fn users(
    cx: Context,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page", "saved"])?;
    let users = cx.admin().scram_users().await?.into_iter();
    let matches = params.matcher();
    let users = users.filter(|(name, _)| matches(name));
    let mut rows = users
        .map(|(name, credentials)| (name, credentials.into_keys().collect()))
        .collect();
    render(&Users {
        cx: &cx,
        params: &params,
        may_alter: may(&cx, Operation::Alter, Resource::CLUSTER),
        table: MAIN.show(&params, &mut rows, USER_COLUMNS)?,
        rows,
    })
}

/// Sets or deletes a user's password for both mechanisms.
pub(super) async fn alter_user(
    cx: Context,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let admin = cx.admin();
    let name = params.required::<String>("name")?;
    for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
        if params.has("delete") {
            match admin.delete_scram_password(&name, mechanism).await {
                Err(AdminError::Rejected(error)) if error.code == ErrorCode::ResourceNotFound => {}
                deleted => deleted?,
            }
        } else {
            let password: String = params.required("password")?;
            admin
                .set_scram_password(&name, mechanism, &password, SCRAM_ITERATIONS)
                .await?;
        }
    }
    Ok(cx.redirect("security?saved=1"))
}

#[derive(Template)]
#[template(path = "acls.html")]
struct Acls<'a> {
    cx: &'a Context,
    params: &'a Params,
    has_authorizer: bool,
    may_alter: bool,
    table: Sorted,
    rows: Vec<Acl>,
}

const ACL_COLUMNS: &[Column<Acl>] = &[
    Column::Text("principal", |acl| Some(acl.principal.clone())),
    Column::Text("operation", |acl| {
        Some(format!("{} {}", acl.permission, acl.operation))
    }),
    Column::Text("resource", |acl| {
        Some(format!("{} {}", acl.resource_type, acl.resource_name))
    }),
    Column::Text("host", |acl| Some(acl.host.clone())),
];

pub(super) async fn acls(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page", "saved"])?;
    let (has_authorizer, mut rows) = match cx.admin().acls().await {
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::SecurityDisabled => {
            (false, Vec::new())
        }
        listed => (true, listed?),
    };
    let matches = params.matcher();
    rows.retain(|acl| matches(&acl.principal) || matches(&acl.resource_name));
    rows.sort_by(|a, b| a.principal.cmp(&b.principal));
    render(&Acls {
        cx: &cx,
        params: &params,
        has_authorizer,
        may_alter: has_authorizer && may(&cx, Operation::Alter, Resource::CLUSTER),
        table: MAIN.show(&params, &mut rows, ACL_COLUMNS)?,
        rows,
    })
}

pub(super) async fn alter_acl(
    cx: Context,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let acl = Acl {
        resource_type: params.required("type")?,
        resource_name: params.required("name")?,
        pattern_type: params.required("pattern")?,
        principal: params.required("principal")?,
        host: params.required("host")?,
        operation: params.required("operation")?,
        permission: params.required("permission")?,
    };
    if params.has("delete") {
        cx.admin().delete_acls(&[acl]).await?.pop().transpose()?;
    } else {
        cx.admin().create_acls(&[acl]).await?.pop().transpose()?;
    }
    Ok(cx.redirect("security/acls?saved=1"))
}

#[derive(Template)]
#[template(path = "quotas.html")]
struct Quotas<'a> {
    cx: &'a Context,
    params: &'a Params,
    may_alter: bool,
    table: Sorted,
    rows: Vec<QuotaRow<'a>>,
}

struct QuotaRow<'a> {
    /// Each entity type with its name, which is empty if the entity lacks that type.
    entity: [(&'static str, &'a str); 3],
    key: &'a str,
    value: f64,
}

fn quota_columns<'a>() -> [Column<QuotaRow<'a>>; 3] {
    [
        Column::Text("entity", |row| {
            let named = row.entity.iter().filter(|(_, name)| !name.is_empty());
            Some(
                named
                    .flat_map(|(kind, name)| [*kind, " ", *name, " "])
                    .collect(),
            )
        }),
        Column::Text("quota", |row| Some(row.key.to_owned())),
        // Sort keys are integers, so scale the limit, which may be a fraction.
        Column::Amount("limit", |row| (row.value * 1e6).whole()),
    ]
}

pub(super) async fn quotas(
    cx: Context,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["q", "sort", "order", "page", "saved"])?;
    let quotas = cx.admin().quotas().await?;
    let matches = params.matcher();
    let mut rows = Vec::new();
    for (entity, values) in &quotas {
        let entity = ENTITY_TYPES.map(|kind| match entity.get(kind) {
            Some(name) => (kind, name.as_deref().unwrap_or(DEFAULT_ENTITY)),
            None => (kind, ""),
        });
        if entity.iter().any(|(_, name)| matches(name)) {
            rows.extend(
                values
                    .iter()
                    .map(|(key, &value)| QuotaRow { entity, key, value }),
            );
        }
    }
    render(&Quotas {
        cx: &cx,
        params: &params,
        may_alter: may(&cx, Operation::AlterConfigs, Resource::CLUSTER),
        table: MAIN.show(&params, &mut rows, &quota_columns())?,
        rows,
    })
}

/// Sets a quota, or removes it if the form has no value.
pub(super) async fn alter_quota(
    cx: Context,
    Form(params): Form<Params>,
) -> Result<Response, PageError> {
    let mut entity = QuotaEntity::new();
    for kind in ENTITY_TYPES {
        if let Some(name) = params.optional::<String>(kind)? {
            entity.insert(kind.to_owned(), (name != DEFAULT_ENTITY).then_some(name));
        }
    }
    let change = (params.required("key")?, params.optional("value")?);
    cx.admin().alter_quotas(&entity, &[change]).await?;
    Ok(cx.redirect("security/quotas?saved=1"))
}
