//! Keeps triggers and rules from firing during an undo, because what they wrote is undone too.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_types::Fault;

use super::{CONTEXT, UndoTable, UndoWork};

/// Keeps triggers, rules and foreign keys from acting in this transaction.
const SILENCE: &str = "SET LOCAL session_replication_role = replica;";

/// What happens to the triggers and rules of the tables that an undo writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TriggerMode {
    /// The tables have none.
    Absent,
    /// They fire, as the user has asked.
    Fire,
    /// A setting silences them in the undo's session. The server then checks no foreign key either.
    Silenced,
    /// The role may not change that setting, so the undo's transaction disables them and enables them
    /// again. No other session sees that, but its writes to those tables wait.
    Disabled,
}

impl TriggerMode {
    /// Chooses the mode. A role that can use neither way gets `Silenced`, for a script that another
    /// role runs.
    pub(crate) async fn choose(
        session: &Session,
        tables: &[UndoTable],
        should_fire: bool,
    ) -> Result<Self, Fault> {
        if should_fire {
            return Ok(Self::Fire);
        }
        let with_triggers = || tables.iter().filter(|table| table.live.has_triggers());
        if with_triggers().next().is_none() {
            return Ok(Self::Absent);
        }
        let may_disable = with_triggers().all(|table| table.live.is_owned);
        if may_disable && !may_silence(session).await? {
            return Ok(Self::Disabled);
        }
        Ok(Self::Silenced)
    }
}

/// Returns whether the role may silence triggers. It tries the setting, because providers allow it in ways
/// that no catalog shows.
pub(crate) async fn may_silence(session: &Session) -> Result<bool, Fault> {
    let silenced = run(session, CONTEXT, &format!("BEGIN; {SILENCE}")).await;
    run(session, CONTEXT, "ROLLBACK").await?;
    Ok(silenced.is_ok())
}

impl UndoWork {
    pub(crate) fn fires_triggers(&self) -> bool {
        self.triggers == TriggerMode::Fire
    }

    /// Whether the server checks no foreign key, and runs no cascade.
    pub(crate) fn silences_triggers(&self) -> bool {
        self.triggers == TriggerMode::Silenced
    }

    /// Keeps event triggers from firing for statements on the undo's temporary tables.
    pub(crate) fn hide_from_event_triggers(&self, sql: &str) -> String {
        match self.event_triggers_off {
            Some(setting) if !self.silences_triggers() => {
                format!("SET LOCAL {setting};\n{sql}{}", self.allow_event_triggers())
            }
            _ => sql.to_owned(),
        }
    }

    /// Returns the statement after which event triggers fire again in this transaction.
    pub(crate) fn allow_event_triggers(&self) -> String {
        let setting = self
            .event_triggers_off
            .and_then(|off| off.split_once(" = "));
        setting.map_or_else(String::new, |(name, _)| {
            format!("SET LOCAL {name} TO DEFAULT;\n")
        })
    }

    /// Returns the statements that begin the undo's transaction. They precede the locks on rows, so
    /// that a write of the application cannot deadlock with them.
    pub(crate) fn stop_triggers(&self) -> Option<String> {
        match self.triggers {
            TriggerMode::Absent | TriggerMode::Fire => None,
            TriggerMode::Silenced => Some(SILENCE.to_owned()),
            TriggerMode::Disabled => Some(self.switch_triggers("DISABLE")),
        }
    }

    /// Returns the statements that end the undo's transaction.
    pub(crate) fn restart_triggers(&self) -> String {
        if self.triggers == TriggerMode::Disabled {
            self.switch_triggers("ENABLE")
        } else {
            String::new()
        }
    }

    fn switch_triggers(&self, action: &str) -> String {
        let mut statements = String::new();
        for table in &self.tables {
            for trigger in &table.live.triggers {
                statements += &format!(
                    "ALTER TABLE ONLY {} {action} {trigger};\n",
                    table.live.quoted
                );
            }
        }
        statements
    }
}
