//! Builds the restore request with which a standby is added or promoted.

use holdfast_client::v1;
use holdfast_types::{Fault, Rights, Role};

use crate::backup_access::{first_and_others, keys};
use crate::components::option_fields::{list_offered, read_filled};
use crate::context::Context;

/// Builds the restore of a database from these stores, unless the form names another. The caller adds the
/// destination.
pub(super) async fn build(
    cx: &Context,
    stores: &[String],
    database: &str,
    new_name: &str,
) -> Result<v1::SubmitRestoreRequest, Fault> {
    let (from, more_from) = match cx.param("store") {
        "" => first_and_others(stores),
        typed => (typed.to_owned(), Vec::new()),
    };
    let schedules = cx.api.list_schedules().await?.schedules;
    let lender = schedules.iter().find(|schedule| {
        let copy = schedule.copy.as_ref().and_then(|copy| copy.stores.first());
        schedule.keys.is_some()
            && (schedule.into == from || copy == Some(&from))
            && cx.may(Role::Admin, &schedule.source)
    });
    let mut encryption = keys(cx, lender.map_or(0, |schedule| schedule.id));
    if let Some(keys) = &mut encryption {
        keys.if_needed = keys.schedule != 0;
    }
    Ok(v1::SubmitRestoreRequest {
        from,
        more_from,
        target: Some(v1::Target {
            databases: vec![database.to_owned()],
            tables: Vec::new(),
        }),
        new_db_name: if new_name == database { "" } else { new_name }.to_owned(),
        encryption,
        options: v1::JobOptions::of_texts(read_filled(cx, list_offered::<Rights>())),
        ..v1::SubmitRestoreRequest::default()
    })
}
