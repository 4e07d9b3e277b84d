//! Brings back the columns whose values a migration has destroyed.
//!
//! A dropped column is added again, and a rewritten column gets its former type. These statements lock the
//! table until the undo ends, so the undo only runs them on a small table. For a larger table, the undo
//! prints the statements for the user. A plan treats the table as if they had run.
//!
//! The undo must also know which values the migration has left, to tell those from the application's later writes.
//! Rewritten values come from the *next whole state*: the first layer end or complete point after the migration. To
//! *open* a column is to change the column so that it accepts its former values.

use holdfast_postgres_schema::definition::table_items::has_name;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, run};
use holdfast_types::changes::Alteration;
use holdfast_types::{ByteCount, Fault, Shortfall};
use tokio_postgres::error::SqlState;

use super::comparison::Obstacle;
use super::live_tables::{LiveColumn, LiveTable};
use super::lost_columns::LostColumns;
use super::report::ask;
use super::reversal::{ReverseStep, StepKind};
use super::shortfalls::ShortfallKind;
use super::staging::text_of;
use super::{CONTEXT, UndoTable};
use crate::difference::{Side, TableDifference};

/// The size of the largest table that the undo alters itself. Its rows are written in under a second.
const MAX_ALTERED_BYTES: ByteCount = ByteCount(4 << 20);

/// The size of a table, and the table through which its columns are altered.
const TABLE: &str = "SELECT pg_catalog.pg_table_size($1::oid), coalesce(pg_catalog.pg_partition_root($1::oid), $1::oid::regclass)::text";

/// A type without its modifier, or null if the type is gone.
const BARE_TYPE: &str = "SELECT pg_catalog.format_type(pg_catalog.to_regtype($1), -1)";

/// Converts the values of one type to another.
#[derive(Debug, Clone)]
pub(crate) struct Cast {
    /// The casts to the type without its modifier. The server then refuses a value that is too long.
    to_bare: String,
    type_name: String,
}

impl Cast {
    /// Returns `None` if one of the types no longer exists.
    async fn find(session: &Session, from: &str, to: &str) -> Result<Option<Self>, Fault> {
        let Some(bare) = find_bare_type(session, to).await? else {
            return Ok(None);
        };
        for to_bare in [format!("::{bare}"), format!("::text::{bare}")] {
            let sql = format!("SELECT value{to_bare} FROM (SELECT NULL::{from} LIMIT 0) t (value)");
            if try_cast(session, &sql).await? {
                return Ok(Some(Self {
                    to_bare,
                    type_name: to.to_owned(),
                }));
            }
        }
        Ok(None)
    }

    fn apply(&self, value: &str) -> String {
        format!("{value}{}::{}", self.to_bare, self.type_name)
    }
}

async fn find_bare_type(session: &Session, name: &str) -> Result<Option<String>, Fault> {
    Ok(session.query_one(BARE_TYPE, &[&name]).await?.get(0))
}

/// Whether the server has no such cast or comparison, or a value does not survive the cast.
fn is_failed_cast(sql_state: &str) -> bool {
    const DATA_EXCEPTIONS: &str = "22";
    const OTHERS: [SqlState; 4] = [
        SqlState::CANNOT_COERCE,
        SqlState::UNDEFINED_FUNCTION,
        // The constraints of a domain.
        SqlState::CHECK_VIOLATION,
        SqlState::NOT_NULL_VIOLATION,
    ];
    sql_state.starts_with(DATA_EXCEPTIONS) || OTHERS.iter().any(|other| other.code() == sql_state)
}

/// Runs a statement with a cast, outside a transaction. Returns whether the cast has succeeded.
async fn try_cast(session: &Session, sql: &str) -> Result<bool, Fault> {
    Ok(count_with_cast(session, sql).await?.is_some())
}

/// Runs a query with a cast, outside a transaction. Returns its number or zero, or `None` if the cast fails.
async fn count_with_cast(session: &Session, sql: &str) -> Result<Option<u64>, Fault> {
    match ask_within(LONG_DEADLINE, session, CONTEXT, sql).await {
        Ok(rows) => rows.first().map_or(Ok(0), |row| row.number(0)).map(Some),
        Err(fault) if sql_state(&fault).is_some_and(is_failed_cast) => Ok(None),
        Err(fault) => Err(fault),
    }
}

