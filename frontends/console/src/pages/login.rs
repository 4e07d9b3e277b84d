//! Logging in and out.

use axum::response::Response;
use holdfast_client::{Credentials, Logins, Proof, TOKEN_PREFIX, v1};
use holdfast_types::{ErrorCode, Fault, Secret};
use maud::html;

use crate::session::{Browser, Cookie};
use crate::{layout, reply, ui};

/// Sends a caller without a valid session to the form.
pub(crate) fn redirect(browser: &Browser) -> Response {
    let next = Some(browser.return_path()).filter(|path| *path != "/");
    let ended = if browser.has_session() { "1" } else { "" };
    let query = [("next", next.unwrap_or_default()), ("ended", ended)];
    let mut response = reply::see_other(&ui::href("/login", &query));
    if browser.has_session() {
        browser.set(&mut response, Cookie::Session, "");
    }
    response
}

pub(crate) fn render_form(
    logins: &dyn Logins,
    browser: &Browser,
    error: Option<&Fault>,
) -> Response {
    let params = &browser.params;
    let content = html! {
        @if let Some(error) = error { (ui::fault(error)) }
        @else if !params.first("ended").is_empty() { p.muted { "Your session has ended." } }
        form.stack method="post" action="/login" {
            (browser.csrf())
            input type="hidden" name="next" value=(params.first("next"));
            (ui::field("User", "", html! {
                input name="user" autocomplete="username" autocapitalize="none" spellcheck="false"
                    value=(params.first("user")) autofocus;
            }))
            (ui::field("Password or token", "With a token, leave the user empty.", html! {
                input type="password" name="password" autocomplete="current-password" required;
            }))
            button.button.primary { "Log in" }
        }
        @if logins.requires_authentication() {
            p.muted { "An admin creates users with " code { "holdfast user add" } "." }
        } @else {
            p.muted { "This cluster requires no login. " a href="/" { "Continue without one" } }
        }
    };
    let mut response = reply::html(layout::bare_page("Log in", &content));
    if let Some(error) = error {
        *response.status_mut() = reply::status_of(error);
    }
    response
}

pub(crate) async fn log_in(logins: &dyn Logins, browser: &Browser) -> Response {
    match session_token(logins, browser).await {
        Ok(token) => {
            let mut response = reply::see_other(browser.params.first("next"));
            browser.set(&mut response, Cookie::Session, token.expose());
            response
        }
        // The cluster's hint is for the command line.
        Err(fault) if fault.code == ErrorCode::Unauthenticated => {
            let fault = Fault::new(fault.code, "the user, password or token is wrong");
            render_form(logins, browser, Some(&fault))
        }
        Err(fault) => render_form(logins, browser, Some(&fault)),
    }
}

/// Checks a token, or trades a password for one.
async fn session_token(logins: &dyn Logins, browser: &Browser) -> Result<Secret, Fault> {
    let user = browser.params.first("user").trim().to_owned();
    let password = Secret::new(browser.params.first("password"));
    let log_in = |credentials| logins.log_in(browser.origin(), Proof::Credentials(credentials));
    if user.is_empty() && password.expose().trim().starts_with(TOKEN_PREFIX) {
        let token = Secret::new(password.expose().trim());
        log_in(Credentials::Token(token.clone())).await?;
        return Ok(token);
    }
    let api = log_in(Credentials::Password { user, password }).await?;
    let token = api.login(v1::LoginRequest::default()).await?;
    Ok(Secret::new(token.secret))
}

/// Ends the session. If the cluster cannot revoke its token, the session stays and the caller
/// sees the error.
pub(crate) async fn log_out(logins: &dyn Logins, browser: &Browser) -> Result<Response, Fault> {
    let revoke = async {
        let api = logins.log_in(browser.origin(), browser.proof()).await?;
        // A token with a name of its own may also be in use by a program.
        if api.who_am_i().await?.name.starts_with("token:") {
            Ok(())
        } else {
            api.revoke_token("").await
        }
    };
    if browser.has_session() {
        let revoked = revoke.await;
        if let Err(fault) = revoked
            && fault.code != ErrorCode::Unauthenticated
        {
            return Err(fault.context("you are still logged in"));
        }
    }
    let mut response = reply::see_other("/login");
    browser.set(&mut response, Cookie::Session, "");
    Ok(response)
}
