//! The objects that a backup omits although its target covers them: excluded databases and tables,
//! and those that the role cannot read.

use holdfast_postgres_layer::omissions::Omissions;
use holdfast_postgres_schema::coverage::with_partitions;
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_schema::sequences::{SequenceFacts, SequenceValue};
use holdfast_postgres_schema::system_catalog::Database;
use holdfast_postgres_schema::{DumpExclusions, PG_CLASS};
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LoggedBackup, Notes};
use holdfast_types::{
    ErrorCode, ExclusionPatterns, Exclusions, Fault, FaultKind, NoteKind, TableName, Target,
    TargetIndex,
};

use std::collections::BTreeSet;
use tokio_postgres::Row;

use crate::PostgresMember;
use crate::preflight::{Finding, Grantee, PreflightReport, Severity, relation};
use crate::unreadable_objects::{UnreadRelation, finding};

/// The objects that are currently omitted from one database.
#[derive(Debug, Default)]
pub(crate) struct OmittedObjects {
    pub(crate) left_out: Omissions,
    relations: BTreeSet<Oid>,
    /// The omitted relations that match an exclusion.
    excluded: BTreeSet<Oid>,
    /// The omitted tables whose definitions are backed up.
    without_rows: BTreeSet<Oid>,
    /// The schema and name of each relation whose definition is omitted.
    names: Vec<(String, String)>,
    /// The excluded schemas.
    schemas: Vec<String>,
    /// The findings about relations that cannot be read.
    findings: Vec<Finding>,
}

/// A relation that may be left out.
struct OmissionCandidate {
    oid: Oid,
    schema: String,
    name: String,
    reason: OmissionReason,
}

/// Why a relation is left out.
enum OmissionReason {
    Excluded,
    /// Only its rows are excluded.
    RowsExcluded,
    Unreadable(Vec<Finding>),
}

/// Selects the relations that pg_dump would lock but the role cannot fully read. If `$1` is true,
/// selects all relations that can be excluded. Extension tables are skipped, because their
/// extension creates them. In a database without an encoding, it also selects the tables with
/// columns whose names are not ASCII.
const CANDIDATES: &str = include_str!("omissions/candidates.sql");

/// Selects all partitions and inheritance descendants of the given tables, each with its root
/// table.
const DESCENDANTS_QUERY: &str = include_str!("omissions/descendants.sql");

/// Selects the objects that depend on the given tables without being part of them: foreign keys,
/// views, functions, and columns of their row types. For a view's rule, it returns the view.
const DEPENDENTS: &str = include_str!("omissions/dependents.sql");

impl OmittedObjects {
    /// Determines the objects of the session's database that a backup omits.
    pub(crate) async fn of_backup(
        session: &Session,
        backup: &LoggedBackup,
        database: &str,
    ) -> Result<Self, Fault> {
        Self::find(session, &backup.target, &backup.options.exclude, database).await
    }

    pub(crate) async fn find(
        session: &Session,
        target: &Target,
        exclude: &Exclusions,
        database: &str,
    ) -> Result<Self, Fault> {
        let patterns = exclude.read()?;
        let has_patterns = exclude.affects_tables();
        let mut omitted = Self {
            left_out: Omissions {
                exclude: exclude.clone(),
                ..Omissions::default()
            },
            ..Self::default()
        };
        let has_encoding = session.info().server_encoding != "SQL_ASCII";
        if session.info().superuser && has_encoding && !has_patterns {
            return Ok(omitted);
        }
        let target = with_partitions(session, target, database).await?;
        let target = TargetIndex::of(&target);
        for candidate in candidates(session, database, &patterns, has_patterns).await? {
            let table = format!("{}.{}", candidate.schema, candidate.name);
            match candidate.reason {
                OmissionReason::RowsExcluded => {
                    omitted.without_rows.insert(candidate.oid);
                    continue;
                }
                OmissionReason::Excluded => {
                    omitted.excluded.insert(candidate.oid);
                }
                OmissionReason::Unreadable(findings) if covers(&target, database, &table) => {
                    omitted.findings.extend(findings);
                    omitted.left_out.unread_ids.push((candidate.oid, table));
                }
                OmissionReason::Unreadable(_) => {}
            }
            omitted.relations.insert(candidate.oid);
            omitted.names.push((candidate.schema, candidate.name));
        }
        omitted.add_descendants(session, &target, database).await?;
        omitted.add_partitions_without_rows(session).await?;
        omitted.schemas = excluded_schemas(session, database, &patterns).await?;
        omitted.complete(session).await?;
        Ok(omitted)
    }