/// What the migration has left in a lost column.
#[derive(Debug, Clone)]
enum LeftValue {
    /// Nothing, because the undo adds the column. The undo replaces any default that the rows get.
    Nothing,
    /// The value with which the column was added again, as text.
    Added(Option<String>),
    /// The value in this column of the next whole state.
    Rewritten(Column),
}

/// One lost column.
#[derive(Debug, Clone)]
struct RepairedColumn {
    /// The column before the migration, but with its live name.
    former: Column,
    left: LeftValue,
    /// What converts the live values, if the column has another type now.
    conversion: Option<Cast>,
}

/// What the undo does for the lost columns of one table.
#[derive(Debug, Default)]
pub(crate) struct ColumnRepair {
    columns: Vec<RepairedColumn>,
    /// The statements before the rows are written, and those after.
    pub(crate) opening: Vec<String>,
    pub(crate) finishing: Vec<String>,
    /// The `NOT NULL` columns whose defaults these statements drop.
    pub(crate) required: Vec<String>,
    pub(crate) next_values: Option<NextValues>,
    /// Whether rows were deleted before the migration, so that the newest log may show their return.
    pub(crate) has_earlier_deletions: bool,
}

/// The key and the rewritten columns in the next whole state, for the rows that nobody has written until then.
#[derive(Debug)]
pub(crate) struct NextValues {
    /// The columns, with their live names.
    pub(crate) columns: Vec<Column>,
    /// Only the later side has rows.
    pub(crate) rows: TableDifference,
    /// Whether the migration gave each column one value, so that the written rows are there too.
    pub(crate) has_constants: bool,
}

impl ColumnRepair {
    /// Plans the statements, and takes them out of `steps`. Changes `live` to what they will make of it.
    pub(crate) async fn plan(
        session: &Session,
        lost: &LostColumns<'_>,
        next: Option<&Layout>,
        live: &mut LiveTable,
        steps: &mut Vec<ReverseStep>,
    ) -> Result<Self, Obstacle> {
        let row = session.query_one(TABLE, &[&live.oid.0]).await?;
        let bytes = row.get::<_, i64>(0).unsigned_abs();
        let root: String = row.get(1);
        let mut repair = Self::default();
        let mut left = steps.clone();
        for old in lost.list_lost() {
            check_name_is_free(lost, old, live)?;
            let mut own: Vec<ReverseStep> = left
                .extract_if(.., |step| {
                    step.is_of(&lost.name) && is_for_column(step, &old.name)
                })
                .collect();
            let column = match live.claim_column(old) {
                Some(now) if lost.find_replacement(old).is_some() => {
                    plan_present(session, old, now, None).await?
                }
                Some(now) => plan_present(session, old, now, next).await?,
                None => plan_missing(session, old).await?,
            };
            // `ancestors` includes the table itself, so only a partition has more than one entry.
            let statement = column.write_statement(&root, live.ancestors.len() > 1, &own);
            if column.conversion.is_some() {
                check_conversion(session, live, &column).await?;
            }
            let drops_default = |step: &ReverseStep| matches!(step.kind, StepKind::DropDefault(_));
            if old.not_null && own.iter().any(drops_default) {
                repair.required.push(column.former.name.clone());
            }
            let is_opening = |step: &mut ReverseStep| {
                matches!(
                    step.kind,
                    StepKind::OpenColumn(_) | StepKind::DropDefault(_)
                )
            };
            let opening: Vec<ReverseStep> = own.extract_if(.., is_opening).collect();
            repair.opening.extend(list_statements(&opening));
            repair.opening.extend(statement);
            let is_default =
                |step: &mut ReverseStep| matches!(step.kind, StepKind::ResetDefault(_));
            let defaults: Vec<ReverseStep> = own.extract_if(.., is_default).collect();
            repair.opening.extend(list_statements(&defaults));
            own.retain(|step| matches!(step.kind, StepKind::FinishColumn(_) | StepKind::Recreate));
            repair.finishing.extend(list_statements(&own));
            live.assume_column(&column, !opening.is_empty());
            repair.columns.push(column);
        }
        let is_small = bytes <= MAX_ALTERED_BYTES.0 && live.ancestors.len() == 1;
        if is_small && live.is_owned {
            *steps = left;
            return Ok(repair);
        }
        if !repair.opening.is_empty() {
            let why = if is_small {
                "only the owner may"
            } else {
                "the application would be blocked if the undo were to"
            };
            let mut sql = repair.opening.join(" ");
            if repair.opening.len() > 1 {
                sql = format!("BEGIN; {sql} COMMIT;");
            }
            return Err(Obstacle::Advice(format!(
                "the old values need their old columns, and {why} alter the table: run `{sql}`, and undo again"
            )));
        }
        // The columns already accept the old values. The repair must not alter this table, so the finishing
        // statements stay in `steps`.
        steps.retain(|step| !step.is_of(&lost.name) || !repair.has_opened(step));
        repair.finishing.clear();
        Ok(repair)
    }

