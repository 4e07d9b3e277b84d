//! Tries a mask on a sample against the tables' constraints, so that a rule that cannot work fails before the load.
//!
//! The database does not exist yet. So a constraint that needs one of its functions or extensions is not tried.

use bytes::Bytes;
use futures::SinkExt;
use holdfast_postgres_mask::{RelationSample, Trial};
use holdfast_postgres_server::copy::CopyWriter;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session, sql_state};
use holdfast_source::ShortfallKind;
use holdfast_types::Fault;

use crate::Finding;
use crate::load::row_filter::RowFilter;
use crate::select::SelectedDatabase;

/// Returns a shortfall for each constraint that the masked sample violates.
pub(super) async fn try_masks(
    session: &Session,
    database: &SelectedDatabase,
) -> Result<Vec<Finding>, Fault> {
    let Some(plan) = &database.mask else {
        return Ok(Vec::new());
    };
    let encoding = &database.newest()?.catalog.facts.locale.encoding;
    let mut findings = Vec::new();
    for RelationSample { layout, block } in &database.mask_samples {
        let Some(filter) = RowFilter::of(database, layout)? else {
            continue;
        };
        let masked = filter.apply(block.clone())?;
        for trial in plan.list_trials(layout) {
            let tried = load(
                session,
                &trial,
                encoding,
                trial.pick_columns(layout, &masked)?,
            )
            .await;
            session.execute("ROLLBACK").await?;
            match tried {
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) if sql_state(&fault).is_some_and(|state| state.starts_with("23")) => {
                    let what = format!(
                        "the mask of {} gives values that violate it",
                        trial.masked.join(" and ")
                    );
                    let finding = Finding::flawed(ShortfallKind::Constraints, trial.name, what);
                    findings.push(finding.help(
                        "give those columns rules whose values it accepts, such as set or keep",
                    ));
                }
                _ => {}
            }
        }
    }
    findings.dedup_by(|later, earlier| later.object == earlier.object);
    Ok(findings)
}

async fn load(
    session: &Session,
    trial: &Trial,
    encoding: &str,
    rows: Vec<u8>,
) -> Result<(), Fault> {
    let begin = format!(
        "BEGIN; {}; SET LOCAL client_encoding = {}",
        trial.sql,
        literal(encoding)
    );
    session.execute(&begin).await?;
    let copying = async {
        let statement = format!("COPY {} FROM STDIN (FORMAT binary)", Trial::TABLE);
        let mut sink = std::pin::pin!(session.client().copy_in::<_, Bytes>(&statement).await?);
        let mut writer = CopyWriter::new();
        for piece in [writer.take(), rows.into(), writer.finish()] {
            sink.feed(piece).await?;
        }
        sink.finish().await
    };
    session.within(STATEMENT_DEADLINE, copying).await.map(drop)
}
