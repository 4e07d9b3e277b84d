//! Finishes one database of a restore: completes and verifies the rows, and builds the objects that follow them.

use futures::FutureExt;
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_layer::fingerprint::fingerprint;
use holdfast_postgres_schema::{Kind, Plan, sequences};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::run;
use holdfast_postgres_state::TableCheck;
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::{Fault, KeyRange, RowSum};
use std::collections::BTreeSet;

use super::activation::activate_unless_copy;
use super::comparison::{compare_tables, sum_kept};
use super::{keep_existing, remove_provider_sequences};
use crate::load::absent_tables::{absent, is_of_extension, is_present};
use crate::load::large_objects::restore_large_objects;
use crate::load::postponed_rows::postponed;
use crate::load::row_filter::PartSums;
use crate::load::small_tables::load_groups;
use crate::load::table_reads::TableReads;
use crate::load::{NoProgress, OnRejection, SpanLoader, parts_of, postponed_rows, table_of};
use crate::plan::definitions::{DatabaseSchema, read_definitions};
use crate::resources::Resources;
use crate::role_check::check_roles;
use crate::select::sequence_values::sequence_values;
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase};
use crate::{
    DatabaseDestination, DatabaseRestore, RestoreProgress, RestoreReporter, RestoreServer, Sums,
    TableRestore, TargetFacts, surroundings,
};

const CANNOT_FINISH: &str = "cannot finish the restore";

/// The mark that the target's contents were verified. The user's own SQL, which may change them, only
/// runs after it.
const COMPARED: &str = "phase/compared";

/// Fails if an earlier call finished a database with tables, but the database is now empty. It
/// must have been dropped externally.
async fn refuse_empty(
    server: &RestoreServer,
    definitions: &DatabaseSchema,
    new: &DatabaseRestore,
    place: &str,
) -> Result<(), Fault> {
    let mut made = definitions.subset.entries.iter();
    if made.any(|entry| entry.label == "TABLE") && server.is_vacant(place).await? {
        Err(new.gone())
    } else {
        Ok(())
    }
}

/// Finishes one database whose spans have been loaded.
#[derive(Clone, Copy)]
pub struct DatabaseFinisher<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    database: &'a SelectedDatabase,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> DatabaseFinisher<'a> {
    pub fn new(
        resources: &'a Resources,
        restore: &'a LoggedRestore,
        database: &'a SelectedDatabase,
        layer_reader: &'a dyn LayerReader,
    ) -> Self {
        Self {
            resources,
            restore,
            database,
            layer_reader,
        }
    }

    /// Checks a finished database as its roles see it. Only then does the database go whose name it took.
    pub(super) async fn accept(
        self,
        new: &DatabaseRestore,
        target: &TargetFacts,
    ) -> Result<(), Fault> {
        let server = &self.resources.server;
        let mut name = new.hidden();
        if new.spare.is_some() {
            name = new
                .published_name(&server.maintenance().await?)
                .await?
                .unwrap_or(name);
        } else if !new.is_test() {
            name = &new.name;
        }
        if self.database.chosen().is_none() {
            let definitions = read_definitions(
                server,
                self.restore,
                self.database,
                target,
                self.layer_reader,
            )
            .await?;
            check_roles(server, self.restore, self.database, &definitions, name).await?;
        }
        if !new.replaces_any {
            return Ok(());
        }
        let session = new.leave_database(server.maintenance().await?).await?;
        let reporter = RestoreReporter::of(self.restore, &self.database.name);
        new.dispose_of_replaced(&session, &reporter).await
    }