    /// Also omits relations that turned out to be unreadable, each with a reason and a remedy.
    /// Their findings replace the earlier ones.
    pub(crate) async fn add(
        &mut self,
        session: &Session,
        target: &Target,
        database: &str,
        unread: Vec<UnreadRelation>,
    ) -> Result<(), Fault> {
        self.findings.clear();
        for UnreadRelation {
            layout,
            fault,
            page,
        } in unread
        {
            self.relations.insert(layout.oid);
            let name = layout.display_name();
            self.left_out.unread_ids.push((layout.oid, name));
            self.left_out
                .bad_pages
                .extend(page.map(|page| (layout.oid, page)));
            self.findings.push(finding(database, &layout, fault));
            self.names.push((layout.schema, layout.name));
        }
        let target = with_partitions(session, target, database).await?;
        let target = TargetIndex::of(&target);
        self.add_descendants(session, &target, database).await?;
        self.complete(session).await
    }

    /// Finds the dependents of the omitted relations, and records why the requested ones are
    /// omitted.
    async fn complete(&mut self, session: &Session) -> Result<(), Fault> {
        let left: Vec<u32> = self.relations.iter().map(|oid| oid.0).collect();
        if !left.is_empty() {
            let rows = session.query(DEPENDENTS, &[&left]).await?;
            let dependents = rows
                .iter()
                .map(|row| (Oid(row.get("catalog")), Oid(row.get("object"))));
            self.left_out.dependents = dependents.collect();
        }
        let unread = self.findings.iter();
        let unread = unread.map(|finding| (finding.about.clone(), finding.message.clone()));
        self.left_out.unread.extend(unread);
        Ok(())
    }

    /// Also omits the descendants of omitted tables, because a table cannot be created without its
    /// parent.
    async fn add_descendants(
        &mut self,
        session: &Session,
        target: &TargetIndex<'_>,
        database: &str,
    ) -> Result<(), Fault> {
        let parents: Vec<u32> = self.relations.iter().map(|oid| oid.0).collect();
        if parents.is_empty() {
            return Ok(());
        }
        for row in session.query(DESCENDANTS_QUERY, &[&parents]).await? {
            let oid = Oid(row.get("oid"));
            if !self.relations.insert(oid) {
                continue;
            }
            let schema: String = row.get("schema");
            let name: String = row.get("name");
            let table = format!("{schema}.{name}");
            // A partitioned table is excluded together with its partitions.
            let is_meant =
                self.excluded.contains(&Oid(row.get("root_oid"))) && row.get("is_partition");
            if !is_meant && covers(target, database, &table) {
                let root: String = row.get("root_name");
                let what = format!("it inherits from {root}, which is left out");
                let finding = Finding::new(Severity::Blocks, table.clone(), what);
                self.findings.push(finding);
                self.left_out.unread_ids.push((oid, table));
            }
            self.names.push((schema, name));
        }
        Ok(())
    }

    /// Also omits the rows of the partitions of the tables whose rows are excluded.
    async fn add_partitions_without_rows(&mut self, session: &Session) -> Result<(), Fault> {
        let parents: Vec<u32> = self.without_rows.iter().map(|oid| oid.0).collect();
        if parents.is_empty() {
            return Ok(());
        }
        for row in session.query(DESCENDANTS_QUERY, &[&parents]).await? {
            let is_partition: bool = row.get("is_partition");
            if is_partition {
                self.without_rows.insert(Oid(row.get("oid")));
            }
        }
        Ok(())
    }

    /// Returns the findings about the covered relations that cannot be read.
    pub(crate) fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Whether a relation's rows are omitted.
    pub(crate) fn has(&self, relation: Oid) -> bool {
        self.relations.contains(&relation) || self.without_rows.contains(&relation)
    }

    /// Whether a sequence is backed up: by its own name, or for one of the covered `tables`.
    pub(crate) fn covers_sequence(
        &self,
        target: &TargetIndex<'_>,
        database: &str,
        tables: &BTreeSet<String>,
        sequence: &SequenceFacts,
    ) -> bool {
        covers(target, database, &sequence.display_name()) && !self.has(sequence.oid())
            || sequence.serves(|table| tables.contains(table))
    }

    /// Returns the keys of the relations that match an exclusion.
    pub(crate) fn excluded_keys(&self) -> BTreeSet<ObjectKey> {
        let key = |oid: &Oid| ObjectKey::new(PG_CLASS, *oid);
        self.excluded.iter().map(key).collect()
    }

