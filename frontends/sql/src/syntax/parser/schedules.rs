//! Parses schedule statements.

use super::jobs::one_row;
use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::ast::{
    AlterSchedule, CreateRestoreTest, CreateSchedule, FullCadence, ScheduleCommand, ScheduleName,
    ScheduleOption, ScheduleState, ScheduleVerb, ShowSchedules, Statement,
};
use crate::syntax::expression::Expr;
use crate::syntax::options::{self, Options};
use crate::syntax::token::TokenKind;

impl Parser<'_> {
    /// Parses the rest of CREATE SCHEDULE.
    pub(super) fn create_schedule(&mut self) -> ParseResult<Statement> {
        let start = self.at;
        let if_not_exists = self.phrase("IF", "NOT EXISTS")?;
        let label = if self.peek_is(0, "FOR") {
            None
        } else {
            Some(self.text("a label")?)
        };
        if self.peek_is(0, "FOR") && self.peek_is(1, "RESTORE") {
            if label.is_some() {
                let error = SqlError::syntax("a restore test has no label of its own");
                let error = error.hint("leave it out: the test belongs to its backup schedule");
                return Err(self.point_at(error, start));
            }
            return self.create_restore_test(if_not_exists);
        }
        if if_not_exists && label.is_none() {
            let error = SqlError::syntax("IF NOT EXISTS needs a label to look for");
            return Err(self.point_at(error, start));
        }
        self.expect("FOR")?;
        for foreign in ["CHANGEFEED", "SQL"] {
            if self.peek_is(0, foreign) {
                return Err(self.point(SqlError::meaningless(
                    "only backups are scheduled here: CREATE SCHEDULE … FOR BACKUP",
                )));
            }
        }
        self.expect("BACKUP")?;
        let targets = self.backup_targets()?;
        let source = self.of_source()?;
        self.expect("INTO")?;
        let collection = self.uris()?;
        if self.peek_is(0, "AS") {
            return Err(self.point(SqlError::syntax(
                "a schedule cannot have AS OF SYSTEM TIME: each backup is taken as of its scheduled time",
            )));
        }
        let options = self.with_options(&options::BACKUP)?;
        self.expect("RECURRING")?;
        let recurring = self.text("a cron expression such as '@daily'")?;
        let full = if self.phrase("FULL", "BACKUP")? {
            Some(self.full_cadence()?)
        } else {
            None
        };
        let mut schedule_options = Vec::new();
        if self.phrase("WITH", "SCHEDULE OPTIONS")? {
            let is_closed = self.symbol("(");
            schedule_options = self.list(Self::schedule_option)?;
            if is_closed {
                self.expect_symbol(")")?;
            }
        }
        Ok(Statement::CreateSchedule(CreateSchedule {
            if_not_exists,
            label,
            targets,
            source,
            collection,
            options,
            recurring,
            full,
            schedule_options,
        }))
    }

    fn create_restore_test(&mut self, if_not_exists: bool) -> ParseResult<Statement> {
        self.expect("FOR RESTORE TEST OF SCHEDULE")?;
        let schedule = self.schedule_name()?;
        let into = if self.phrase("INTO", "SOURCE")? {
            Some(self.name("the name of a source")?)
        } else {
            None
        };
        self.expect("RECURRING")?;
        Ok(Statement::CreateRestoreTest(CreateRestoreTest {
            if_not_exists,
            schedule,
            into,
            recurring: self.text("a cron expression such as '@weekly'")?,
        }))
    }

    fn full_cadence(&mut self) -> ParseResult<FullCadence> {
        if self.word("ALWAYS") {
            return Ok(FullCadence::Always);
        }
        let cron = self.text("a cron expression such as '@weekly'")?;
        Ok(FullCadence::Cron(cron))
    }

    fn schedule_option(&mut self) -> ParseResult<ScheduleOption> {
        let name = match self.peek() {
            TokenKind::Text(name) => {
                let name = name.clone();
                self.advance();
                name
            }
            _ => self.name("a schedule option")?,
        };
        let value = if self.symbol("=") {
            Some(self.text("a string")?)
        } else {
            None
        };
        Ok((name, value))
    }

    /// Parses the rest of ALTER BACKUP SCHEDULE.
    pub(super) fn alter_schedule(&mut self) -> ParseResult<Statement> {
        let name = self.schedule_name()?;
        let commands = self.list(Self::schedule_command)?;
        Ok(Statement::AlterSchedule(AlterSchedule { name, commands }))
    }

    fn schedule_name(&mut self) -> ParseResult<ScheduleName> {
        Ok(match self.peek() {
            TokenKind::Number(number) if number.bytes().all(|byte| byte.is_ascii_digit()) => {
                let id = number.clone();
                self.advance();
                ScheduleName::Id(id)
            }
            TokenKind::Text(_) | TokenKind::Name(_) | TokenKind::Placeholder(_) => {
                ScheduleName::Label(self.text("a label")?)
            }
            _ => {
                self.expecting("the id or the label of a schedule");
                return Err(self.syntax_error());
            }
        })
    }

    fn schedule_command(&mut self) -> ParseResult<ScheduleCommand> {
        if self.word("EXECUTE") {
            if self.phrase("RESTORE", "TEST IMMEDIATELY")? {
                return Ok(ScheduleCommand::ExecuteRestoreTest);
            }
            let is_full = self.word("FULL");
            self.expect("IMMEDIATELY")?;
            return Ok(ScheduleCommand::Execute { is_full });
        }
        self.expect("SET")?;
        match () {
            () if self.word("LABEL") => self.text("a label").map(ScheduleCommand::Label),
            () if self.word("INTO") => self.uris().map(ScheduleCommand::Into),
            () if self.word("RECURRING") => {
                let cron = self.text("a cron expression such as '@daily'")?;
                Ok(ScheduleCommand::Recurring(cron))
            }
            () if self.phrase("FULL", "BACKUP")? => {
                self.full_cadence().map(ScheduleCommand::FullBackup)
            }
            () if self.phrase("SCHEDULE", "OPTION")? => {
                self.schedule_option().map(ScheduleCommand::Option)
            }
            () if self.word("WITH") => {
                let (place, value) = self.option(&options::BACKUP)?;
                let mut options = Options::none(&options::BACKUP);
                options.given.extend(value.map(|value| (place, value)));
                Ok(ScheduleCommand::With(options))
            }
            () => Err(self.syntax_error()),
        }
    }

    /// Parses SHOW SCHEDULES or a variant, if one follows SHOW.
    pub(super) fn show_schedules(&mut self) -> ParseResult<Option<Statement>> {
        let state = if self.word("RUNNING") {
            Some(ScheduleState::Running)
        } else if self.word("PAUSED") {
            Some(ScheduleState::Paused)
        } else {
            None
        };
        if state.is_none() && self.word("SCHEDULE") {
            return self.operand().map(Statement::ShowSchedule).map(Some);
        }
        if state.is_some() {
            self.expect("SCHEDULES")?;
        } else if !self.word("SCHEDULES") {
            return Ok(None);
        }
        let mut is_for_backup = false;
        if self.word("FOR") {
            if self.phrase("RESTORE", "TEST")? {
                return Ok(Some(Statement::ShowRestoreTests(state)));
            }
            for foreign in ["CHANGEFEED", "SQL"] {
                if self.peek_is(0, foreign) {
                    return Err(self.point(SqlError::meaningless(
                        "only backups are scheduled here: SHOW SCHEDULES FOR BACKUP",
                    )));
                }
            }
            self.expect("BACKUP")?;
            is_for_backup = true;
        }
        Ok(Some(Statement::ShowSchedules(ShowSchedules {
            state,
            is_for_backup,
        })))
    }

    /// Parses PAUSE SCHEDULE or a variant, if one follows the verb.
    pub(super) fn control_schedules(
        &mut self,
        verb: ScheduleVerb,
    ) -> ParseResult<Option<Statement>> {
        let schedules = if self.word("SCHEDULE") {
            let schedule: Expr = self.operand()?;
            one_row(schedule)
        } else if self.word("SCHEDULES") {
            self.query()?
        } else {
            return Ok(None);
        };
        Ok(Some(Statement::ControlSchedules { verb, schedules }))
    }

    pub(super) fn execute_schedules(&mut self) -> ParseResult<Statement> {
        match self.control_schedules(ScheduleVerb::Execute)? {
            Some(statement) => Ok(statement),
            None => Err(self.syntax_error()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::syntax::{Secrets, StatementDisplay, parse};

    #[test]
    fn restore_tests_are_parsed_and_printed() {
        for sql in [
            "CREATE SCHEDULE FOR RESTORE TEST OF SCHEDULE 7 RECURRING '@weekly'",
            "CREATE SCHEDULE IF NOT EXISTS FOR RESTORE TEST OF SCHEDULE 'it''s' INTO SOURCE staging RECURRING '0 3 * * 0'",
            "ALTER BACKUP SCHEDULE 7 SET SCHEDULE OPTION restore_test = 'daily', EXECUTE RESTORE TEST IMMEDIATELY",
            "SHOW SCHEDULES FOR RESTORE TEST",
            "SHOW PAUSED SCHEDULES FOR RESTORE TEST",
        ] {
            let statement = parse(sql).expect(sql).remove(0);
            let printed = StatementDisplay(&statement, Secrets::Shown).to_string();
            assert_eq!(printed, sql);
        }
        let labelled = "CREATE SCHEDULE 'x' FOR RESTORE TEST OF SCHEDULE 7 RECURRING '@weekly'";
        let error = parse(labelled).expect_err("a label");
        assert!(error.message.contains("no label"), "{error:?}");
        assert!(parse("CREATE SCHEDULE FOR RESTORE TEST RECURRING '@weekly'").is_err());
    }
}
