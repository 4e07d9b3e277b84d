//! `holdfast sql`.

use holdfast_client::ControlApi;
use holdfast_sql::{SqlConsole, SqlEvent};
use holdfast_types::{ErrorCode, Fault};
use serde_json::{Map, Value};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::exit::Exit;
use crate::follow::exit_of;
use crate::output::Table;
use crate::text_file::read_statements;

pub(super) async fn run(
    context: &Context,
    execute: Vec<String>,
    source: &str,
) -> Result<Exit, Fault> {
    let text = if execute.is_empty() {
        read_statements(&context.env).await?
    } else {
        execute.join(";\n")
    };
    let api = Arc::new(context.client()?);
    let mut console = SqlConsole::new(Arc::clone(&api) as _, context.env.clone(), source);
    // An error comes back with the first statement.
    if let Ok(caller) = api.who_am_i().await
        && !caller.name.is_empty()
    {
        console.set_user(caller.name);
    }
    let cancelled = CancellationToken::new();
    let interrupted = async {
        crate::roles::interrupted().await;
        cancelled.cancel();
        std::future::pending::<()>().await;
    };
    let mut of_jobs = Exit::Ok;
    let running = console.run(&text, &cancelled, |event| {
        if let SqlEvent::JobEnded(job) = &event {
            of_jobs = with_job(of_jobs, exit_of(job));
        }
        show(context, event);
    });
    tokio::select! {
        biased;
        ended = running => match ended {
            Ok(()) => Ok(of_jobs),
            Err(fault) => {
                context.output.sql_error(&fault);
                Ok(match of_jobs {
                    _ if fault.code == ErrorCode::Cancelled && cancelled.is_cancelled() => Exit::Interrupted,
                    Exit::Ok | Exit::Problems => Exit::of(&fault),
                    // Execution stops at the first failed job.
                    failed => failed,
                })
            }
        },
        () = interrupted => Ok(Exit::Interrupted),
    }
}

/// Updates the combined exit code after another job has ended. The worst result wins, and a failed
/// job is always the last.
fn with_job(before: Exit, job: Exit) -> Exit {
    match job {
        Exit::Ok => before,
        worse => worse,
    }
}

fn show(context: &Context, event: SqlEvent) {
    let output = context.output;
    match event {
        SqlEvent::Notice { message, hint } => {
            output.note(format!("notice: {message}"));
            if let Some(hint) = hint {
                output.note(format!("hint: {hint}"));
            }
        }
        SqlEvent::Done { tag } => {
            let mut value = Map::new();
            value.insert("done".to_owned(), Value::String(tag.clone()));
            output.item(&value, || tag);
        }
        // The exit code reports the outcome, and notices have already reported the job's problems.
        SqlEvent::JobEnded(_) => {}
        SqlEvent::Rows { columns, rows } if output.is_json() => {
            for row in rows {
                let cells = row
                    .into_iter()
                    .map(|cell| cell.map_or(Value::Null, Value::String));
                let row: Map<String, Value> = columns.iter().cloned().zip(cells).collect();
                output.item(&row, String::new);
            }
        }
        SqlEvent::Rows { columns, rows } => {
            let names: Vec<&str> = columns.iter().map(String::as_str).collect();
            let mut table = Table::new(&names);
            for row in rows {
                table.cells(row.into_iter().map(Option::unwrap_or_default));
            }
            output.item(&(), || table.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_job_is_the_exit_code() {
        let of = |jobs: &[Exit]| jobs.iter().copied().fold(Exit::Ok, with_job);
        assert_eq!(of(&[Exit::Ok, Exit::Ok]), Exit::Ok);
        assert_eq!(of(&[Exit::Problems, Exit::Ok]), Exit::Problems);
        assert_eq!(of(&[Exit::Problems, Exit::Failed]), Exit::Failed);
    }
}
