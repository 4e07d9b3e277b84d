//! Exports a database from a backup, without restoring it to a server.
//!
//! A worker selects and merges the rows as a restore does, and streams the result in parts. `contents` has
//! the definitions, `rows` has the rows of a table, and `archive` joins both for `pg_restore`. For values as
//! text, the client loads the parts into a `scratch` database.

mod archive;
mod compression;
mod contents;
mod frames;
mod restriction;
mod rows;
mod scratch;
mod table_data;
mod toc;
mod unrecorded_shapes;

pub use contents::Contents;
pub use scratch::{QueryColumn, QueryResult, ScratchDatabase, ScratchProgress, ScratchTable};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_layer::large_object_chunks::Chunks;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_restore::read_chunks;
use holdfast_postgres_restore::select::mask::draft_rules;
use holdfast_postgres_restore::select::secrets::is_for_others;
use holdfast_postgres_restore::select::skipped_objects::CRON_SCHEMA;
use holdfast_postgres_restore::select::{SelectedDatabase, Selection};
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::RowLookup;
use holdfast_source::{ExportPiece, Exporter, LayerReader, LoggedRestore};
use holdfast_types::{ExportPart, Fault};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;

use self::restriction::Restriction;

type Pieces<'a> = BoxStream<'a, Result<ExportPiece, Fault>>;

/// One database of a backup at one time.
pub struct PostgresExporter {
    env: Env,
    restore: LoggedRestore,
    layer_reader: Arc<dyn LayerReader>,
    scratch_dirs: Arc<ScratchDirs>,
    selected: OnceCell<(SelectedDatabase, Contents)>,
}

impl std::fmt::Debug for PostgresExporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresExporter").finish_non_exhaustive()
    }
}

impl Exporter for PostgresExporter {
    fn read(&self, part: ExportPart) -> Pieces<'_> {
        self.read_by_keys(part, Vec::new())
    }

    fn read_by_keys(&self, part: ExportPart, keys: Vec<Bytes>) -> Pieces<'_> {
        stream::once(Box::pin(self.open(part, keys)))
            .try_flatten()
            .boxed()
    }
}

/// Returns a piece of a part that is one file.
fn unnamed(data: Bytes, fraction: f64) -> ExportPiece {
    ExportPiece {
        file: String::new(),
        data,
        fraction,
    }
}

impl PostgresExporter {
    pub fn new(
        env: Env,
        restore: LoggedRestore,
        layer_reader: Arc<dyn LayerReader>,
        scratch_dirs: Arc<ScratchDirs>,
    ) -> Self {
        Self {
            env,
            restore,
            layer_reader,
            scratch_dirs,
            selected: OnceCell::new(),
        }
    }

    async fn open(&self, part: ExportPart, keys: Vec<Bytes>) -> Result<Pieces<'_>, Fault> {
        let whole = |data: Bytes| stream::iter([Ok(unnamed(data, 1.0))]).boxed();
        let select = || self.selected.get_or_try_init(|| Box::pin(self.select()));
        Ok(match part {
            ExportPart::MissingRules => whole(Box::pin(self.find_missing_rules()).await?),
            ExportPart::Archive(format, level) => {
                let (database, contents) = select().await?;
                archive::write(self, database, contents, format, level)?
            }
            ExportPart::Roles => {
                let (database, contents) = select().await?;
                whole(self.write_roles(database, contents).await?)
            }
            ExportPart::Definitions => whole(to_json(&select().await?.1)?),
            ExportPart::Rows(table) => {
                let (database, _) = select().await?;
                // The keys need no check, because a malformed key matches no row.
                let keys =
                    (!keys.is_empty()).then(|| keys.into_iter().map(Key::from_own).collect());
                let rows = rows::read(self, database, Oid(table), keys, |block| {
                    Ok(frames::of_rows(&block))
                });
                rows.map_ok(|(frame, fraction)| unnamed(frame, fraction))
                    .boxed()
            }
            ExportPart::LargeObjects => {
                let (database, contents) = select().await?;
                let chunks = self.read_chunks(database, contents).await?;
                chunks
                    .map_ok(|chunk| unnamed(frames::of_chunk(&chunk), 0.0))
                    .boxed()
            }
        })
    }

    async fn select(&self) -> Result<(SelectedDatabase, Contents), Fault> {
        let database = self.select_database(&self.restore).await?;
        let contents = Contents::read(&self.restore, &database, self.layer_reader.as_ref()).await?;
        Ok((database, contents))
    }

    async fn select_database(&self, restore: &LoggedRestore) -> Result<SelectedDatabase, Fault> {
        let selecting =
            Selection::read_for_export(restore, self.layer_reader.as_ref(), &self.scratch_dirs);
        let database = Box::pin(selecting).await?.databases.into_iter().next();
        database.ok_or_else(|| Fault::not_found("nothing is left to export"))
    }

    async fn find_missing_rules(&self) -> Result<Bytes, Fault> {
        let mut unmasked = self.restore.clone();
        let rules = unmasked.options.mask.take().unwrap_or_default();
        // A copy for others lacks the tables of pg_cron.
        unmasked
            .options
            .exclude
            .table_data
            .push(format!("{CRON_SCHEMA}.*"));
        let database = self.select_database(&unmasked).await?;
        let lookup = RowLookup {
            scratch_dirs: &self.scratch_dirs,
            layer_reader: self.layer_reader.as_ref(),
        };
        to_json(&draft_rules(&rules, &database, lookup).await?)
    }

    async fn read_chunks<'a>(
        &'a self,
        database: &'a SelectedDatabase,
        contents: &Contents,
    ) -> Result<Chunks<'a>, Fault> {
        if contents.large_objects.is_empty() {
            return Ok(stream::empty().boxed());
        }
        read_chunks(
            &self.env,
            &self.scratch_dirs,
            &database.state,
            self.layer_reader.as_ref(),
        )
        .await
    }

    async fn write_roles(
        &self,
        database: &SelectedDatabase,
        contents: &Contents,
    ) -> Result<Bytes, Fault> {
        let newest = database.newest()?;
        let mut globals: Globals = from_json(
            &self
                .layer_reader
                .blob(newest.layer, &newest.catalog.globals)
                .await?,
        )?;
        if is_for_others(&self.restore) {
            globals.remove_secrets();
        }
        let restriction = Restriction::new(&self.env, &contents.archive.dump_version);
        let mut script = format!(
            "-- Roles, memberships and tablespaces. Run this with psql; those that exist give errors.\n\
             {}SET client_encoding = 'UTF8';\n",
            restriction.first_line
        );
        for statement in globals.statements(
            &BTreeSet::new(),
            &BTreeSet::new(),
            newest.catalog.facts.server_major,
        ) {
            script += &format!("{};\n", statement.sql);
        }
        script += &restriction.last_line;
        Ok(text::write(&script).into())
    }
}