    /// Whether a step makes or opens one of the columns.
    fn has_opened(&self, step: &ReverseStep) -> bool {
        !matches!(step.kind, StepKind::FinishColumn(_) | StepKind::Recreate)
            && self
                .columns
                .iter()
                .any(|column| is_for_column(step, &column.former.name))
    }

    /// Lists the columns of the next whole state that have rewritten values, under their live names.
    pub(crate) fn list_rewritten(&self) -> impl Iterator<Item = Column> {
        self.columns.iter().filter_map(|column| match &column.left {
            LeftValue::Rewritten(next) => Some(Column {
                name: column.former.name.clone(),
                ..next.clone()
            }),
            LeftValue::Nothing | LeftValue::Added(_) => None,
        })
    }

    /// Lists the live names of the lost columns.
    pub(crate) fn list_names(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().map(|column| &column.former.name)
    }

    /// Whether a value that looks like a later write may be the migration's own.
    pub(crate) fn may_lack_left_values(&self) -> bool {
        self.next_values
            .as_ref()
            .is_some_and(|next| !next.has_constants)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    pub(crate) fn has_statements(&self) -> bool {
        !self.opening.is_empty() || !self.finishing.is_empty()
    }
}

/// Refuses to give a dropped column's values to an older column that has only taken its name.
fn check_name_is_free(
    lost: &LostColumns<'_>,
    old: &Column,
    live: &LiveTable,
) -> Result<(), Obstacle> {
    let namesake = live.columns.iter().find(|own| own.column.name == old.name);
    if namesake.is_some_and(|own| Some(own.column.attnum) == lost.find_replacement(old)) {
        return Err(Obstacle::Advice(format!(
            "its dropped column was called {} until an earlier migration gave that name to a new one; the new column and that migration's record are left to you: once the application can do without that column, run `ALTER TABLE {} RENAME COLUMN {} TO {};`, and undo again",
            old.name,
            live.quoted,
            quote(&old.name),
            quote(&format!("{}_replaced", old.name))
        )));
    }
    let has_column = |name: &str| live.columns.iter().any(|own| own.column.name == name);
    let alterations = lost.migration.alterations.get(&lost.name.to_string());
    for alteration in alterations.into_iter().flatten() {
        if let Alteration::RenamedColumn { from, to } = alteration
            && *to == old.name
            && live.find_column(old).is_none()
            && has_column(to)
            && !has_column(from)
        {
            return Err(Obstacle::Advice(format!(
                "another column has taken the name of its dropped column {to}: run `ALTER TABLE {} RENAME COLUMN {} TO {};`, and undo again",
                live.quoted,
                quote(to),
                quote(from)
            )));
        }
    }
    Ok(())
}

fn list_statements(steps: &[ReverseStep]) -> impl Iterator<Item = String> {
    steps
        .iter()
        .filter_map(ReverseStep::statement)
        .map(str::to_owned)
}

fn is_for_column(step: &ReverseStep, column: &str) -> bool {
    match &step.kind {
        StepKind::AddColumn(own)
        | StepKind::RetypeColumn(own)
        | StepKind::OpenColumn(own)
        | StepKind::DropDefault(own)
        | StepKind::ResetDefault(own)
        | StepKind::FinishColumn(own) => own == column,
        StepKind::Recreate | StepKind::Redefine => {
            step.statement().is_some_and(|sql| has_name(sql, column))
        }
        StepKind::RequireColumn | StepKind::Other => false,
    }
}

fn describe_missing_type(column: &Column) -> Obstacle {
    let why = format!(
        "its column {} needs the type {} again",
        column.name, column.type_name
    );
    why.into()
}

async fn plan_missing(session: &Session, old: &Column) -> Result<RepairedColumn, Obstacle> {
    let bare = find_bare_type(session, &old.type_name).await?;
    if bare.is_none() {
        return Err(describe_missing_type(old));
    }
    Ok(RepairedColumn {
        former: old.clone(),
        left: LeftValue::Nothing,
        conversion: None,
    })
}

async fn plan_present(
    session: &Session,
    old: &Column,
    now: &LiveColumn,
    next: Option<&Layout>,
) -> Result<RepairedColumn, Obstacle> {
    let mut conversion = None;
    if now.column.type_name != old.type_name {
        let cast = Cast::find(session, &now.column.type_name, &old.type_name).await?;
        conversion = Some(cast.ok_or_else(|| describe_missing_type(old))?);
    }
    let mut columns = next.into_iter().flat_map(|layout| &layout.columns);
    let mut rewritten = columns.find(|own| own.attnum == old.attnum || own.name == old.name);
    // The user has dropped the migration's type, so its values have been converted back.
    if let Some(column) = rewritten
        && find_bare_type(session, &column.type_name).await?.is_none()
    {
        rewritten = None;
    }
    Ok(RepairedColumn {
        former: Column {
            name: now.column.name.clone(),
            ..old.clone()
        },
        left: match rewritten {
            Some(column) => LeftValue::Rewritten(column.clone()),
            None => LeftValue::Added(now.added_value.clone()),
        },
        conversion,
    })
}

/// Refuses a conversion that would change a value which the application has written since.
async fn check_conversion(
    session: &Session,
    live: &LiveTable,
    column: &RepairedColumn,
) -> Result<(), Obstacle> {
    let former = &column.former;
    let now = live
        .columns
        .iter()
        .find(|own| own.column.name == former.name);
    let Some((now, cast)) = now.zip(column.conversion.as_ref()) else {
        return Ok(());
    };
    let back = Cast::find(session, &former.type_name, &now.column.type_name).await?;
    let back = back.ok_or_else(|| describe_missing_type(former))?;
    let name = quote(&former.name);
    let twice = back.apply(&cast.apply(&name));
    // Both comparisons are tried, because some types have no equality, and equal values may have different
    // texts.
    for differs in [
        format!("{twice}::text IS DISTINCT FROM {name}::text"),
        format!("{twice} IS DISTINCT FROM {name}"),
    ] {
        let sql = format!("SELECT count(*) FROM ONLY {} WHERE {differs}", live.quoted);
        if count_with_cast(session, &sql).await? == Some(0) {
            return Ok(());
        }
    }
    Err(Obstacle::Advice(format!(
        "the former type {} would round or reject some values that were written to its column {} since: find them with `SELECT * FROM {} WHERE {twice}::text <> {name}::text`, change them, and undo again",
        former.type_name, former.name, live.quoted
    )))
}

impl RepairedColumn {
    /// Returns the statement that adds or converts the column in `table`, if it needs one.
    fn write_statement(
        &self,
        table: &str,
        is_partition: bool,
        steps: &[ReverseStep],
    ) -> Option<String> {
        let name = quote(&self.former.name);
        let type_name = match &self.former.collation {
            Some(collation) => format!("{} COLLATE {collation}", self.former.type_name),
            None => self.former.type_name.clone(),
        };
        if let Some(cast) = &self.conversion {
            return Some(format!(
                "ALTER TABLE {table} ALTER COLUMN {name} TYPE {type_name} USING {name}{};",
                cast.to_bare
            ));
        }
        if !matches!(self.left, LeftValue::Nothing) {
            return None;
        }
        // Only the dump has the default, which the rows that came since should get.
        let dumped = steps
            .iter()
            .find(|step| matches!(step.kind, StepKind::AddColumn(_)));
        let dumped = dumped.and_then(|step| step.statement()?.split_once(" ADD COLUMN "));
        let definition = dumped.map_or(format!("{name} {type_name};"), |(_, rest)| rest.to_owned());
        // All partitions add the same column to their root, so the statement may be repeated.
        let condition = if is_partition { "IF NOT EXISTS " } else { "" };
        Some(format!(
            "ALTER TABLE {table} ADD COLUMN {condition}{definition}"
        ))
    }
}

impl LiveTable {
    /// Finds a lost column, or else the column that has its name now.
    pub(crate) fn find_successor(&self, old: &Column) -> Option<&LiveColumn> {
        let find_namesake = || self.columns.iter().find(|own| own.column.name == old.name);
        self.find_column(old).or_else(find_namesake)
    }

