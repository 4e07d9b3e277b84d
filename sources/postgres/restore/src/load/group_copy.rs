//! Loads the rows of several tables in one transaction with one mark.

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{SinkExt, stream};
use holdfast_postgres_server::copy::CopyWriter;
use holdfast_postgres_server::identifier::{Spelling, literal};
use holdfast_postgres_server::session::{Session, fault as session_fault};
use holdfast_postgres_server::text_row::run;
use holdfast_postgres_state::RowBlock;
use holdfast_types::Fault;
use tokio_postgres::Statement;

use super::copy::{self, LoadOutcome, LoadTarget, find_binary_rejecters, without_values};
use crate::destination::marks::Marks;
use crate::destination::search_paths::set_path;

/// A table and all its rows. It must have at least one column, and none in text format.
#[derive(Debug)]
pub(crate) struct TableRows {
    pub(crate) target: LoadTarget,
    pub(crate) blocks: Vec<RowBlock>,
}

/// Loads a part that consists of several tables with the same source encoding. Each note is stored
/// under its own part name. Loading it again, concurrently or later, changes nothing.
///
/// # Errors
/// A server error, which never contains a row value.
pub(crate) async fn load_together(
    session: &Session,
    marks: &Marks,
    part: &str,
    tables: &[TableRows],
    notes: &[(String, String)],
) -> Result<LoadOutcome, Fault> {
    if !marks.begin(session, &format!("part/{part}")).await? {
        return Ok(LoadOutcome::AlreadyLoaded);
    }
    let context = "cannot load small tables";
    let loaded = async {
        let rows = copy_all(session, tables, context).await?;
        let notes = notes.iter();
        let notes: String = notes
            .map(|(part, note)| marks.note_statement(part, note))
            .collect();
        let end = format!("SET LOCAL client_encoding = 'UTF8'; {notes} COMMIT");
        run(session, context, &end).await?;
        Ok::<_, Fault>(rows)
    };
    match loaded.await {
        Ok(rows) => Ok(LoadOutcome::Loaded { rows }),
        Err(fault) => {
            let _ = run(session, context, "ROLLBACK").await;
            Err(fault)
        }
    }
}

async fn copy_all(session: &Session, tables: &[TableRows], context: &str) -> Result<u64, Fault> {
    let targets: Vec<_> = tables.iter().map(|table| &table.target).collect();
    let rejecters = find_binary_rejecters(session, &targets, context).await?;
    let mut direct = Vec::new();
    let mut others = Vec::new();
    for (index, table) in tables.iter().enumerate() {
        if rejecters.contains(&index) {
            others.push(table);
        } else if !table.blocks.is_empty() {
            direct.push(table);
        }
    }
    let mut count = copy_directly(session, direct, context).await?;
    for table in others {
        run(session, context, "SET LOCAL client_encoding = 'UTF8'").await?;
        let blocks: Vec<Result<RowBlock, Fault>> = table.blocks.iter().cloned().map(Ok).collect();
        count += Box::pin(copy::copy(
            session,
            &table.target,
            stream::iter(blocks),
            context,
        ))
        .await?;
    }
    Ok(count)
}

async fn copy_directly(
    session: &Session,
    mut filled: Vec<&TableRows>,
    context: &str,
) -> Result<u64, Fault> {
    // The functions of columns and checks run under their table's search path. Tables without one
    // go first, under the session's path.
    filled.sort_by_key(|table| table.target.search_path.clone());
    let Some(first) = filled.first() else {
        return Ok(0);
    };
    // Until the rows end, the server also reads statements in the rows' encoding.
    let encoding = literal(&first.target.encoding);
    let set = format!("SET LOCAL client_encoding = {encoding}");
    run(session, context, &set).await?;
    // Pipeline the prepares, to avoid a round trip for each.
    let preparing = filled.iter().map(|table| prepare(session, &table.target));
    let preparing: Vec<_> = preparing.collect();
    let statements = try_join_all(preparing).await?;
    let mut count = 0;
    let mut path = &None;
    for (table, statement) in filled.iter().zip(&statements) {
        let fault = |error: tokio_postgres::Error| load_error(&error, &table.target);
        if let Some(own) = &table.target.search_path
            && path.as_ref() != Some(own)
        {
            run(session, context, "SET LOCAL client_encoding = 'UTF8'").await?;
            run(session, context, &format!("{}{set}", set_path(own))).await?;
            path = &table.target.search_path;
        }
        let sink = session.client().copy_in::<_, Bytes>(statement);
        let mut sink = std::pin::pin!(sink.await.map_err(fault)?);
        let mut writer = CopyWriter::new();
        sink.as_mut().feed(writer.take()).await.map_err(fault)?;
        for block in &table.blocks {
            let bytes = block.bytes.clone();
            sink.as_mut().feed(bytes).await.map_err(fault)?;
        }
        sink.as_mut().feed(writer.finish()).await.map_err(fault)?;
        count += sink.as_mut().finish().await.map_err(fault)?;
    }
    Ok(count)
}

async fn prepare(session: &Session, target: &LoadTarget) -> Result<Statement, Fault> {
    let spelling = Spelling::of(&target.encoding);
    let names = target.columns.iter();
    let names: Vec<String> = names
        .map(|column| spelling.identifier(&column.name))
        .collect();
    let sql = format!(
        "COPY {} ({}) FROM STDIN (FORMAT binary)",
        spelling.qualified(&target.schema, &target.table),
        names.join(", ")
    );
    let prepared = session.client().prepare(&sql).await;
    prepared.map_err(|error| load_error(&error, target))
}

fn load_error(error: &tokio_postgres::Error, target: &LoadTarget) -> Fault {
    let context = format!("cannot load {}.{}", target.schema, target.table);
    without_values(session_fault(error).context(context))
}
