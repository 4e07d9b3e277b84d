//! Checks each request, identifies the caller, and calls the page.

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use holdfast_client::{Logins, Proof, Zone};
use holdfast_env::{Env, Identity};
use holdfast_types::{ErrorCode, Fault};
use http::request::Parts;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use maud::html;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::context::Context;
use crate::pages::login;
use crate::reply::{self, PageError};
use crate::session::{Browser, Cookie};
use crate::{
    assets, changes, guard, layout, overview, pages, restore, setup, source, standbys, ui,
};

/// The time that a page or an action may take.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for reading a form.
const FORM_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a form.
const MAX_FORM_BYTES: usize = 64 << 10;
/// The header with which the script marks the requests that refresh a page.
const REFRESH_HEADER: &str = "holdfast-refresh";

/// Answers the requests of all connections.
pub(crate) struct Console {
    env: Env,
    logins: Arc<dyn Logins>,
    pages: Router,
}

impl Console {
    pub(crate) fn new(env: Env, logins: Arc<dyn Logins>) -> Self {
        let pages = Router::new()
            .merge(overview::routes())
            .merge(setup::routes())
            .merge(source::routes())
            .merge(restore::routes())
            .merge(changes::routes())
            .merge(standbys::routes())
            .merge(pages::routes())
            .fallback(async || no_such_page())
            .method_not_allowed_fallback(async || no_such_page());
        Self { env, logins, pages }
    }

    pub(crate) async fn respond(
        &self,
        request: Request<Incoming>,
        peer: &str,
        identity: &Identity,
    ) -> Response {
        let (request, body) = request.into_parts();
        if let Some(asset) = assets::serve(request.uri.path()) {
            return asset;
        }
        let is_tls = *identity != Identity::Plaintext;
        let is_required = self.logins.requires_authentication();
        if let Err(fault) = guard::check_connection(&request.headers, peer, is_tls, is_required) {
            return bare_error(reply::status_of(&fault), &fault);
        }
        let form = match read_form(body).await {
            Ok(form) => form,
            Err((status, fault)) => return bare_error(status, &fault),
        };
        let browser = Browser::new(&request, &form, peer, identity, self.env.entropy.as_ref());
        let is_cross_origin = guard::is_cross_origin(&request.headers);
        if !browser.is_get && (is_cross_origin || !browser.has_form_token()) {
            let fault = Fault::new(
                ErrorCode::PermissionDenied,
                "the form is out of date, or comes from another site",
            );
            let fault = fault.hint("nothing was changed; allow cookies, and reload the page");
            return bare_error(StatusCode::FORBIDDEN, &fault);
        }
        if is_cross_origin && request.uri.query().is_some() {
            return confirm_link(&browser);
        }
        let result = timeout(PAGE_TIMEOUT, self.route(request, &browser)).await;
        let result = result.unwrap_or_else(|_| Err(timed_out(&browser)));
        let mut response =
            result.unwrap_or_else(|fault| bare_error(reply::status_of(&fault), &fault));
        browser.remember(&mut response);
        response
    }

    async fn route(&self, mut request: Parts, browser: &Browser) -> Result<Response, Fault> {
        let logins = self.logins.as_ref();
        match (browser.is_get, browser.path()) {
            (true, "/login") => return Ok(login::render_form(logins, browser, None)),
            (false, "/login") => return Ok(login::log_in(logins, browser).await),
            (false, "/logout") => return login::log_out(logins, browser).await,
            _ => {}
        }
        let is_refresh = request.headers.contains_key(REFRESH_HEADER);
        let Some(cx) = self.context(browser, is_refresh).await? else {
            return Ok(login::redirect(browser));
        };
        request.extensions.insert(cx.clone());
        let request = Request::from_parts(request, Body::empty());
        let Ok(mut response) = self.pages.clone().oneshot(request).await;
        if let Some(PageError(fault)) = response.extensions_mut().remove() {
            response = reply::html(layout::error_page(&cx, &fault));
            *response.status_mut() = reply::status_of(&fault);
        }
        let shows_notice = !is_refresh && !response.status().is_redirection();
        if shows_notice && !browser.cookie(Cookie::Notice).is_empty() {
            browser.set(&mut response, Cookie::Notice, "");
        }
        Ok(response)
    }

    /// Lets the caller in. Returns `None` if the caller must log in first.
    async fn context(&self, browser: &Browser, is_refresh: bool) -> Result<Option<Context>, Fault> {
        let proof = browser.proof();
        // A visit before logging in is no refused attempt, so it stays out of the audit log.
        let is_stranger = matches!(
            proof,
            Proof::Connection(Identity::Plaintext | Identity::Anonymous)
        );
        if is_stranger && self.logins.requires_authentication() {
            return Ok(None);
        }
        let api = match self.logins.log_in(browser.origin(), proof).await {
            Err(fault) if fault.code == ErrorCode::Unauthenticated => return Ok(None),
            result => result?,
        };
        let caller = api.who_am_i().await?;
        let name = browser.cookie(Cookie::Zone);
        let prefers_utc = !browser.cookie(Cookie::Utc).is_empty();
        let (zone, zone_name) = match Zone::named(name) {
            Some(zone) if !prefers_utc => (zone, name),
            _ => (Zone::utc(), "UTC"),
        };
        Ok(Some(Context {
            api,
            caller,
            env: self.env.clone(),
            now: self.env.clock.now(),
            zone,
            zone_name: zone_name.to_owned(),
            is_refresh,
            browser: browser.clone(),
        }))
    }
}

async fn read_form(body: Incoming) -> Result<Bytes, (StatusCode, Fault)> {
    let reading = timeout(
        FORM_READ_TIMEOUT,
        Limited::new(body, MAX_FORM_BYTES).collect(),
    );
    let (status, message) = match reading.await {
        Ok(Ok(form)) => return Ok(form.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => (
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the form is larger than {} KiB", MAX_FORM_BYTES >> 10),
        ),
        _ => (
            StatusCode::REQUEST_TIMEOUT,
            "the form did not arrive completely".to_owned(),
        ),
    };
    let fault = Fault::invalid(message).hint("nothing was changed");
    Err((status, fault))
}

fn no_such_page() -> PageError {
    PageError(Fault::not_found("the console has no such page"))
}

fn timed_out(browser: &Browser) -> Fault {
    let message = format!(
        "the cluster did not answer within {} seconds",
        PAGE_TIMEOUT.as_secs()
    );
    if browser.is_get {
        Fault::new(ErrorCode::DeadlineExceeded, message).hint("reload the page")
    } else {
        Fault::new(ErrorCode::Unknown, message)
            .hint("the change may have happened: check before you repeat it")
    }
}

fn bare_error(status: StatusCode, fault: &Fault) -> Response {
    let title = if status.is_server_error() {
        "The cluster is not available"
    } else {
        "The request was refused"
    };
    let mut response = reply::html(layout::bare_page(title, &ui::fault(fault)));
    *response.status_mut() = status;
    response
}

/// A query can name a store, which the cluster would then contact with the reader's rights. So a
/// link with a query from another site needs a click.
fn confirm_link(browser: &Browser) -> Response {
    let content = html! {
        p { "Another site sent you to this address of the console:" }
        p.mono.wrap { (browser.return_path()) }
        a.button.primary href=(browser.return_path()) { "Open it" }
    };
    reply::html(layout::bare_page("Open this link?", &content))
}