    /// Lets the [successor](Self::find_successor) of a lost column take its values.
    fn claim_column(&mut self, old: &Column) -> Option<&LiveColumn> {
        let name = self.find_successor(old)?.column.name.clone();
        let own = self
            .columns
            .iter_mut()
            .find(|own| own.column.name == name)?;
        own.stored_attnum = old.attnum;
        Some(own)
    }

    /// Changes the table as the statements for a column will.
    fn assume_column(&mut self, repaired: &RepairedColumn, is_opened: bool) {
        let former = &repaired.former;
        let mut columns = self.columns.iter_mut();
        let Some(own) = columns.find(|own| own.column.name == former.name) else {
            self.columns.push(LiveColumn::to_be_added(former));
            return;
        };
        own.column.not_null &= former.not_null || !is_opened;
        let Some(cast) = &repaired.conversion else {
            return;
        };
        own.future_value = Some(cast.apply(&quote(&former.name)));
        own.base_type = None;
        own.column = Column {
            attnum: own.column.attnum,
            not_null: own.column.not_null,
            ..former.clone()
        };
        // The rules and indexes on the column are written for its present type, so the undo cannot check
        // them. The server does when the rows are written.
        let attnum = own.column.attnum;
        self.row_rules
            .retain(|rule| !rule.attnums.contains(&attnum));
        self.indexes
            .retain(|index| index.parts.iter().all(|part| part.attnum != attnum));
    }
}

impl UndoTable {
    /// Returns the temporary table with the [`NextValues`].
    pub(crate) fn next_values_name(&self) -> String {
        format!("holdfast_next_{}", self.number)
    }

