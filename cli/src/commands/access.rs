//! `holdfast token`, `role`, `store` and `audit`.

use holdfast_client::{ControlApi, describe_role, read_audit_log, v1};
use holdfast_types::Fault;
use serde_json::json;

use crate::args::{AuditArgs, RoleCommand, StoreCommand, TokenCommand};
use crate::context::Context;
use crate::exit::Exit;
use crate::name_filter::only;
use crate::requests::fields::wire_text;
use crate::views::{allowed_stores_text, audit_text, grants_text, tokens_text};

pub(super) async fn token(context: &Context, command: TokenCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let output = context.output;
    match command {
        TokenCommand::Add {
            name,
            role,
            source,
            expires,
        } => {
            let mut scopes: Vec<String> = source.iter().map(ToString::to_string).collect();
            if scopes.is_empty() {
                scopes.push(String::new());
            }
            let roles = role.iter().flat_map(|role| {
                scopes.iter().map(|source| v1::RoleGrant {
                    role: role.to_string(),
                    source: source.clone(),
                })
            });
            let request = v1::CreateTokenRequest {
                name: name.unwrap_or_default(),
                roles: roles.collect(),
                lifetime_ms: expires.0,
            };
            let created = api.create_token(request).await?;
            let token = created.token.unwrap_or_default();
            output.note(format!(
                "token {} is valid until {}; its secret is shown only this once",
                token.name, token.expires
            ));
            let view = json!({ "token": token, "secret": created.secret });
            output.result(&view, || created.secret);
        }
        TokenCommand::List { name } => {
            let all = api.list_tokens().await?.tokens;
            let tokens = only(all, "token", name, |token| token.name.clone())?;
            output.result(&json!({ "tokens": tokens }), || tokens_text(&tokens));
        }
        TokenCommand::Remove { name } => {
            api.revoke_token(&name).await?;
            output.result(&json!({ "revoked": name }), || {
                format!("token {name} is revoked")
            });
        }
    }
    Ok(Exit::Ok)
}

pub(super) async fn role(context: &Context, command: RoleCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let (arguments, is_grant) = match command {
        RoleCommand::Grant(arguments) => (arguments, true),
        RoleCommand::Revoke(arguments) => (arguments, false),
        RoleCommand::List { name } => {
            let user = name.unwrap_or_default();
            let listed = api.list_grants(v1::ListGrantsRequest { user }).await?;
            context
                .output
                .result(&listed, || grants_text(&listed.grants));
            return Ok(Exit::Ok);
        }
    };
    let request = v1::RoleRequest {
        user: arguments.name.clone(),
        role: arguments.role.to_string(),
        source: wire_text(arguments.source),
    };
    let role = describe_role(&request.role, &request.source);
    let response = if is_grant {
        api.grant_role(request).await?
    } else {
        api.revoke_role(request).await?
    };
    let verb = match (is_grant, response.no_op) {
        (true, false) => "now has",
        (true, true) => "already has",
        (false, false) => "no longer has",
        (false, true) => "did not have",
    };
    context.output.result(&response, || {
        format!("user {} {verb} the role {role}", arguments.name)
    });
    Ok(Exit::Ok)
}

pub(super) async fn store(context: &Context, command: StoreCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let (arguments, is_allowed) = match command {
        StoreCommand::Allow(arguments) => (arguments, true),
        StoreCommand::Disallow(arguments) => (arguments, false),
        StoreCommand::List => {
            let listed = api.list_allowed_stores().await?;
            context
                .output
                .result(&listed, || allowed_stores_text(&listed.stores));
            return Ok(Exit::Ok);
        }
    };
    let prefix = arguments.prefix.uri_for_cluster()?;
    let request = v1::AllowedStore {
        prefix,
        source: wire_text(arguments.source),
    };
    let response = if is_allowed {
        api.allow_store(request).await?
    } else {
        api.disallow_store(request).await?
    };
    let text = match (is_allowed, response.no_op) {
        (true, false) => "the store is allowed",
        (true, true) => "the store was already allowed",
        (false, false) => "the entry is removed",
        (false, true) => "no entry has this prefix and source; `holdfast store list` shows them",
    };
    context.output.result(&response, || text.to_owned());
    Ok(Exit::Ok)
}

pub(super) async fn audit(context: &Context, arguments: AuditArgs) -> Result<Exit, Fault> {
    let filter = v1::ListAuditRequest {
        user: wire_text(arguments.by),
        action: wire_text(arguments.action),
        result: wire_text(arguments.result),
        source: wire_text(arguments.source),
        since: wire_text(arguments.since),
        ..v1::ListAuditRequest::default()
    };
    let page = read_audit_log(&context.client()?, filter, arguments.limit).await?;
    let view = json!({ "entries": page.entries, "has_more": page.next != 0 });
    context.output.result(&view, || audit_text(&page.entries));
    if page.next != 0 {
        context
            .output
            .note("older entries are not shown: raise --limit");
    }
    Ok(Exit::Ok)
}
