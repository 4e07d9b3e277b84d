//! Handles the form that promotes a standby.

use axum::extract::Path;
use holdfast_client::standbys::name_member;
use holdfast_client::v1;
use holdfast_types::changes::TransactionSide;
use holdfast_types::standby::OLD_OPEN;
use holdfast_types::{Fault, PointName};

use super::request;
use crate::components::standbys::find_collection;
use crate::context::Context;
use crate::lookup::parse_id;
use crate::reply::Reply;

/// Promotes the standby of a job. That job may have ended, because another has taken over since.
pub(super) async fn promote(cx: Context, Path(id): Path<String>) -> Reply {
    let job = cx.api.get_job(parse_id("job", &id)?).await?;
    let Some(standby) = &job.standby else {
        let fault = Fault::not_found("this job keeps no standby");
        return Err(fault.hint("the page Standbys lists them").into());
    };
    let sources = cx.api.list_sources().await?.sources;
    let stores = match sources
        .iter()
        .find_map(|source| find_collection(source, &job))
    {
        Some(collection) => collection.stores.as_slice(),
        None => std::slice::from_ref(&job.collection),
    };
    let members = match name_member(&job) {
        "" => Vec::new(),
        member => vec![format!("{}={member}", standby.origin_member)],
    };
    let restore = request::build(&cx, stores, &standby.origin, &standby.database).await?;
    let mut options = restore.read_options()?;
    options.accept = read_accepted(&cx);
    let request = v1::SubmitRestoreRequest {
        request_key: cx.param("request_key").to_owned(),
        as_of: read_time(&cx)?,
        into_source: job.source.clone(),
        members,
        options: v1::JobOptions::of(&options),
        ..restore
    };
    let promotion = cx.api.promote_standby(request).await?.job;
    Ok(cx.redirect(&format!("/jobs/{promotion}"), "The promotion has started."))
}

/// Reads the shortfalls in spite of which the promotion goes on.
fn read_accepted(cx: &Context) -> Vec<String> {
    let typed = cx.param("accept").split(',').map(str::trim);
    let names = typed.chain(cx.flag(OLD_OPEN).then_some(OLD_OPEN));
    names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Reads a time in the reader's zone, a side of a transaction or a point's name, as `--as-of` does.
fn read_time(cx: &Context) -> Result<String, Fault> {
    let typed = cx.param("as_of");
    if typed.is_empty() || TransactionSide::read(typed).is_some() {
        return Ok(typed.to_owned());
    }
    match cx.zone.as_of(typed, cx.now) {
        Ok(time) => Ok(time.to_string()),
        Err(_) if typed.parse::<PointName>().is_ok() => Ok(typed.to_owned()),
        Err(fault) => Err(fault),
    }
}
