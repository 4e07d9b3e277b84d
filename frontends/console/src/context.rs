//! What a page knows about its request.

use axum::extract::FromRequestParts;
use axum::response::Response;
use holdfast_client::{ControlApi, Zone, v1};
use holdfast_env::Env;
use holdfast_types::{Fault, Role, Timestamp};
use http::request::Parts;
use maud::{Html, html};
use std::sync::Arc;

use crate::reply::{self, PageError};
use crate::session::{Browser, Cookie};
use crate::ui::values::{distance, nothing};

/// A request of a caller who has been let in.
#[derive(Clone)]
pub(crate) struct Context {
    /// The cluster, with the caller's rights.
    pub(crate) api: Arc<dyn ControlApi>,
    pub(crate) caller: v1::Caller,
    pub(crate) env: Env,
    /// When the request arrived.
    pub(crate) now: Timestamp,
    /// The zone in which the reader sees and types times.
    pub(crate) zone: Zone,
    pub(crate) zone_name: String,
    /// Whether the script only asks for the live parts of a page.
    pub(crate) is_refresh: bool,
    pub(crate) browser: Browser,
}

impl Context {
    /// Returns a field of the form or the query without surrounding spaces, or the empty text.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.raw_param(name).trim()
    }

    /// Returns a field exactly as it was sent.
    pub(crate) fn raw_param(&self, name: &str) -> &str {
        self.browser.params.first(name)
    }

    /// Returns all values of a field.
    pub(crate) fn params(&self, name: &str) -> Vec<&str> {
        let pairs = self.browser.params.pairs().filter(|(key, _)| *key == name);
        pairs.map(|(_, value)| value).collect()
    }

    /// Returns whether a checkbox is set.
    pub(crate) fn flag(&self, name: &str) -> bool {
        !self.param(name).is_empty()
    }

    /// Returns whether the caller has a role on a source, or on the cluster if `source` is empty.
    /// This only decides what a page offers. The cluster checks every call.
    pub(crate) fn may(&self, role: Role, source: &str) -> bool {
        self.grants_of(role)
            .any(|grant| grant.source.is_empty() || grant.source == source)
    }

    /// Returns whether the caller has a role in any scope.
    pub(crate) fn may_somewhere(&self, role: Role) -> bool {
        self.grants_of(role).next().is_some()
    }

    /// Returns whether the caller is an admin of the cluster.
    pub(crate) fn is_admin(&self) -> bool {
        self.may(Role::Admin, "")
    }

    /// Returns whether the caller is the owner that a job or schedule names.
    pub(crate) fn owns(&self, owner: &str) -> bool {
        !owner.is_empty() && owner == self.caller.name
    }

    fn grants_of(&self, role: Role) -> impl Iterator<Item = &v1::RoleGrant> {
        let grants = self.caller.roles.iter();
        grants.filter(move |grant| grant.role.parse().is_ok_and(|own: Role| own.includes(role)))
    }

    /// Returns the hidden field that every `POST` form needs.
    pub(crate) fn csrf(&self) -> Html {
        self.browser.csrf()
    }

    /// Returns a new request key. A form that carries one creates one job, however often it is
    /// sent.
    pub(crate) fn request_key(&self) -> String {
        let entropy = &self.env.entropy;
        format!(
            "console-{:016x}{:016x}",
            entropy.next_u64(),
            entropy.next_u64()
        )
    }

    /// Sends the browser to a path of the console, which then shows the notice once.
    pub(crate) fn redirect(&self, path: &str, notice: &str) -> Response {
        let mut response = reply::see_other(path);
        self.browser.set(&mut response, Cookie::Notice, notice);
        response
    }

    /// Shows a time in the reader's zone.
    pub(crate) fn time(&self, time: impl MaybeTime) -> Html {
        self.show(time, |time| {
            let is_this_year = self.zone.format(time, "%Y") == self.zone.format(self.now, "%Y");
            if is_this_year {
                self.zone.format(time, "%-d %b, %H:%M:%S")
            } else {
                self.zone.format(time, "%-d %b %Y, %H:%M:%S")
            }
        })
    }

    /// Shows how far a time is from now: `3 min ago`, `in 2 h`.
    pub(crate) fn relative(&self, time: impl MaybeTime) -> Html {
        self.show(time, |time| distance(time, self.now))
    }

    /// Shows when something is due, which is now if that time has passed.
    pub(crate) fn due(&self, time: impl MaybeTime) -> Html {
        self.show(time, |time| {
            if time <= self.now {
                "due now".to_owned()
            } else {
                distance(time, self.now)
            }
        })
    }

    fn show(&self, time: impl MaybeTime, text: impl Fn(Timestamp) -> String) -> Html {
        let Some(time) = time.timestamp() else {
            return nothing();
        };
        let mut title = time.format("%Y-%m-%d %H:%M:%S UTC");
        if self.zone != Zone::utc() {
            let local = self.zone.format(time, "%Y-%m-%d %H:%M:%S");
            title = format!("{local} {}\n{title}", self.zone_name);
        }
        html! { time datetime=(time.format("%Y-%m-%dT%H:%M:%SZ")) title=(title) { (text(time)) } }
    }
}

/// A time, or a field of the protocol that is empty or holds one.
pub(crate) trait MaybeTime {
    fn timestamp(self) -> Option<Timestamp>;
}

impl MaybeTime for Timestamp {
    fn timestamp(self) -> Option<Timestamp> {
        Some(self)
    }
}

impl MaybeTime for Option<Timestamp> {
    fn timestamp(self) -> Option<Timestamp> {
        self
    }
}

impl MaybeTime for &str {
    fn timestamp(self) -> Option<Timestamp> {
        self.parse().ok()
    }
}

impl MaybeTime for &String {
    fn timestamp(self) -> Option<Timestamp> {
        self.parse().ok()
    }
}

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, PageError> {
        let missing = || Fault::internal("the request has no caller");
        Ok(parts.extensions.remove().ok_or_else(missing)?)
    }
}
