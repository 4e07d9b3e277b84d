//! Carries a guess out on the twin, and records the statements in the order in which they have worked.

mod columns;
mod renames;

use holdfast_postgres_restore::{set_path, try_in_savepoint};
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, Kind, Section};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use tokio_postgres::error::SqlState;

use super::dumped_schema::DumpedObject;
use super::guess::{Guess, PairId};
use super::properties::Property;
use crate::change;

/// The errors of a removal whose object has gone with another.
const GONE: [SqlState; 4] = [
    SqlState::UNDEFINED_COLUMN,
    SqlState::UNDEFINED_FUNCTION,
    SqlState::UNDEFINED_OBJECT,
    SqlState::UNDEFINED_TABLE,
];

pub(super) struct Script {
    pub(super) before_rows: Vec<Statement>,
    pub(super) after_rows: Vec<Statement>,
}

pub(super) struct Statement {
    /// The name of its object.
    pub(super) name: String,
    pub(super) sql: String,
}

pub(super) enum RehearsalError {
    /// The server rejects a statement for this object, in every order that was tried.
    Stuck {
        culprit: PairId,
        fault: Fault,
    },
    Failed(Fault),
}

impl From<Fault> for RehearsalError {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

type Subject<'a> = (PairId, &'a DumpedObject);

/// A statement that has not worked yet.
struct Attempt<'a> {
    subject: Subject<'a>,
    sql: String,
    is_removal: bool,
    /// Its last error.
    fault: Option<Fault>,
}

/// When an object is created.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Schemas,
    BeforeColumns,
    /// A view would keep a column from changing, and a child would inherit its old properties.
    AfterColumns,
    AfterRows,
    /// A partition that does not have its indexes yet would get others.
    Attaching,
}

impl Phase {
    fn of(entry: &Entry) -> Self {
        match entry.kind() {
            Kind::Schema => Self::Schemas,
            _ if entry.label.ends_with(" ATTACH") => Self::Attaching,
            _ if entry.section == Section::After => Self::AfterRows,
            Kind::Table
            | Kind::ForeignTable
            | Kind::View
            | Kind::MaterializedView
            | Kind::Sequence => Self::AfterColumns,
            _ => Self::BeforeColumns,
        }
    }
}

async fn read_catalog(session: &Session, sql: &str) -> Result<Vec<TextRow>, Fault> {
    query_rows(
        session,
        "cannot read definitions",
        &format!("SET LOCAL search_path = ''; {sql}"),
    )
    .await
}

/// Returns the statements that give the standby's enums their new labels.
pub(super) async fn write_labels(
    guess: &Guess<'_>,
    standby: &Session,
    model: &Session,
) -> Result<String, Fault> {
    let select = |object: &DumpedObject| {
        format!(
            "SELECT enumlabel FROM pg_enum WHERE enumtypid = {}::regtype ORDER BY enumsortorder DESC",
            literal(&object.quote())
        )
    };
    let mut statements = Vec::new();
    let types: Vec<_> = guess
        .list_kept()
        .filter(|kept| kept.kind() == Kind::Type && kept.has_changed())
        .collect();
    for kept in types {
        let present = read_catalog(standby, &select(kept.old)).await?;
        let mut place = String::new();
        for row in read_catalog(model, &select(kept.new)).await? {
            let label = literal(&row.text(0));
            if !present
                .iter()
                .any(|existing| existing.maybe(0) == row.maybe(0))
            {
                statements.push(format!(
                    "ALTER TYPE {} ADD VALUE {label} {place};",
                    kept.old.quote()
                ));
            }
            place = format!("BEFORE {label}");
        }
    }
    Ok(statements.concat())
}

/// Returns the objects that may have properties, by their names.
fn index_owners<'a>(
    objects: impl Iterator<Item = Subject<'a>>,
) -> BTreeMap<QualifiedName, Subject<'a>> {
    let owners = objects.filter(|(_, object)| {
        object.entry.is_table() || matches!(object.entry.kind(), Kind::View | Kind::Type)
    });
    owners
        .map(|(id, object)| {
            (
                QualifiedName::new(object.schema(), &object.entry.name),
                (id, object),
            )
        })
        .collect()
}

pub(super) struct Rehearsal<'a> {
    guess: &'a Guess<'a>,
    twin: &'a Session,
    model: &'a Session,
    waiting: Vec<Attempt<'a>>,
    done: Vec<Statement>,
}

impl<'a> Rehearsal<'a> {
    pub(super) fn new(guess: &'a Guess<'a>, twin: &'a Session, model: &'a Session) -> Self {
        Self {
            guess,
            twin,
            model,
            waiting: Vec::new(),
            done: Vec::new(),
        }
    }

    /// Changes the twin in one transaction, as the step will change the standby.
    pub(super) async fn perform(mut self) -> Result<Script, RehearsalError> {
        let wanted = Property::list(self.model).await?;
        change(self.twin, "BEGIN").await?;
        self.drop_objects().await?;
        self.rename_columns().await?;
        self.rename_objects().await?;
        self.queue_new_bodies();
        self.create(Phase::BeforeColumns).await?;
        self.alter_columns().await?;
        self.remove_properties(&wanted).await?;
        self.create(Phase::AfterColumns).await?;
        self.check_done(|entry| entry.kind() == Kind::Table)?;
        let before_rows = std::mem::take(&mut self.done);

        self.add_properties(&wanted, |property| !property.is_inherited)
            .await?;
        self.create(Phase::AfterRows).await?;
        self.add_properties(&wanted, |property| property.is_inherited)
            .await?;
        self.rename_not_nulls().await?;
        self.create(Phase::Attaching).await?;
        self.check_done(|_| true)?;
        change(self.twin, "COMMIT").await?;
        Ok(Script {
            before_rows,
            after_rows: self.done,
        })
    }