    /// Returns the exclusions for pg_dump. Tables in excluded schemas are not listed separately.
    pub(crate) fn dump_exclusions(&self) -> DumpExclusions {
        let schemas: BTreeSet<&String> = self.schemas.iter().collect();
        let single = self.names.iter();
        let single = single.filter(|(schema, _)| !schemas.contains(schema));
        DumpExclusions {
            schemas: self.schemas.clone(),
            tables: single.cloned().collect(),
        }
    }

    /// Reports each unreadable relation as a problem.
    ///
    /// # Errors
    /// The first problem, if the job is strict.
    pub(crate) fn report(&self, notes: &Notes, database: &str) -> Result<(), Fault> {
        for finding in &self.findings {
            let about = finding.about.escape_debug();
            let what = format!(
                "database {database}: {about} is not in the backup: {}",
                finding.message
            );
            notes.problem(what, finding.remedy.as_deref())?;
        }
        Ok(())
    }
}

fn covers(target: &TargetIndex<'_>, database: &str, table: &str) -> bool {
    target.covers(&TableName {
        database: database.to_owned(),
        table: table.to_owned(),
    })
}

/// Reports each unreadable sequence as a problem.
///
/// # Errors
/// The first problem, if the job is strict.
pub(crate) fn report_unknown_sequences(
    notes: &Notes,
    database: &str,
    role: &str,
    sequences: &[SequenceValue],
) -> Result<(), Fault> {
    for sequence in sequences.iter().filter(|sequence| sequence.is_unknown) {
        let schema = &sequence.schema;
        let name = &sequence.name;
        let about = format!("{schema}.{name}");
        let why = sequence.why_unknown.as_deref();
        let what = format!(
            "database {database}: the value of sequence {} is not in the backup: {}",
            about.escape_debug(),
            why.unwrap_or("the role may not read it")
        );
        let sequence = qualified(schema, name);
        let remedy = match why {
            None => format!("GRANT SELECT ON SEQUENCE {sequence} TO {};", quote(role)),
            Some(_) => format!(
                "find the last value that {sequence} gave out, and create it again from there"
            ),
        };
        notes.problem(what, Some(&remedy))?;
    }
    Ok(())
}

async fn candidates(
    session: &Session,
    database: &str,
    patterns: &ExclusionPatterns,
    has_patterns: bool,
) -> Result<Vec<OmissionCandidate>, Fault> {
    let role = &session.info().user;
    let rows = session.query(CANDIDATES, &[&has_patterns]).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let grantee = Grantee::find(session).await?;
    let mut candidates = Vec::new();
    for row in &rows {
        let schema: String = row.get("schema");
        let name: String = row.get("name");
        let is_table: bool = row.get("is_read");
        let reason = if patterns.has_table(database, &schema, &name) {
            OmissionReason::Excluded
        } else if is_table {
            let mut findings = relation::missing(
                "TABLE",
                &schema,
                &name,
                row.get("may_use"),
                row.get("may_select"),
                &grantee,
            );
            // pg_dump must lock a table, but row security does not hide its definition.
            if findings.is_empty() && patterns.has_table_data(database, &schema, &name) {
                OmissionReason::RowsExcluded
            } else {
                if findings.is_empty() && row.get("is_hidden") {
                    findings.push(relation::hidden(&schema, &name, role));
                }
                let columns: Vec<&[u8]> = row.get("foreign_columns");
                findings.extend(refuse_column_names(&schema, &name, &columns));
                if findings.is_empty() {
                    continue;
                }
                OmissionReason::Unreadable(findings)
            }
        } else {
            continue;
        };
        candidates.push(OmissionCandidate {
            oid: Oid(row.get("oid")),
            schema,
            name,
            reason,
        });
    }
    exclude_provider_tables(session, database, &mut candidates).await?;
    Ok(candidates)
}

/// Excludes the provider's own tables that the role cannot read. They are no loss.
async fn exclude_provider_tables(
    session: &Session,
    database: &str,
    candidates: &mut [OmissionCandidate],
) -> Result<(), Fault> {
    let is_unreadable =
        |candidate: &OmissionCandidate| matches!(candidate.reason, OmissionReason::Unreadable(_));
    if !candidates.iter().any(is_unreadable) {
        return Ok(());
    }
    let profile = Provider::find(session).await?.profile();
    for candidate in candidates {
        if is_unreadable(candidate)
            && profile.has_table(database, &candidate.schema, &candidate.name)
        {
            candidate.reason = OmissionReason::Excluded;
        }
    }
    Ok(())
}

