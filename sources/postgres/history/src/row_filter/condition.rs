//! Lets a server test changed rows against an SQL condition.
//!
//! As in a restore, the condition must be valid as the predicate of an index. The rows go into a temporary
//! table, a part at a time, and with only the columns that the condition names.

use bytes::BytesMut;
use futures::{future, stream};
use holdfast_env::Env;
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{Fold, FoldEntry, FoldedRows, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_restore::{
    LoadTarget, RestoreServer, RowBlock, copy, describe_misfit, enclose, set_path, try_predicate,
    without_values,
};
use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Column, FIRST_USER_OID, Layout, Oid};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::sql_tokens::{Token, Tokens, split_tokens};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, run};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::availability::Availability::{self, Available, Unavailable};
use crate::label_map::LabelMap;
use crate::labels::{LabelChanges, UNFOLLOWED};
use crate::live_database::{LiveDatabase, adopt_settings, is_same_database};
use crate::stretches::TableStretch;
use crate::trails::RowStep;
use crate::values::{describe_unreadable, number_column};
use crate::windows::DatabaseHistory;

const CONTEXT: &str = "cannot test the condition";

/// The bytes of rows that the server has at once.
const PART_BYTES: usize = 8 << 20;

/// The columns before a row's own. The old row of an update has the negative number.
const NUMBER: &str = "holdfast_change";
const COMMIT: &str = "holdfast_commit";

const TYPE_NAME: &str =
    "SELECT pg_catalog.format_type(oid, $2) FROM pg_catalog.pg_type WHERE oid = $1";

const UNDEFINED_COLUMN: &str = "42703";

pub(super) struct Condition {
    env: Env,
    session: Session,
    /// Whether the session is in the database that was backed up.
    is_same: bool,
    text: String,
    facts: DatabaseFacts,
    /// The error for the last table that lacked a column of the condition.
    pub(super) objection: Option<Fault>,
}

impl Condition {
    /// Returns `None` for an empty condition.
    pub(super) async fn open(
        history: &DatabaseHistory<'_>,
        server: Option<LiveDatabase<'_>>,
        text: &str,
    ) -> Result<Option<Self>, Fault> {
        if text.is_empty() {
            return Ok(None);
        }
        let server = server.ok_or_else(|| {
            Fault::invalid("a condition needs a server").hint("name one with --server")
        })?;
        let env = history.chain.scratch_dirs.env().clone();
        let target = RestoreServer::new(env.clone(), server.server.clone());
        let session = target.session(server.name).await?;
        adopt_settings(&session, &history.newest().facts).await?;
        Ok(Some(Self {
            is_same: is_same_database(&session, history.newest()).await? == Some(true),
            session,
            env,
            text: text.to_owned(),
            facts: history.newest().facts.clone(),
            objection: None,
        }))
    }

    /// Whether the condition reads the old row of an update.
    pub(super) fn needs_old_row(&self) -> bool {
        select_old_fields(&self.text).is_some()
    }

    /// Returns the indexes of the columns that the condition may name.
    fn find_named(&self, layout: &Layout) -> Vec<usize> {
        let text = self.text.to_lowercase().replace("\"\"", "\"");
        let places = 0..layout.columns.len();
        places
            .filter(|place| text.contains(&layout.columns[*place].name.to_lowercase()))
            .collect()
    }

