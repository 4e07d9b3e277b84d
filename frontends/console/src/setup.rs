//! The steps from an empty cluster to a tested backup. Each step's state is in the cluster or in its
//! address, so the reader can leave and come back.

mod first_runs;
mod schedule;
mod server;
mod store;

use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/setup", get(server::show_form).post(server::add))
        .route("/setup/{name}/check", get(server::check))
        .route(
            "/setup/{name}/store",
            get(store::show_form).post(store::test),
        )
        .route(
            "/setup/{name}/schedule",
            get(schedule::show_form).post(schedule::create),
        )
        .route("/setup/{name}/first", get(first_runs::show))
}