    pub(crate) async fn finish_new(
        self,
        definitions: &DatabaseSchema,
        steps: &Plan,
        target: &TargetFacts,
        maintenance: Option<Session>,
        new: &DatabaseRestore,
    ) -> Result<RowSum, Fault> {
        let server = &self.resources.server;
        let maintenance = server.or_maintenance(maintenance).await?;
        if !server.has_database(&maintenance, new.hidden()).await? {
            // The database that has the final name is not a restore test's.
            if new.is_test() {
                return Err(new.gone());
            }
            // An interrupted call has already published the database. Or it is gone, which
            // publishing will report.
            return match new.published_name(&maintenance).await? {
                Some(name) => {
                    refuse_empty(server, definitions, new, name).await?;
                    self.restore.notes.add(format!(
                        "database {} was open before the job went on, so its rows are counted with all later writes",
                        name.escape_debug()
                    ));
                    self.read_back(name).await
                }
                None => Ok(RowSum::default()),
            };
        }
        drop(maintenance);
        let session = new.session().await?;
        if !new.marks().exist(&session).await? {
            if new.is_test() {
                return Err(new.gone());
            }
            drop(session);
            refuse_empty(server, definitions, new, new.hidden()).await?;
            return self.read_back(new.hidden()).await;
        }
        let mut sum = RowSum::default();
        let is_whole = matches!(self.database.into, TargetDatabase::New(None));
        let lacks_objects = !self.database.without.entries.is_empty()
            || matches!(self.database.stage, SelectionStage::First(_));
        if self.restore.options.reads_rows() {
            // The postponed rows may need them.
            if is_whole {
                let roles = &target.roles;
                restore_large_objects(
                    self.resources,
                    self.restore,
                    self.database,
                    roles,
                    new.marks(),
                    &session,
                    self.layer_reader,
                )
                .await?;
            }
            let destination = DatabaseDestination::New(new.clone());
            sum = self.complete_rows(&destination, &session).boxed().await?;
            new.compute_cyclic_columns(self.restore, self.database, &session)
                .boxed()
                .await?;
        }
        let reporter = RestoreReporter::of(self.restore, &self.database.name);
        new.fill_provider_tables(self.database, &reporter)
            .boxed()
            .await?;
        new.indexes(steps, self.resources.limits.for_indexes(), &reporter)
            .await?;
        if !self.restore.options.schema_only {
            let mut values = sequence_values(self.database, self.layer_reader).await?;
            remove_provider_sequences(&mut values, self.database)?;
            if !is_whole || !self.database.without.entries.is_empty() {
                let made: BTreeSet<Oid> = definitions
                    .subset
                    .entries
                    .iter()
                    .filter(|entry| entry.kind() == Kind::Sequence)
                    .map(|entry| entry.oid)
                    .collect();
                values.retain(|value| {
                    made.contains(&value.oid) || new.provider_tables.has_schema(&value.schema)
                });
            }
            if lacks_objects
                || !new.provider_tables.is_empty()
                || !absent(new.marks(), &session).await?.is_empty()
            {
                values = keep_existing(&session, values).await?;
            }
            for refused in sequences::restore(&session, &values).await? {
                reporter.shortfall(ShortfallKind::Sequences.describe(refused, None))?;
            }
        }
        new.after(steps, self.resources.limits.for_indexes(), &reporter)
            .await?;
        // A restore test refreshes no view, because its query may act on other servers.
        let mut views = match (self.restore.options.schema_only || new.is_test(), is_whole) {
            (false, true) => self.database.newest()?.catalog.matviews.clone(),
            _ => Vec::new(),
        };
        if lacks_objects {
            definitions.keep_created(&mut views);
        }
        new.fill(
            steps,
            &views,
            self.resources.limits.for_indexes(),
            &reporter,
        )
        .await?;
        if is_whole && !new.is_test() && !self.restore.options.schema_only {
            let has_owners = self.restore.options.rights.owners;
            let notes = surroundings::list_notes(&session, &new.facts, has_owners).await;
            for note in notes.map_err(|fault| fault.context(CANNOT_FINISH))? {
                reporter.warning(&note);
            }
        }
        // Once the marks are gone, a later attempt would publish the database without a look at it.
        new.work_db
            .report_recorded_shortfalls(&session, &reporter)
            .await?;
        self.restore.notes.check_shortfalls()?;
        if self.restore.purpose == RestorePurpose::Restore {
            activate_unless_copy(
                self.resources,
                self.restore,
                self.database,
                definitions,
                &session,
                self.layer_reader,
            )
            .boxed()
            .await?;
        }
        new.run_own_sql(&self.restore.options.run_sql, &reporter)
            .boxed()
            .await?;
        check_no_crash(session).await?;
        new.finish(steps, &reporter).await?;
        Ok(sum)
    }