/// Returns the finding for a table with a column whose name no statement can contain.
fn refuse_column_names(schema: &str, table: &str, columns: &[&[u8]]) -> Option<Finding> {
    let column = columns.iter().find(|name| str::from_utf8(name).is_err())?;
    let what = format!(
        "the name of its column {} is not valid UTF-8",
        column.escape_ascii()
    );
    let mut finding = Finding::new(Severity::Blocks, format!("{schema}.{table}"), what);
    finding.remedy = Some("rename the column".to_owned());
    Some(finding)
}

async fn excluded_schemas(
    session: &Session,
    database: &str,
    patterns: &ExclusionPatterns,
) -> Result<Vec<String>, Fault> {
    if patterns.schemas.is_empty() {
        return Ok(Vec::new());
    }
    let sql = "SELECT n.nspname::text FROM pg_catalog.pg_namespace n WHERE n.nspname !~ '^pg_' ORDER BY 1";
    let rows = session.query(sql, &[]).await?;
    let schemas = rows.iter().map(|row| row.get::<_, String>(0));
    Ok(schemas
        .filter(|schema| patterns.has_schema(database, schema))
        .collect())
}

/// Returns the findings that block a backup.
pub(crate) fn blocking(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
    let blocks = |finding: &&Finding| finding.severity == Severity::Blocks;
    findings.iter().filter(blocks)
}

/// Fails if there are any findings.
///
/// # Errors
/// `FailedPrecondition`, with the first finding, its remedy, and the number of further findings.
pub(crate) fn refuse<'a>(mut findings: impl Iterator<Item = &'a Finding>) -> Result<(), Fault> {
    let Some(first) = findings.next() else {
        return Ok(());
    };
    let more = match findings.count() {
        0 => String::new(),
        1 => ", and 1 more finding".to_owned(),
        more => format!(", and {more} more findings"),
    };
    let message = format!("{}: {}{more}", first.about, first.message);
    let fault = Fault::precondition(message);
    Err(match &first.remedy {
        Some(remedy) => fault.hint(remedy.clone()),
        None => fault,
    })
}

/// Splits the databases into those that can be backed up and those that cannot. Each of the latter
/// is a problem, or an error if no other database remains or the job is strict.
pub(crate) fn keep_readable(
    backup: &LoggedBackup,
    chosen: Vec<Database>,
    report: &PreflightReport,
) -> Result<(Vec<Database>, Vec<Database>), Fault> {
    let obstacle = |database: &Database| report.obstacle(&database.name);
    // The provider denies all access to these databases. That cannot be fixed, and they hold no
    // user data.
    let is_everybodys = |database: &Database| {
        let is_meant = backup.target != Target::Source;
        is_meant || !database.is_providers || obstacle(database).is_none()
    };
    let (chosen, foreign): (Vec<_>, Vec<_>) = chosen.into_iter().partition(is_everybodys);
    for database in &foreign {
        note_provider_database(backup, database);
    }
    let is_readable = |database: &Database| obstacle(database).is_none();
    // Other members may still have something to back up.
    let may_be_nothing = backup.partial && backup.target == Target::Source;
    let is_nothing = !may_be_nothing && !chosen.iter().any(is_readable);
    if is_nothing || backup.notes.is_strict() {
        let moved = chosen.iter().find_map(Database::find_move);
        refuse(chosen.iter().filter_map(obstacle)).map_err(|fault| match moved {
            Some(moved) => fault.with_kind(FaultKind::MovedDatabase(moved)),
            None => fault,
        })?;
    }
    refuse_tables(backup, report)?;
    for database in &chosen {
        if let Some(Finding {
            message, remedy, ..
        }) = obstacle(database)
        {
            let name = database.name.escape_debug();
            let what = format!("database {name} is not in the backup: {message}");
            let kind = database.find_move().map(NoteKind::MovedDatabase);
            backup
                .notes
                .with_kind(kind)
                .problem(what, remedy.as_deref())?;
        }
    }
    Ok(chosen.into_iter().partition(is_readable))
}

pub(crate) fn note_provider_database(backup: &LoggedBackup, database: &Database) {
    backup.notes.add(format!(
        "database {} belongs to the hosting provider, and is not in the backup",
        database.name.escape_debug()
    ));
}

