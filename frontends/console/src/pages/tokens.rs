//! Tokens: those of programs, and the sessions of users.

use holdfast_client::{describe_role, quote_name, v1};
use holdfast_types::{Age, Fault};
use maud::{Html, html};

use crate::components::access;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Filter, Tone};

pub(super) async fn list(cx: Context) -> Reply {
    let role_controls = access::role_controls(&cx).await?;
    let mut tokens = cx.api.list_tokens().await?.tokens;
    tokens.retain(|token| {
        let kind = if token.user.is_empty() {
            "program"
        } else {
            "session"
        };
        ui::matches(
            &cx,
            &[("kind", kind)],
            &[&token.name, &rights(token), &token.created_by],
        )
    });
    let (tokens, pager) = ui::paged(&cx, &tokens);
    let rows = html! {
        @for token in tokens {
            tr id={ "token-" (token.name) } {
                td.wrap { strong { (token.name) } small { (rights(token)) } }
                td.wide-only { (ui::text(&token.created_by)) }
                td.num.wide-only { (cx.relative(&token.last_used)) }
                td.num {
                    @if token.expired { (ui::status(Tone::Neutral, "Expired")) }
                    @else { (cx.relative(&token.expires)) }
                }
                td { div.actions { (revoke_action(&cx, &token.name)) } }
            }
        }
    };
    let columns = [
        "Token",
        "Created by|wide-only",
        "Last used|num wide-only",
        "Expires|num",
        "Actions|unseen",
    ];
    let create = ActionButton {
        label: "Create token",
        title: "Create the token",
        effect: "A token lets a program act with one role. Its secret is shown once.",
        path: "/tokens/create",
        template: "CREATE TOKEN {name:name} WITH ROLE {role:word}[ ON SOURCE {source:name}] \
                   EXPIRES IN {lifetime:text};",
        fields: html! {
            div.fields {
                (ui::field("Name", "", html! { input name="name" autocomplete="off" required; }))
                (ui::field("Expires in", "", html! { input name="lifetime" value="90d" required; }))
            }
            (role_controls)
        },
        ..ActionButton::default()
    };
    let subtitle = html! { "Credentials of programs, and the sessions of users." };
    let content = html! {
        (ui::heading("Tokens", subtitle, html! { @if cx.is_admin() { (create.render(&cx)) } }))
        (access::tabs("/tokens"))
        (ui::filters(
            &cx,
            "Search tokens",
            &[Filter::new("kind", "Any kind", ["program", "session"])],
        ))
        (ui::live("tokens", html! { div.card { (ui::list("Tokens", &columns, rows)) } (pager) }))
    };
    Ok(cx.page(NavigationEntry::Users, "Tokens", content))
}

fn rights(token: &v1::Token) -> String {
    let roles = token
        .roles
        .iter()
        .map(|role| describe_role(&role.role, &role.source));
    match token.user.as_str() {
        "" => roles.collect::<Vec<_>>().join(", "),
        user => format!("session of {user}"),
    }
}

fn revoke_action(cx: &Context, name: &str) -> Html {
    let action = ActionButton {
        label: "Revoke",
        title: "Revoke the token",
        effect: &format!("Whoever uses {name} is locked out within seconds."),
        path: &ui::href("/tokens/revoke", &[("name", name)]),
        sql: &format!("DROP TOKEN {};", quote_name(name)),
        is_destructive: true,
        ..ActionButton::default()
    };
    action.render(cx)
}

/// Shows the secret in the response itself, so that no address or cookie holds it.
pub(super) async fn create(cx: Context) -> Reply {
    let lifetime = Age::read(cx.param("lifetime"))?.filter(|age| age.0.0 > 0);
    let Age(lifetime) = lifetime.ok_or_else(|| {
        Fault::invalid(format!("\"{}\" is not an age", cx.param("lifetime")))
            .hint("write an age such as 90d or 12h")
    })?;
    let request = v1::CreateTokenRequest {
        name: cx.param("name").to_owned(),
        roles: vec![v1::RoleGrant {
            role: cx.param("role").to_owned(),
            source: cx.param("source").to_owned(),
        }],
        lifetime_ms: lifetime.0,
    };
    let created = cx.api.create_token(request).await?;
    let token = created.token.unwrap_or_default();
    let subtitle = html! { (ui::sentence(&rights(&token))) ", until " (cx.time(&token.expires)) };
    let content = html! {
        (ui::heading(&format!("Token {}", token.name), subtitle, html! {}))
        (ui::callout(
            Tone::Warn,
            "Copy the secret now",
            html! { "The cluster keeps only its digest." },
        ))
        (ui::copyable(&[("Secret", &created.secret)]))
        div { a.button href="/tokens" { "Done" } }
    };
    Ok(cx.page(NavigationEntry::Users, "New token", content))
}

pub(super) async fn revoke(cx: Context) -> Reply {
    cx.api.revoke_token(cx.param("name")).await?;
    Ok(cx.redirect("/tokens", "The token is revoked."))
}
