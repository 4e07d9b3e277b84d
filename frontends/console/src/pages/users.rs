//! Users and their roles.

use axum::extract::Path;
use holdfast_client::{describe_role, quote_name, v1};
use holdfast_types::Role;
use maud::{Html, html};

use crate::components::access::{role_controls, tabs};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::no_such_action;
use crate::reply::Reply;
use crate::ui::{self, ActionButton, Filter};

pub(super) async fn list(cx: Context) -> Reply {
    let all = cx.api.list_users().await?.users;
    let grants = cx
        .api
        .list_grants(v1::ListGrantsRequest::default())
        .await?
        .grants;
    let role_controls = role_controls(&cx).await?;
    let mut users = Vec::new();
    for user in &all {
        let own: Vec<&v1::UserGrant> = grants
            .iter()
            .filter(|grant| grant.user == user.name)
            .collect();
        let is_match =
            |role: &str, source: &str| ui::matches(&cx, &[("role", role)], &[&user.name, source]);
        if is_match("", "") || own.iter().any(|grant| is_match(&grant.role, &grant.source)) {
            users.push((user, own));
        }
    }
    let (users, pager) = ui::paged(&cx, &users);
    let rows = html! {
        @for (user, grants) in users {
            tr id={ "user-" (ui::segment(&user.name)) } {
                td.wrap { strong { (user.name) } }
                td {
                    @for grant in grants {
                        div.grant {
                            (describe_role(&grant.role, &grant.source)) (revoke(&cx, grant))
                        }
                    }
                    @if grants.is_empty() { (ui::nothing()) }
                }
                td.num.wide-only { (cx.relative(&user.changed)) }
                td {
                    div.actions { @if cx.is_admin() { (actions(&cx, &user.name, &role_controls)) } }
                }
            }
        }
    };
    let columns = [
        "User",
        "Roles",
        "Password set|num wide-only",
        "Actions|unseen",
    ];
    let menus = [Filter::new("role", "Any role", Role::ALL.map(Role::as_str))];
    let subtitle = html! { "Who may log in to the console, the command line and SQL." };
    let content = html! {
        (ui::heading("Users", subtitle, html! { @if cx.is_admin() { (add(&cx)) } }))
        (tabs("/users"))
        (ui::filters(&cx, "Search users", &menus))
        (ui::live("users", html! { div.card { (ui::list("Users", &columns, rows)) } (pager) }))
    };
    Ok(cx.page(NavigationEntry::Users, "Users", content))
}

pub(super) async fn change(cx: Context, Path(verb): Path<String>) -> Reply {
    let name = cx.param("user");
    let role = || v1::RoleRequest {
        user: name.to_owned(),
        role: cx.param("role").to_owned(),
        source: cx.param("source").to_owned(),
    };
    let described = describe_role(cx.param("role"), cx.param("source"));
    let notice = match verb.as_str() {
        "add" | "password" => {
            let request = v1::PutUserRequest {
                name: name.to_owned(),
                password: cx.raw_param("password").to_owned(),
                alter: verb == "password",
                ..v1::PutUserRequest::default()
            };
            cx.api.put_user(request).await?;
            format!("User {name} can log in with the new password.")
        }
        "drop" => {
            cx.api.drop_user(name).await?;
            format!("User {name} is dropped.")
        }
        "grant" => {
            cx.api.grant_role(role()).await?;
            format!("User {name} is {described}.")
        }
        "revoke" => {
            cx.api.revoke_role(role()).await?;
            format!("User {name} is no longer {described}.")
        }
        _ => return Err(no_such_action().into()),
    };
    Ok(cx.redirect("/users", &notice))
}

fn password_field() -> Html {
    let input =
        html! { input type="password" name="password" autocomplete="new-password" required; };
    ui::field("Password", "", input)
}

fn add(cx: &Context) -> Html {
    let action = ActionButton {
        label: "Add user",
        title: "Add the user",
        effect: "Grant the user a role afterwards.",
        path: "/users/add",
        template: "CREATE USER {user:name} WITH PASSWORD :'password';",
        fields: html! {
            (ui::field("Name", "", html! { input name="user" autocomplete="off" required; }))
            (password_field())
        },
        ..ActionButton::default()
    };
    action.render(cx)
}

fn actions(cx: &Context, user: &str, role_controls: &Html) -> Html {
    let path = |verb| ui::href(&format!("/users/{verb}"), &[("user", user)]);
    let name = quote_name(user);
    let grant = ActionButton {
        label: "Grant",
        title: "Grant the role",
        effect: &format!("The role takes effect at once, also in open sessions of {user}."),
        path: &path("grant"),
        template: "GRANT {role:word}[ ON SOURCE {source:name}] TO {user:name};",
        fields: html! { input type="hidden" name="user" value=(user); (role_controls) },
        ..ActionButton::default()
    };
    let password = ActionButton {
        label: "Password",
        title: "Set the password",
        effect: &format!("All sessions of {user} end."),
        path: &path("password"),
        sql: &format!("ALTER USER {name} WITH PASSWORD :'password';"),
        fields: password_field(),
        ..ActionButton::default()
    };
    let drop = ActionButton {
        label: "Drop",
        title: "Drop the user",
        effect: &format!("{user} can no longer log in. Their jobs and schedules continue."),
        path: &path("drop"),
        sql: &format!("DROP USER {name};"),
        is_destructive: true,
        ..ActionButton::default()
    };
    html! { (grant.render(cx)) (password.render(cx)) (drop.render(cx)) }
}

fn revoke(cx: &Context, grant: &v1::UserGrant) -> Html {
    if !cx.is_admin() {
        return html! {};
    }
    let scope = match grant.source.as_str() {
        "" => String::new(),
        source => format!(" ON SOURCE {}", quote_name(source)),
    };
    let query = [
        ("user", grant.user.as_str()),
        ("role", &grant.role),
        ("source", &grant.source),
    ];
    let action = ActionButton {
        label: "Revoke",
        title: "Revoke the role",
        effect: &format!(
            "{} stops being {}.",
            grant.user,
            describe_role(&grant.role, &grant.source)
        ),
        path: &ui::href("/users/revoke", &query),
        sql: &format!(
            "REVOKE {}{scope} FROM {};",
            grant.role,
            quote_name(&grant.user)
        ),
        is_destructive: true,
        ..ActionButton::default()
    };
    action.render(cx)
}
