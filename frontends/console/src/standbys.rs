//! The standbys that the cluster keeps, with their lag.
//!
//! | module | job |
//! |---|---|
//! | `request` | the restore that an addition or a promotion asks for |
//! | `addition` | the form that adds a standby |
//! | `promotion` | starts the promotion of a standby |

mod addition;
mod promotion;
mod request;

use axum::Router;
use axum::routing::{get, post};
use holdfast_client::standbys::list_standbys;
use holdfast_client::v1;
use holdfast_types::Role;
use maud::html;

use crate::components::standbys::render_table;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::Reply;
use crate::ui;

/// A limit above the number of unfinished jobs that a cluster accepts, so that the list is
/// complete.
const MAX_JOBS: u32 = 10_000;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/standbys", get(list))
        .route(
            "/standbys/new",
            get(addition::show_form).post(addition::add),
        )
        .route("/standbys/{job}/promote", post(promotion::promote))
}

async fn list(cx: Context) -> Reply {
    let request = v1::ListJobsRequest {
        limit: MAX_JOBS,
        ..v1::ListJobsRequest::default()
    };
    let (jobs, sources) = tokio::try_join!(cx.api.list_jobs(request), cx.api.list_sources())?;
    let standbys = list_standbys(&jobs.jobs);
    let subtitle = html! { "A standby is a restore that stays current, and opens in seconds." };
    let actions = html! {
        @if cx.may_somewhere(Role::Restorer) { a.button.primary href="/standbys/new" { "Add a standby" } }
    };
    let table = if standbys.is_empty() {
        let advice =
            html! { "A standby needs a backup, and a registered PostgreSQL server to live on." };
        ui::empty("No standbys", advice)
    } else {
        render_table(&cx, &standbys, &sources.sources, true)
    };
    let content = html! {
        (ui::heading("Standbys", subtitle, actions))
        (ui::live("standbys", html! { div.card { (table) } }))
    };
    Ok(cx.page(NavigationEntry::Standbys, "Standbys", content))
}
