//! Opens the state of a database for `export`, `query` and `open`, and cleans up after them.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::{Contents, PrivateServer, ScratchDatabase, ServerNeeds};
use holdfast_source::Notes;
use holdfast_types::{Fault, Timestamp};
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::BTreeSet;

use crate::args::{RestoreTime, StateArgs, TableChoice, TargetArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::export::RemoteExport;
use crate::mask_draft;
use crate::one_shot::{open_server, read_server};
use crate::output::StepDisplay;
use crate::requests::fields::{print_resolved_time, wire_target, wire_text};
use crate::requests::table_names::complete_tables;
use crate::roles::{interrupted, terminated};
use crate::temporary::TemporaryDirectory;

/// One database of a backup at one time.
pub(crate) struct BackupState<'a> {
    context: &'a Context,
    arguments: &'a StateArgs,
    pub(crate) export: RemoteExport<'a>,
    pub(crate) database: String,
    requested_as_of: String,
    /// Whether Ctrl-C is meant for another program.
    pub(crate) is_at_prompt: Cell<bool>,
    is_interrupted: Cell<bool>,
    has_problems: Cell<bool>,
}

/// A state, its tables, and whether a customer's passwords and tokens stay.
pub(crate) type StateChoice<'a> = (&'a StateArgs, &'a TableChoice, bool);

