//! Stops an undo across a move or a restore if a deploy has run since the changes.
//!
//! The live database is then the *successor* of the one that had the changes: another one, which later chains of the
//! same collection back up. Its rows cannot be compared with the earlier chains', so nothing would show a conversion.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::live_database::is_same_database;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::undo::{Undo, UndoPlan};

use super::UndoWork;
use super::later_changes::list_later_migrations;
use super::migrations::list_steps;
use super::moves::Commits;
use super::orm_records::has_unseen_deploy;
use super::shortfalls::ShortfallKind;
use crate::planner::deploys::{MigrationKind, classify_migrations};
use crate::planner::timeline::describe_step;
use crate::planner::verdict::CONVERSION_REMEDY;

/// The history of a database after the changes, in the former database and in its successor.
pub(crate) struct Succession<'a> {
    former: &'a JoinedHistory<'a>,
    successor: JoinedHistory<'a>,
}

impl<'a> Succession<'a> {
    /// Returns `None` unless a chain backs up the session's database. That must not be the one of `former`.
    pub(crate) async fn find(
        session: &Session,
        former: &'a JoinedHistory<'a>,
        chains: &'a [Vec<DatabaseHistory<'a>>],
    ) -> Result<Option<Self>, Fault> {
        let histories = chains.iter().flatten();
        let Some(newest) = histories.rev().find(|own| own.name == former.last().name) else {
            return Ok(None);
        };
        let is_live = is_same_database(session, newest.newest()).await? == Some(true);
        Ok(is_live.then(|| Self {
            former,
            successor: JoinedHistory::join(newest, chains),
        }))
    }

    /// Whether the successor has recorded a migration that the collection does not show yet.
    pub(crate) async fn has_unseen_deploy(&self, session: &Session) -> Result<bool, Fault> {
        has_unseen_deploy(session, self.successor.last()).await
    }

    /// Adds a shortfall for each later migration that may have concerned the rows.
    pub(crate) async fn check(
        &self,
        commits: &Commits,
        undo: &Undo,
        work: &UndoWork,
        plan: &mut UndoPlan,
    ) -> Result<(), Fault> {
        let tables = work.tables.iter().filter(|table| table.writes_old_rows());
        let names: Vec<String> = tables.map(|table| table.live.name.to_string()).collect();
        if names.is_empty() {
            return Ok(());
        }
        let since = undo.scope.since;
        let mut steps = list_later_migrations(self.former, commits, since).await?;
        let until = self.successor.last().kept_until();
        steps.extend(list_steps(&self.successor, since, until).await?);
        let kinds = classify_migrations(&steps.iter().map(describe_step).collect::<Vec<_>>());
        let has_changed_rows = |step: &TransactionSummary| {
            let mut names = names.iter();
            names.any(|name| step.has_converted(name) || step.tables.contains_key(name))
        };
        for (place, step) in steps.iter().enumerate() {
            let mut recorded = kinds.iter();
            let may_have_written =
                recorded.any(|(own, kind)| *own == place && *kind != MigrationKind::Schema);
            if (may_have_written || has_changed_rows(step))
                && let Some(id) = step.id()
            {
                let what = format!(
                    "the migration in transaction {id} ran while the undone rows were missing or wrong"
                );
                let shortfall = ShortfallKind::Migration.of(id, what, CONVERSION_REMEDY);
                plan.shortfalls.push(shortfall);
            }
        }
        Ok(())
    }
}
