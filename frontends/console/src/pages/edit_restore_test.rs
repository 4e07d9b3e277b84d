//! Handles the form that changes a schedule's restore test.

use axum::extract::Path;
use holdfast_client::v1;

use crate::components::restore_tests::chosen;
use crate::context::Context;
use crate::lookup::parse_id;
use crate::reply::Reply;

pub(super) async fn change(cx: Context, Path(id): Path<String>) -> Reply {
    let schedule = parse_id("schedule", &id)?;
    let (cadence, scratch) = chosen(&cx);
    let request = v1::AlterScheduleRequest {
        schedule,
        restore_test: Some(cadence),
        restore_test_into: Some(scratch),
        ..v1::AlterScheduleRequest::default()
    };
    cx.api.alter_schedule(request).await?;
    Ok(cx.redirect(
        &format!("/schedules/{schedule}"),
        "The schedule is changed.",
    ))
}