    fn queue(&mut self, subject: Subject<'a>, sql: String) {
        self.waiting.push(Attempt {
            subject,
            sql,
            is_removal: false,
            fault: None,
        });
    }

    fn queue_removal(&mut self, subject: Subject<'a>, sql: String) {
        self.waiting.push(Attempt {
            subject,
            sql,
            is_removal: true,
            fault: None,
        });
    }

    /// Repeats the waiting statements until none succeeds any more.
    async fn run_waiting(&mut self) -> Result<(), Fault> {
        loop {
            let count = self.waiting.len();
            for mut attempt in std::mem::take(&mut self.waiting) {
                attempt.fault = self.try_statement(&attempt).await?;
                if attempt.fault.is_some() {
                    self.waiting.push(attempt);
                }
            }
            if self.waiting.len() == count {
                return Ok(());
            }
        }
    }

    /// Returns the server's objection, if any.
    async fn try_statement(&mut self, attempt: &Attempt<'a>) -> Result<Option<Fault>, Fault> {
        let step = &attempt.subject.1.step;
        let path = set_path(step.lookup.first.as_deref().unwrap_or_default());
        let sql = format!(
            "SET LOCAL default_tablespace = ''; {path}{}",
            text::as_sent(attempt.sql.clone())
        );
        let Some(fault) = try_in_savepoint(self.twin, &step.name, &sql).await? else {
            self.done.push(Statement {
                name: step.name.clone(),
                sql,
            });
            return Ok(None);
        };
        let is_gone = attempt.is_removal
            && GONE
                .iter()
                .any(|state| sql_state(&fault) == Some(state.code()));
        Ok(if is_gone { None } else { Some(fault) })
    }

    /// Fails if a statement is left for an object that cannot wait.
    fn check_done(&self, is_due: impl Fn(&Entry) -> bool) -> Result<(), RehearsalError> {
        let mut due = self
            .waiting
            .iter()
            .filter(|attempt| is_due(&attempt.subject.1.entry));
        let stuck = due.find_map(|attempt| {
            Some(RehearsalError::Stuck {
                culprit: attempt.subject.0,
                fault: attempt.fault.clone()?,
            })
        });
        stuck.map_or(Ok(()), Err)
    }

    /// Runs the statements whose names would mean other objects later.
    async fn run_all(&mut self) -> Result<(), RehearsalError> {
        self.run_waiting().await?;
        self.check_done(|_| true)
    }

    async fn drop_objects(&mut self) -> Result<(), RehearsalError> {
        let guess = self.guess;
        for subject in guess.list_dropped() {
            if let Some(sql) = subject.1.entry.write_release(&subject.1.quote()) {
                self.queue_removal(subject, sql);
            }
        }
        self.run_waiting().await?;
        let tables = guess
            .list_kept()
            .filter(|kept| guess.needs_replaced(kept.id))
            .map(|kept| (kept.id, kept.old));
        // A table that is dropped may need a function that needs it.
        let owners = index_owners(tables.chain(guess.list_dropped()));
        for property in Property::list(self.twin).await?.into_values() {
            if let Some(owner) = owners.get(&property.owner)
                && property.has_dependencies
            {
                self.queue_removal(*owner, property.undo);
            }
        }
        self.queue_column_drops();
        for subject @ (_, object) in guess.list_dropped() {
            if object.entry.kind() != Kind::Schema
                && object.entry.write_release(&object.quote()).is_none()
                && !object.entry.drop.is_empty()
            {
                self.queue_removal(subject, object.entry.drop.clone());
            }
        }
        self.run_all().await
    }

    fn queue_new_bodies(&mut self) {
        for kept in self
            .guess
            .list_kept()
            .filter(|kept| kept.kind() == Kind::Function && kept.has_changed())
        {
            self.queue((kept.id, kept.new), kept.new.entry.write_replacement());
        }
    }

    async fn create(&mut self, phase: Phase) -> Result<(), Fault> {
        for subject in self
            .guess
            .list_created()
            .filter(|(_, object)| Phase::of(&object.entry) == phase)
        {
            self.queue(subject, subject.1.step.sql.clone());
        }
        self.run_waiting().await
    }

    async fn remove_properties(
        &mut self,
        wanted: &BTreeMap<String, Property>,
    ) -> Result<(), Fault> {
        let owners = index_owners(self.guess.list_kept().map(|kept| (kept.id, kept.new)));
        for (sql, property) in Property::list(self.twin).await? {
            if let Some(owner) = owners.get(&property.owner)
                && !wanted.contains_key(&sql)
            {
                self.queue_removal(*owner, property.undo);
            }
        }
        self.run_waiting().await
    }

    async fn add_properties(
        &mut self,
        wanted: &BTreeMap<String, Property>,
        is_due: fn(&Property) -> bool,
    ) -> Result<(), Fault> {
        let present = Property::list(self.twin).await?;
        let owners = index_owners(self.guess.list_new());
        for (sql, property) in wanted {
            if let Some(owner) = owners.get(&property.owner)
                && is_due(property)
                && !present.contains_key(sql)
            {
                self.queue(*owner, sql.clone());
            }
        }
        self.run_waiting().await
    }
}