    /// Whether a table that does not [fit](Self::fits) may still meet one alternative of an `OR`.
    pub(super) fn may_fit_partly(&self, layout: &Layout) -> bool {
        let is_column = |token: Token<'_>| {
            let mut names = layout.columns.iter().map(|column| &column.name);
            match token {
                Token::Word(word) => names.any(|name| *name == word.to_lowercase()),
                Token::Name(quoted) => names.any(|name| *name == quoted),
                Token::Sign(_) => false,
            }
        };
        has_alternatives(&self.text) && Tokens(&self.text).any(is_column)
    }

    /// Chooses the values that the server gets of the rows in a stretch.
    pub(super) async fn choose_values(
        &self,
        stretch: &TableStretch<'_>,
        layout: &Layout,
    ) -> Result<NamedValues, Fault> {
        let mut labels = LabelChanges::default();
        if self.is_same {
            let stamped = &stretch.labels;
            labels = LabelChanges::find(&self.session, stretch.history, layout.oid, stamped, true)
                .await?;
        }
        let mut columns = Vec::new();
        for place in self.find_named(layout) {
            let column = &layout.columns[place];
            let map = labels.find_map(&self.session, column).await?;
            columns.push(NamedColumn {
                place,
                is_searched: map.is_none() && labels.may_affect(column),
                map,
            });
        }
        Ok(NamedValues { columns, labels })
    }

    /// Returns the columns of the table for the changes. Their types have their present names.
    async fn list_columns(&self, layout: &Layout) -> Result<Vec<Column>, Fault> {
        let mut columns = Vec::from([NUMBER, COMMIT].map(number_column));
        for place in self.find_named(layout) {
            let mut column = layout.columns[place].clone();
            if self.is_same && column.type_oid >= FIRST_USER_OID {
                let rows = self
                    .session
                    .query(TYPE_NAME, &[&column.type_oid.0, &column.typmod])
                    .await?;
                column.type_name = rows.first().map_or(column.type_name, |row| row.get(0));
            }
            columns.push(column);
        }
        Ok(columns)
    }

    /// Begins a transaction, and creates the table for the changes in it.
    async fn begin(&self, columns: &[Column]) -> Result<(), Fault> {
        let define = |column: &Column| {
            let collation = column
                .collation
                .as_ref()
                .map(|collation| format!(" COLLATE {collation}"));
            format!(
                "{} {}{}",
                quote(&column.name),
                column.type_name,
                collation.unwrap_or_default()
            )
        };
        let columns = columns.iter().map(define).collect::<Vec<_>>().join(", ");
        let path = set_path(&application_path(&self.facts));
        let sql = format!(
            "BEGIN; {path}CREATE TEMPORARY TABLE holdfast_changes ({columns}) ON COMMIT DROP"
        );
        run(&self.session, CONTEXT, &sql).await
    }

    /// Whether a table has all columns that the condition names. Fails if the server rejects the condition
    /// for another reason.
    pub(super) async fn fits(&mut self, layout: &Layout) -> Result<bool, Fault> {
        let columns = self.list_columns(layout).await?;
        self.begin(&columns).await?;
        let has_old = columns.iter().any(|column| column.name == "old");
        let old = if has_old {
            ""
        } else {
            ", old pg_temp.holdfast_changes"
        };
        let table = format!("CREATE TEMPORARY TABLE new (LIKE pg_temp.holdfast_changes{old})");
        run(&self.session, CONTEXT, &table).await?;
        let predicate = select_old_fields(&self.text).unwrap_or_else(|| self.text.clone());
        let checked = try_predicate(&self.session, "pg_temp.new", &predicate);
        let Err(objection) = checked.await? else {
            return Ok(true);
        };
        let misfit = describe_misfit(&layout.display_name(), &objection);
        if sql_state(&objection) != Some(UNDEFINED_COLUMN) {
            return Err(misfit);
        }
        self.objection = Some(misfit);
        Ok(false)
    }

    /// Counts the changes that meet the condition, by their commits. The condition must [fit](Self::fits) the
    /// table.
    pub(super) async fn select(
        &self,
        layout: &Layout,
        rows: StepRows,
    ) -> Result<Availability<BTreeMap<u64, u64>>, Fault> {
        if rows.has_taken_label {
            return Ok(Unavailable(UNFOLLOWED.to_owned()));
        }
        let mut target = LoadTarget {
            schema: "pg_temp".to_owned(),
            table: "holdfast_changes".to_owned(),
            columns: self.list_columns(layout).await?,
            search_path: Some(application_path(&self.facts)),
            ..LoadTarget::of(layout, &self.facts)
        };
        let query = format!(
            "SELECT holdfast_new.{COMMIT}, count(*) FROM pg_temp.holdfast_changes holdfast_new
            LEFT JOIN pg_temp.holdfast_changes old ON old.{NUMBER} = -holdfast_new.{NUMBER}
            WHERE holdfast_new.{NUMBER} > 0 AND (SELECT {} FROM (SELECT holdfast_new.*) new) GROUP BY 1",
            enclose(&self.text)
        );
        let mut entries = self.env.blocking(move || rows.fold.finish()).await?.rows();
        let mut commits = BTreeMap::new();
        loop {
            let block;
            (block, entries) = self.env.blocking(move || read_part(entries)).await?;
            if block.rows == 0 {
                return Ok(Available(commits));
            }
            self.begin(&target.columns).await?;
            target.accept_all_values(&self.session).await?;
            let part = stream::once(future::ok(block));
            if let Err(fault) = copy(&self.session, &target, part, CONTEXT).await {
                return describe_unreadable(&self.session, fault)
                    .await
                    .map(Unavailable);
            }
            run(&self.session, CONTEXT, "ANALYZE pg_temp.holdfast_changes").await?;
            let asking = self
                .session
                .within(LONG_DEADLINE, self.session.client().query(&query, &[]));
            let found = asking
                .await
                .map_err(|fault| without_values(fault.context(CONTEXT)))?;
            for row in found {
                let [commit, changes] =
                    [0, 1].map(|column| row.get::<_, i64>(column).cast_unsigned());
                *commits.entry(commit).or_default() += changes;
            }
            run(&self.session, CONTEXT, "ROLLBACK").await?;
        }
    }
}

/// Whether a condition has `OR` outside of all parentheses.
fn has_alternatives(condition: &str) -> bool {
    let mut depth = 0;
    Tokens(condition).any(|token| {
        match token {
            Token::Sign('(') => depth += 1,
            Token::Sign(')') => depth -= 1,
            Token::Word(word) => return depth == 0 && word.eq_ignore_ascii_case("or"),
            _ => {}
        }
        false
    })
}

