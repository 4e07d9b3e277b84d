//! The tabs with a source's servers and trends. `restore` has the source's first tab.

mod acknowledge;
mod servers;
mod trends;

use axum::Router;
use axum::routing::{get, post};

pub(crate) fn routes() -> Router {
    Router::new()
        .route(
            "/sources/{name}/servers",
            get(servers::show).post(servers::change),
        )
        .route("/sources/{name}/trends", get(trends::show))
        .route("/acknowledge", post(acknowledge::change))
}