    /// Returns the condition that the staged row `a` has the key of the row `l`.
    fn match_staged(&self) -> String {
        self.match_key(|name| format!("a.{name}"))
    }

    /// Gives the staged rows after the migration what it has left in the lost columns. Returns the shortfalls.
    pub(crate) async fn fill_left_values(
        &self,
        session: &Session,
    ) -> Result<Vec<Shortfall>, Fault> {
        let mut shortfalls = Vec::new();
        for column in &self.repair.columns {
            let former = &column.former;
            match &column.left {
                LeftValue::Nothing | LeftValue::Added(None) => {}
                LeftValue::Added(Some(value)) => {
                    let sql = format!(
                        "UPDATE {} SET {} = {}::text::{}",
                        self.staged(Side::After),
                        quote(&former.name),
                        literal(value),
                        former.type_name
                    );
                    // If the old type rejects the value, no live row has it, or `check_conversion` had refused.
                    try_cast(session, &sql).await?;
                }
                LeftValue::Rewritten(next) => {
                    shortfalls.extend(self.fill_rewritten(session, column, next).await?);
                }
            }
        }
        if self.repair.next_values.is_some() {
            let sql = format!("DROP TABLE pg_temp.{}", self.next_values_name());
            run(session, CONTEXT, &sql).await?;
        }
        Ok(shortfalls)
    }