/// Turns `old.price` into `(old).price`, because an index has only one table. Returns `None` if the
/// condition does not name the old row.
fn select_old_fields(condition: &str) -> Option<String> {
    let mut tokens: Vec<_> = split_tokens(condition).collect();
    let meaningful = (0..tokens.len()).filter(|place| !tokens[*place].trim().is_empty());
    let meaningful: Vec<_> = meaningful.collect();
    let mut has_old = false;
    for (number, place) in meaningful.iter().enumerate() {
        let is_dot = |number: usize| {
            meaningful
                .get(number)
                .is_some_and(|neighbour| tokens[*neighbour] == ".")
        };
        let is_old = tokens[*place].eq_ignore_ascii_case("old") || tokens[*place] == r#""old""#;
        if is_old && is_dot(number + 1) && !number.checked_sub(1).is_some_and(is_dot) {
            tokens[*place] = "(old)";
            has_old = true;
        }
    }
    has_old.then(|| tokens.concat())
}

/// The columns that a condition may name, and what has happened to their labels.
pub(super) struct NamedValues {
    columns: Vec<NamedColumn>,
    labels: LabelChanges,
}

struct NamedColumn {
    /// Its index in a row.
    place: usize,
    map: Option<Arc<LabelMap>>,
    /// Whether it may have renamed labels that no map follows.
    is_searched: bool,
}

/// The changes to test, on disk.
pub(super) struct StepRows {
    fold: Fold,
    named: NamedValues,
    count: i64,
    /// Whether a value may have a text that another label has taken.
    has_taken_label: bool,
}

impl StepRows {
    pub(super) fn new(scratch: &ScratchDir, named: NamedValues) -> Result<Self, Fault> {
        Ok(Self {
            fold: new_fold(scratch, KeepVersions::Last, "steps")?,
            named,
            count: 0,
            has_taken_label: false,
        })
    }

    /// Returns some numbers, followed by the named values of a row with their present labels.
    fn pick_values(&mut self, numbers: &[[u8; 8]], row: &Tuple) -> Result<Tuple, Fault> {
        let all: Vec<_> = row.fields().collect();
        let mut values = Vec::new();
        for column in &self.named.columns {
            let field = all.get(column.place).copied().unwrap_or(Field::Unchanged);
            self.has_taken_label |= column.is_searched && self.named.labels.is_taken(field);
            let renamed = match (field, &column.map) {
                (Field::Value(value), Some(map)) => map.rename(value),
                _ => None,
            };
            values.push((field, renamed));
        }
        let named = values
            .iter()
            .map(|(field, new)| new.as_deref().map_or(*field, Field::Value));
        let numbers = numbers.iter().map(|number| Field::Value(number));
        Tuple::build(numbers.chain(named).collect::<Vec<_>>().into_iter())
    }

    pub(super) fn add(&mut self, step: &RowStep) -> Result<(), Fault> {
        self.count += 1;
        // A deleted row is tested as if it were the new row.
        let (old, tested) = match &step.new {
            Some(new) => (step.old.as_ref(), Some(new)),
            None => (None, step.old.as_ref()),
        };
        let sides = [(-self.count, old), (self.count, tested)];
        for (number, keyed) in sides {
            let Some(keyed) = keyed else { continue };
            let numbers = [number.to_be_bytes(), step.position.commit.0.to_be_bytes()];
            let row = self.pick_values(&numbers, &keyed.row)?;
            if !row.is_whole() {
                return Err(Fault::corrupted("a changed row has no earlier version"));
            }
            let version = Version {
                relation: Oid(0),
                key: Key::join(&[
                    Some(&self.count.to_be_bytes()),
                    Some(&[u8::from(number > 0)]),
                ])?,
                position: ChangePosition::default(),
            };
            let op = Op::Put { row, origin: None };
            self.fold.put(FoldEntry { version, op })?;
        }
        Ok(())
    }
}

/// Reads the next changes. A part never ends between an old row and its new one. Blocking.
fn read_part(mut entries: FoldedRows) -> Result<(RowBlock, FoldedRows), Fault> {
    let mut bytes = BytesMut::new();
    let mut rows = 0;
    while let Some(FoldEntry {
        version,
        op: Op::Put { row, .. },
    }) = entries.next_entry()?
    {
        bytes.extend_from_slice(row.bytes());
        rows += 1;
        if bytes.len() >= PART_BYTES && version.key.parts().last() == Some(&[1]) {
            break;
        }
    }
    let bytes = bytes.freeze();
    Ok((RowBlock { bytes, rows }, entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outer_or_makes_alternatives() {
        assert!(has_alternatives("(a = 1) Or b = 2"));
        assert!(!has_alternatives("a = 'x or y' AND (b = 1 OR \"or\" = 2)"));
    }

    #[test]
    fn only_the_word_old_becomes_a_field() {
        assert_eq!(
            select_old_fields(r#"é=OLD.a*"old" . b AND sold.c"#).as_deref(),
            Some("é=(old).a*(old) . b AND sold.c")
        );
        assert_eq!(select_old_fields("old = 'too old.' AND s.old.x"), None);
    }
}