/// Fails if the target lists tables and none is readable. A strict job fails if any table is
/// unreadable.
fn refuse_tables(backup: &LoggedBackup, report: &PreflightReport) -> Result<(), Fault> {
    let exclude = backup.options.exclude.read()?;
    let relations = report.databases.iter().flat_map(|database| {
        let relations = database.covered(&backup.target);
        relations.map(move |relation| (&database.name, relation))
    });
    let requested = relations.filter(|(database, relation)| {
        let layout = &relation.layout;
        !exclude.omits_rows(database, &layout.schema, &layout.name)
    });
    let (unread, read): (Vec<_>, Vec<_>) =
        requested.partition(|(_, relation)| blocking(&relation.findings).next().is_some());
    let is_nothing = matches!(backup.target, Target::Tables(_)) && read.is_empty();
    if is_nothing || backup.notes.is_strict() {
        refuse(
            unread
                .iter()
                .flat_map(|(_, relation)| blocking(&relation.findings)),
        )
    } else {
        Ok(())
    }
}

/// Whether an error is permanent and affects only one database, so that the others can still be
/// backed up.
pub(crate) fn affects_only_one_database(fault: &Fault) -> bool {
    matches!(
        fault.code,
        ErrorCode::FailedPrecondition
            | ErrorCode::NotFound
            | ErrorCode::Unsupported
            | ErrorCode::Corrupted
    )
}

/// Records failed databases as problems, so that the backup continues without them.
///
/// # Errors
/// The first failure, if no other database remains or the job is strict.
pub(crate) fn skip_failed_databases(
    backup: &LoggedBackup,
    failures: Vec<(&str, Fault)>,
    is_more: bool,
) -> Result<(), Fault> {
    for (database, fault) in failures {
        let name = database.escape_debug();
        if !is_more {
            return Err(fault.context(name));
        }
        let what = format!("database {name} is not in the backup: {}", fault.message);
        let kind = match fault.kind.as_deref() {
            Some(FaultKind::MovedDatabase(moved)) => Some(NoteKind::MovedDatabase(moved.clone())),
            _ => None,
        };
        backup
            .notes
            .with_kind(kind)
            .problem(what, fault.hint.as_deref())?;
    }
    Ok(())
}

/// Returns a backup's exclusion patterns: the chain's if it has a parent, otherwise its own.
pub(crate) fn exclusions<'a>(
    backup: &LoggedBackup,
    mut parents: impl Iterator<Item = &'a Omissions>,
) -> Exclusions {
    let own = &backup.options.exclude;
    let Some(parent) = parents.next() else {
        return own.clone();
    };
    if !own.is_empty() && *own != parent.exclude {
        backup.notes.add(format!(
            "the chain excludes {}, and so does this incremental: the new exclusions apply from the next full backup",
            parent.exclude
        ));
    }
    parent.exclude.clone()
}

/// Notes exclusion patterns that match nothing, because they may be misspelt.
pub(crate) async fn note_unused_exclusions(
    member: &PostgresMember,
    backup: &LoggedBackup,
    present: &[Database],
    chosen: &[Database],
) -> Result<(), Fault> {
    let exclude = &backup.options.exclude;
    let patterns = exclude.read()?;
    let mut names: Vec<[String; 3]> = Vec::new();
    if exclude.affects_tables() {
        for database in chosen {
            let session = member.control(&database.name).await?;
            let rows = session.query(CANDIDATES, &[&true]).await?;
            let name = |row: &Row| [database.name.clone(), row.get("schema"), row.get("name")];
            names.extend(rows.iter().map(name));
        }
    }
    let tell = |what: &str, text: &str| {
        let text = text.escape_debug();
        let notes = &backup.notes;
        notes.add(format!("{text} excludes nothing: there is no such {what}"));
    };
    for (text, pattern) in exclude.databases.iter().zip(&patterns.databases) {
        if !present
            .iter()
            .any(|database| pattern.matches(&[&database.name]))
        {
            tell("database", text);
        }
    }
    for (text, pattern) in exclude.schemas.iter().zip(&patterns.schemas) {
        let mut schemas = names.iter().map(|[database, schema, _]| [database, schema]);
        if !schemas.any(|name| pattern.matches(&name.map(String::as_str))) {
            tell("schema with tables", text);
        }
    }
    let texts = exclude.tables.iter().chain(&exclude.table_data);
    for (text, pattern) in texts.zip(patterns.tables.iter().chain(&patterns.table_data)) {
        let is_match = |name: &[String; 3]| pattern.matches(&name.each_ref().map(String::as_str));
        if !names.iter().any(is_match) {
            tell("table", text);
        }
    }
    Ok(())
}