    pub(super) async fn finish_tables(self, tables: &TableRestore) -> Result<RowSum, Fault> {
        let session = tables.session().await?;
        if !tables.marks().exist(&session).await? {
            drop(session);
            // The tables are either published or gone. Publishing reports the latter.
            tables.publish().await?;
            return self.read_back(&self.database.name).await;
        }
        let mut sum = RowSum::default();
        if self.restore.options.reads_rows() {
            let destination = DatabaseDestination::Existing(tables.clone());
            sum = self.complete_rows(&destination, &session).boxed().await?;
        }
        let reporter = RestoreReporter::of(self.restore, &self.database.name);
        if !self.restore.options.schema_only {
            let values = sequence_values(self.database, self.layer_reader).await?;
            for refused in tables.sequences(&values).await? {
                reporter.shortfall(ShortfallKind::Sequences.describe(refused, None))?;
            }
        }
        tables
            .finish(self.resources.limits.for_indexes(), &reporter)
            .await?;
        check_no_crash(session).await?;
        Ok(sum)
    }

    /// Loads the parts that were postponed, or that a server crash took from unlogged tables. Then
    /// compares the loaded sums with the backup's, and the target's contents with the sums.
    pub async fn complete_rows(
        self,
        destination: &DatabaseDestination,
        session: &Session,
    ) -> Result<RowSum, Fault> {
        let marks = destination.marks();
        let done = marks.with_prefix(session, "part/").await?;
        let absent = absent(marks, session).await?;
        let relations = || {
            let relations = self.database.state.relations.iter();
            relations.filter(|relation| !absent.contains(&relation.layout.oid))
        };
        let mut is_compared = !marks.with_prefix(session, COMPARED).await?.is_empty();
        let groups = self.database.groups();
        if !(groups.iter()).all(|group| done.contains(&format!("part/{}", group.part()))) {
            is_compared = false;
            let all = KeyRange::all();
            load_groups(
                self.resources,
                self.restore,
                self.database,
                &all,
                self.layer_reader,
                &mut NoProgress,
            )
            .await?;
        }
        let together = groups.iter().flat_map(|group| &group.relations);
        let together: BTreeSet<Oid> = together.map(|relation| relation.layout.oid).collect();
        let postponed = postponed(marks, session).await?;
        let is_apart = |oid| postponed.contains(oid) || !together.contains(oid);
        let mut apart: Vec<_> = relations()
            .filter(|relation| is_apart(&relation.layout.oid))
            .collect();
        let reads = if postponed.is_empty() {
            TableReads::default()
        } else {
            TableReads::find(session).await?
        };
        // Other rows may need those of extensions, and generated columns may need any.
        apart.sort_by_cached_key(|relation| {
            (
                !is_of_extension(relation),
                !relation.layout.generated.is_empty(),
                reads.rank(&relation.layout),
            )
        });
        for relation in apart {
            let parts = parts_of(self.database, relation, self.layer_reader).await?;
            let is_done = |part| done.contains(&format!("part/{part}"));
            if !parts.iter().all(is_done) {
                is_compared = false;
                let name = relation.layout.display_name();
                self.restore.steps.begin(
                    format!("remaining rows of {}", name.escape_debug()),
                    0,
                    0,
                );
                let all = KeyRange::all();
                SpanLoader::new(
                    self.resources,
                    self.restore,
                    self.database,
                    self.layer_reader,
                )
                .load_range(relation, &all, OnRejection::LeaveOut, &mut NoProgress)
                .await?;
            }
        }
        let mut read = Sums::new();
        let mut sent = Sums::new();
        for (part, note) in marks.part_notes(session).await? {
            let oid = table_of(&part).ok_or_else(|| {
                crate::select::broken("the records of the loaded parts are damaged")
            })?;
            let sums: PartSums = from_json(note.as_bytes())?;
            read.entry(oid).or_default().merge(&sums.read);
            sent.entry(oid).or_default().merge(sums.sent());
        }
        let reporter = RestoreReporter::of(self.restore, &self.database.name);
        // The user may accept a table that differs. A test has nothing to keep.
        let is_test = self.restore.purpose.is_test() || self.restore.options.verify_data;
        let report = |kind: ShortfallKind, mismatch: Fault| {
            if is_test {
                return Err(mismatch);
            }
            reporter.shortfall(kind.describe(mismatch.message, mismatch.hint.as_deref()))
        };
        let mut total = RowSum::default();
        for relation in relations() {
            let find = |sums: &Sums| sums.get(&relation.layout.oid).copied().unwrap_or_default();
            let check = TableCheck::of(&self.database.state, relation)?;
            let checked = if self.database.sample.is_partial(relation.layout.oid) {
                check.check_later_layers()
            } else {
                check.check(&find(&read), true)
            };
            checked.or_else(|mismatch| {
                report(
                    ShortfallKind::Table(relation.layout.display_name()),
                    mismatch,
                )
            })?;
            total.merge(&find(&sent).stored);
        }
        let differing =
            postponed_rows::report(self.database, destination, session, &reporter).await?;
        total.rows.0 = total.rows.0.saturating_sub(differing.missing_rows);
        if self.database.condition.is_some() {
            // Only the server knows which rows it has kept.
            return sum_kept(self.database, destination).await;
        }
        if !is_compared && !self.restore.options.schema_only {
            let exact =
                relations().filter(|relation| !differing.tables.contains(&relation.layout.oid));
            let tables = self.database.state.relations.len();
            reporter.phase("comparing the rows", tables, total.bytes.0);
            let compared = compare_tables(
                self.resources,
                self.database,
                exact.collect(),
                destination,
                &sent,
                &reporter,
            );
            let compared = compared.await;
            // A server crash just before empties unlogged tables, but damages nothing. In that case
            // this session, which predates the comparison's, is broken. Its error causes a retry that
            // reloads them.
            marks.exist(session).await?;
            for mismatch in compared? {
                report(ShortfallKind::Rows, mismatch)?;
            }
            // A later attempt must find the same shortfalls.
            if self.restore.notes.check_shortfalls().is_ok() {
                let phase = COMPARED.trim_start_matches("phase/");
                marks.flush(session, phase).await?;
            }
        }
        Ok(total)
    }

    /// Computes the row sum of the data that an interrupted call restored.
    async fn read_back(self, place: &str) -> Result<RowSum, Fault> {
        let mut total = RowSum::default();
        if self.restore.options.schema_only {
            return Ok(total);
        }
        let session = self.resources.server.connect(place, Purpose::Data).await?;
        for relation in &self.database.state.relations {
            let layout = &relation.layout;
            let may_be_absent = is_of_extension(relation) || self.database.chosen().is_none();
            if may_be_absent && !is_present(&session, layout).await? {
                continue;
            }
            let mut schema = &layout.schema;
            let mut table = &layout.name;
            if let TargetDatabase::Existing(tables) = &self.database.into
                && let Some(staged) = tables.iter().find(|staged| staged.oid == layout.oid)
            {
                (schema, table) = (&staged.to_schema, &staged.to_name);
            }
            total.merge(&fingerprint(&session, layout, schema, table).await?);
        }
        Ok(total)
    }
}

/// Closes the session, and fails if it was lost. The server may then have crashed and emptied the
/// unlogged tables, which the next attempt loads again.
async fn check_no_crash(session: Session) -> Result<(), Fault> {
    run(&session, CANNOT_FINISH, "SELECT").await
}