    async fn fill_rewritten(
        &self,
        session: &Session,
        column: &RepairedColumn,
        next: &Column,
    ) -> Result<Option<Shortfall>, Fault> {
        let former = &column.former;
        let name = quote(&former.name);
        let before = self.staged(Side::Before);
        let after = self.staged(Side::After);
        let untouched = format!("pg_temp.{}", self.next_values_name());
        let is_untouched = format!(
            "EXISTS (SELECT FROM {untouched} l WHERE {})",
            self.match_staged()
        );
        let forth = Cast::find(session, &former.type_name, &next.type_name).await?;
        let back = Cast::find(session, &next.type_name, &former.type_name).await?;
        let mut is_plain_cast = false;
        if let Some((forth, back)) = forth.zip(back) {
            let copying = format!(
                "UPDATE {after} a SET {name} = {} FROM {untouched} l WHERE {}",
                back.apply(&format!("l.{name}")),
                self.match_staged()
            );
            // If a plain cast explains every known value, the undo assumes the same cast for the other rows.
            let guess = back.apply(&forth.apply(&format!("b.{name}")));
            let counting = format!(
                "SELECT count(*) FROM {after} a JOIN {before} b USING (holdfast_row)
                 WHERE {is_untouched} AND {guess}::text IS DISTINCT FROM a.{name}::text"
            );
            let guessing = format!(
                "UPDATE {after} a SET {name} = {guess} FROM {before} b
                 WHERE b.holdfast_row = a.holdfast_row AND NOT {is_untouched}"
            );
            let is_copied = try_cast(session, &copying).await?;
            if is_copied && count_with_cast(session, &counting).await? == Some(0) {
                is_plain_cast = try_cast(session, &guessing).await?;
            }
        }
        // Without any known value, only the live rows can confirm the cast.
        let known = format!("SELECT count(*) FROM {untouched}");
        if is_plain_cast && count_with_cast(session, &known).await? != Some(0) {
            return Ok(None);
        }
        // Otherwise, assume that rows with equal old values got equal new values.
        let mapping = format!(
            "UPDATE {after} a SET {name} = known.holdfast_value FROM {before} b, (
               SELECT DISTINCT ON (1) {old} AS holdfast_old, a.{name} AS holdfast_value
               FROM {after} a JOIN {before} b USING (holdfast_row) WHERE {is_untouched}) known
             WHERE b.holdfast_row = a.holdfast_row AND {old} = known.holdfast_old AND NOT {is_untouched}",
            old = text_of("b.", [&former.name])
        );
        ask(session, &mapping).await?;
        let own = [&former.name];
        let counting = format!(
            "SELECT count(*) FROM ({}) l LEFT JOIN ({after} a LEFT JOIN {before} b USING (holdfast_row)) ON {}
             WHERE {} NOT IN ({}, {})",
            self.select_future_rows(),
            self.match_staged(),
            text_of("l.", own),
            text_of("a.", own),
            text_of("b.", own),
        );
        let count = count_with_cast(session, &counting).await?;
        Ok((count != Some(0)).then(|| {
            let what = format!(
                "the migration computed column {} of {} anew, and up to {} rows that were written since may keep such values",
                former.name,
                self.live.name,
                count.map_or("some".to_owned(), |count| count.to_string())
            );
            ShortfallKind::Values.of(&self.live.name, what, "check the conflicts, and the new rows")
        }))
    }

    /// Returns the query for the live rows as they will be after the opening statements.
    pub(crate) fn select_future_rows(&self) -> String {
        let select = |own: &LiveColumn| {
            let name = quote(&own.column.name);
            match &own.future_value {
                Some(value) => format!("{value} AS {name}"),
                None => name,
            }
        };
        let columns: Vec<String> = self.live.columns.iter().map(select).collect();
        format!(
            "SELECT ctid, tableoid, xmin, {} FROM ONLY {}",
            columns.join(", "),
            self.live.quoted
        )
    }

    /// Returns the statements that let the values of a column which the undo has just added count as the
    /// migration's.
    pub(crate) fn adopt_added_values(&self) -> impl Iterator<Item = String> {
        let columns = self.repair.columns.iter();
        let added = columns.filter(|column| matches!(column.left, LeftValue::Nothing));
        added.map(|column| {
            format!(
                "UPDATE {0} a SET {1} = l.{1} FROM ONLY {2} l WHERE {3} AND num_nonnulls(l.{1}) > 0;\n",
                self.staged(Side::After),
                quote(&column.former.name),
                self.live.quoted,
                self.match_staged()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_a_statement_is_no_failed_cast() {
        assert!(is_failed_cast(SqlState::INVALID_TEXT_REPRESENTATION.code()));
        assert!(is_failed_cast(SqlState::CANNOT_COERCE.code()));
        assert!(!is_failed_cast(SqlState::SYNTAX_ERROR.code()));
        assert!(!is_failed_cast(SqlState::UNDEFINED_COLUMN.code()));
        assert!(!is_failed_cast(SqlState::INSUFFICIENT_PRIVILEGE.code()));
    }
}