/// Opens a state, and runs `work` on it. Prints the notes and problems that come up.
pub(crate) async fn with_state(
    context: &Context,
    title: &str,
    choice @ (arguments, tables, _): StateChoice<'_>,
    work: impl AsyncFnOnce(&BackupState<'_>) -> Result<(), Fault>,
) -> Result<Exit, Fault> {
    let reading = async |api: &dyn ControlApi, stores| {
        let request = build_request(context, api, choice, stores).await?;
        Box::pin(mask_draft::check_export(context, api, request.clone())).await?;
        let opened = api.open_export(request).await?;
        opened
            .notes
            .iter()
            .for_each(|note| context.output.note(note));
        let notes = if arguments.strict {
            Notes::strict()
        } else {
            Notes::default()
        };
        let state = BackupState {
            context,
            arguments,
            export: RemoteExport {
                api,
                id: opened.export,
                notes: notes.refusing(&arguments.accept),
                progress: StepDisplay::new(context.output, title),
                data_time: Mutex::default(),
            },
            database: opened.database,
            requested_as_of: opened.as_of,
            is_at_prompt: Cell::new(false),
            is_interrupted: Cell::new(false),
            has_problems: Cell::new(false),
        };
        let done = Box::pin(work(&state)).await;
        state.print_notes();
        if state.is_earlier_than_requested()
            && tables.table.is_empty()
            && tables.customer.rows.is_empty()
        {
            let advice = "note: with --table for each table that you need, other tables cannot make the time earlier";
            context.output.warning(advice);
        }
        state.export.close().await;
        match done {
            Err(_) if state.is_interrupted.get() => Ok(Exit::Interrupted),
            Err(fault) => Err(fault),
            Ok(()) if state.has_problems.get() => Ok(Exit::Problems),
            Ok(()) => Ok(Exit::Ok),
        }
    };
    arguments
        .source
        .read(context, arguments.local, reading)
        .await
}

async fn build_request(
    context: &Context,
    api: &dyn ControlApi,
    (arguments, tables, keeps_logins): StateChoice<'_>,
    stores: Vec<String>,
) -> Result<v1::OpenExportRequest, Fault> {
    let chosen = arguments.source.resolve(context, api, stores).await?;
    let (from, more_from) = chosen.stores;
    if let Some(RestoreTime::At(time)) = &arguments.as_of {
        print_resolved_time(context, "as of", Some(*time));
    }
    let showing = async {
        let request = v1::ShowBackupRequest {
            collection: from.clone(),
            more_collections: more_from.clone(),
            subdir: arguments.subdir.clone(),
            encryption: chosen.keys.clone(),
            ..v1::ShowBackupRequest::default()
        };
        let mut shown = api.show_backup(request).await?;
        for layer in &mut shown.layers {
            layer.tables.retain(|table| {
                chosen
                    .database
                    .as_ref()
                    .is_none_or(|database| *database == table.database)
            });
        }
        Ok(shown)
    };
    let mut table = tables.table.clone();
    complete_tables(context, &mut table, showing).await?;
    let database = match chosen.database {
        Some(database) if table.is_empty() => vec![database],
        _ => Vec::new(),
    };
    let switch = |is_on: bool| {
        is_on
            .then(|| true.to_string())
            .into_iter()
            .collect::<Vec<_>>()
    };
    let customer = tables
        .customer
        .wire(&context.env)
        .await?
        .unwrap_or_default();
    let options = [
        ("strict", switch(arguments.strict)),
        (
            "keep_logins",
            switch(keeps_logins && !customer.rows.is_empty()),
        ),
        ("accept", arguments.accept.clone()),
        ("for", customer.rows),
        ("links", customer.links),
        ("mask", tables.mask.iter().cloned().collect()),
        ("mask_secret", tables.mask_secret.iter().cloned().collect()),
        ("exclude_table_data", tables.exclude_table_data.clone()),
        ("exclude_tables", tables.exclude_table.clone()),
        ("exclude_schemas", tables.exclude_schema.clone()),
    ];
    let options = options.into_iter().filter(|(_, values)| !values.is_empty());
    Ok(v1::OpenExportRequest {
        from,
        more_from,
        subdir: arguments.subdir.clone(),
        target: Some(wire_target(&TargetArgs { database, table })?),
        as_of: wire_text(arguments.as_of.as_ref()),
        encryption: chosen.keys,
        options: v1::JobOptions::of_texts(options),
        member: arguments.source.member.clone().unwrap_or_default(),
    })
}

impl BackupState<'_> {
    /// Returns the time or position that the data has. Call it after a part was read.
    pub(crate) fn as_of(&self) -> String {
        let time = *self.export.data_time.lock();
        time.map_or_else(|| self.requested_as_of.clone(), |time| time.to_string())
    }

    fn is_earlier_than_requested(&self) -> bool {
        let requested: Option<Timestamp> = self.requested_as_of.parse().ok();
        let time = *self.export.data_time.lock();
        time.is_some() && time < requested
    }

    /// Clears the bar, and prints the notes so far. Problems come last, where they are noticed.
    pub(crate) fn print_notes(&self) {
        self.export.progress.finish();
        let mut notes = self.export.notes.take_all();
        let mut seen = BTreeSet::new();
        notes.retain(|note| seen.insert(note.text.clone()));
        notes.sort_by_key(|note| note.is_problem);
        for note in notes {
            let kind = if note.is_problem { "problem" } else { "note" };
            self.context
                .output
                .warning(&format!("{kind}: {}", note.text));
            self.has_problems
                .set(self.has_problems.get() || note.is_problem);
        }
    }

    /// Runs `work` until the user stops the command.
    pub(crate) async fn until_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut work = Box::pin(work);
        let mut terminated = std::pin::pin!(terminated());
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = &mut terminated => break,
                () = interrupted() => if !self.is_at_prompt.get() { break },
            }
        }
        self.is_interrupted.set(true);
        Err(Fault::precondition("interrupted"))
    }

    /// Runs `work` on a scratch database that has the definitions, and removes that again.
    pub(crate) async fn with_scratch<T>(
        &self,
        work: impl AsyncFnOnce(&mut ScratchDatabase<'_>, &Contents) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let context = self.context;
        let export = &self.export;
        let contents = self.until_stopped(Contents::fetch(export)).await?;
        let mut directory = None;
        let mut private = None;
        let connecting = async {
            let dsn = if let Some(server) = &self.arguments.server {
                let mut server = read_server(context, server, None).await?;
                open_server(context, &mut server).await?.dsn
            } else {
                let needs = ServerNeeds {
                    major: contents.server_major(),
                    has_timescale: contents.has_extension("timescaledb"),
                    ..ServerNeeds::default()
                };
                let starting = PrivateServer::start(
                    &context.env,
                    needs,
                    self.arguments.pg_tools.as_deref(),
                    directory.insert(TemporaryDirectory::create()?).path(),
                );
                let server = starting.await.map_err(offer_other_server)?;
                private.insert(server).dsn.clone()
            };
            ScratchDatabase::connect(
                &context.env,
                dsn,
                (export, &contents),
                &export.progress,
                export.notes.clone(),
            )
            .await
        };
        let mut scratch = self.until_stopped(connecting).await?;
        let working = async {
            if private.is_some() {
                scratch.create_roles().await?;
            }
            scratch.create().await?;
            work(&mut scratch, &contents).await
        };
        let done = self.until_stopped(working).await;
        if let Some(server) = private {
            server.stop().await;
        } else if let Err(fault) = scratch.remove().await {
            export.notes.add(format!(
                "the scratch database is left, until the next such command removes it: {}",
                fault.message
            ));
        }
        done
    }
}

/// Adds the second way out to the error of a private server.
fn offer_other_server(mut fault: Fault) -> Fault {
    let first = fault.hint.take().unwrap_or_default();
    fault.hint(format!(
        "{first}, or name a server for a scratch database: --server postgres://ROLE@HOST"
    ))
}
