//! `holdfast query` and `holdfast open`.

use holdfast_postgres_local::clients::{find_psql, format_address, run_psql};
use holdfast_postgres_local::{Contents, ScratchDatabase};
use holdfast_types::Fault;
use std::io::{self, IsTerminal};

use crate::args::{OpenArgs, QueryArgs, QueryFormat};
use crate::backup_state::{BackupState, with_state};
use crate::context::Context;
use crate::exit::Exit;
use crate::export::{ExportOutput, ResultStyle, SpooledResult};
use crate::text_file::read_statements;

pub(super) async fn run(context: &Context, mut arguments: QueryArgs) -> Result<Exit, Fault> {
    let style = match (arguments.format, arguments.spreadsheet_safe) {
        (None | Some(QueryFormat::Csv), true) => ResultStyle::Spreadsheet,
        (_, true) => return Err(Fault::invalid("--spreadsheet-safe is an option of CSV")),
        (None, _) if context.output.is_json() => ResultStyle::Json,
        (None | Some(QueryFormat::Table), _) => ResultStyle::Table,
        (Some(QueryFormat::Csv), _) => ResultStyle::Csv,
        (Some(QueryFormat::Json), _) => ResultStyle::Json,
    };
    let source = &mut arguments.state.source;
    // With --from, the only positional word is the statement and not the collection.
    if arguments.statement.is_none() && !source.from.is_empty() {
        arguments.statement = source.what.take();
    }
    let statement = match arguments.statement {
        Some(statement) => statement,
        None => read_statement(context).await?,
    };
    let mut result = SpooledResult::create()?;
    let querying = async |state: &BackupState<'_>| {
        state
            .with_scratch(async |scratch: &mut ScratchDatabase<'_>, _: &Contents| {
                scratch.prepare_queries(&statement).await?;
                scratch.query(&statement, &mut result).await
            })
            .await
    };
    let exit = with_state(
        context,
        "QUERY",
        (&arguments.state, &arguments.tables, true),
        querying,
    )
    .await?;
    if exit != Exit::Interrupted {
        let printing = move |file: &_| match result.print(style, file) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            other => other,
        };
        ExportOutput::create(&context.env, "-", false)?
            .write_with(printing)
            .await?;
    }
    Ok(exit)
}

async fn read_statement(context: &Context) -> Result<String, Fault> {
    let text = if io::stdin().is_terminal() {
        String::new()
    } else {
        read_statements(&context.env).await?
    };
    match text.trim() {
        "" => Err(Fault::invalid("the statement is missing")
            .hint("write it after the collection; for a prompt, use `holdfast open`")),
        statement => Ok(statement.to_owned()),
    }
}

pub(super) async fn open(context: &Context, arguments: OpenArgs) -> Result<Exit, Fault> {
    let opening = async |state: &BackupState<'_>| {
        state
            .with_scratch(
                async |scratch: &mut ScratchDatabase<'_>, contents: &Contents| {
                    let psql = if arguments.address {
                        None
                    } else {
                        let tools = arguments.state.pg_tools.as_deref();
                        Some(find_psql(&context.env, contents.server_major(), tools).await?)
                    };
                    let dsn = scratch.open_to_clients().await?;
                    state.print_notes();
                    context.output.note(format!(
                        "database {} as of {} is open, read-only",
                        state.database,
                        state.as_of()
                    ));
                    if let Some(psql) = psql {
                        state.is_at_prompt.set(true);
                        return run_psql(&psql, &dsn, &state.database).await;
                    }
                    // The user knows the password of a named server.
                    let address = format_address(&dsn, arguments.state.server.is_none());
                    context
                        .output
                        .item(&serde_json::json!({ "address": address }), || {
                            address.clone()
                        });
                    context.output.note("press Ctrl-C to close it");
                    crate::roles::interrupted().await;
                    Ok(())
                },
            )
            .await
    };
    with_state(
        context,
        "OPEN",
        (&arguments.state, &arguments.tables, true),
        opening,
    )
    .await
}
