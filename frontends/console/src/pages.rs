//! The lists of the cluster's objects, with their details and actions.

mod audit;
mod chain;
mod collections;
mod edit_restore_test;
mod edit_schedule;
mod job;
mod jobs;
pub(crate) mod login;
mod new_schedule;
mod notifications;
mod schedules;
mod tokens;
mod users;
mod workers;

use axum::Router;
use axum::response::Response;
use axum::routing::{get, post};

use crate::context::Context;
use crate::reply;
use crate::session::Cookie;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/jobs", get(jobs::list))
        .route("/jobs/{id}", get(job::show))
        .route("/jobs/{id}/{verb}", post(job::control))
        .route("/schedules", get(schedules::list))
        .route(
            "/schedules/new",
            get(new_schedule::show_form).post(new_schedule::create),
        )
        .route("/schedules/preview", post(new_schedule::show_form))
        .route("/schedules/{id}", get(schedules::show))
        .route(
            "/schedules/{id}/edit",
            get(edit_schedule::show_form).post(edit_schedule::save),
        )
        .route("/schedules/{id}/set-test", post(edit_restore_test::change))
        .route("/schedules/{id}/{verb}", post(schedules::control))
        .route("/collections", get(collections::list))
        .route("/collections/chains", get(collections::chains))
        .route(
            "/collections/layers",
            get(chain::layers).post(chain::layers),
        )
        .route("/collections/verify", post(chain::verify))
        .route("/workers", get(workers::list))
        .route("/notifications", get(notifications::list))
        .route("/notifications/{verb}", post(notifications::change))
        .route("/users", get(users::list))
        .route("/users/{verb}", post(users::change))
        .route("/tokens", get(tokens::list))
        .route("/tokens/create", post(tokens::create))
        .route("/tokens/revoke", post(tokens::revoke))
        .route("/audit", get(audit::list))
        .route("/zone", post(choose_zone))
}

/// Switches between the reader's zone and UTC.
async fn choose_zone(cx: Context) -> Response {
    let mut response = reply::see_other(cx.param("next"));
    cx.browser.set(&mut response, Cookie::Utc, cx.param("utc"));
    response
}
