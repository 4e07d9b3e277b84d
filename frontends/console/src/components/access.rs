//! The controls that the pages of users and of tokens share.

use holdfast_types::{Fault, Role};
use maud::{Html, html};

use crate::context::Context;
use crate::ui;

pub(crate) fn tabs(current: &str) -> Html {
    html! {
        nav.tabs aria-label="Users and tokens" {
            @for (path, label) in [("/users", "Users"), ("/tokens", "Tokens")] {
                a href=(path) aria-current=[(path == current).then_some("page")] { (label) }
            }
        }
    }
}

/// The menus for a role and its scope. Only admins need them.
pub(crate) async fn role_controls(cx: &Context) -> Result<Html, Fault> {
    if !cx.is_admin() {
        return Ok(html! {});
    }
    let sources = cx.api.list_sources().await?.sources;
    let scopes = sources
        .iter()
        .map(|source| (source.name.as_str(), source.name.as_str()));
    let scopes = std::iter::once(("", "The whole cluster")).chain(scopes);
    let roles = Role::ALL.map(|role| (role.as_str(), role.as_str()));
    Ok(html! {
        div.fields {
            (ui::field("Role", "", ui::select("role", "", roles)))
            (ui::field("Scope", "", ui::select("source", "", scopes)))
        }
    })
}
