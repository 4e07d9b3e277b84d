//! Handles the form that acknowledges a warning.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::context::Context;
use crate::reply::Reply;

pub(super) async fn change(cx: Context) -> Reply {
    let (until, notice) = match cx.param("until") {
        "" => (String::new(), "The warning counts again."),
        date => (
            cx.zone
                .read(date, cx.now)?
                .ok_or_else(|| Fault::invalid("this is not a date"))?
                .to_string(),
            "The warning is acknowledged.",
        ),
    };
    cx.api
        .acknowledge_warning(v1::Acknowledgement {
            warning: cx.param("warning").to_owned(),
            until,
        })
        .await?;
    Ok(cx.redirect(cx.param("next"), notice))
}
