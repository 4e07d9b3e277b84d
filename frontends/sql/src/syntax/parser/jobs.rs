//! Parses PAUSE, RESUME and CANCEL for jobs and schedules, and dispatches all SHOW statements.

use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::ast::{
    ControlJobs, JobSet, JobType, JobVerb, ScheduleVerb, ShowJobs, Statement,
};
use crate::syntax::expression::{Expr, Query};
use crate::syntax::options::{self, Options};

/// Wraps an expression in a query, so that `PAUSE JOB a` becomes `PAUSE JOBS VALUES (a)`.
pub(super) fn one_row(expr: Expr) -> Query {
    Query::Values(vec![vec![expr]])
}

impl Parser<'_> {
    /// Parses the rest of a SHOW statement.
    pub(super) fn show(&mut self) -> ParseResult<Statement> {
        match () {
            () if self.word("BACKUPS") => self.show_backups(),
            () if self.word("BACKUP") => self.show_backup(),
            () if self.phrase("POINTS", "IN")? => self.uris().map(Statement::ShowPoints),
            () if self.word("CHANGES") => self.show_changes(),
            () if self.word("ROW") => self.show_row(),
            () if self.word("AUTOMATIC") => {
                self.expect("JOBS")?;
                Ok(show_jobs(ShowJobs {
                    is_automatic: true,
                    ..usual_jobs()
                }))
            }
            () if self.word("JOBS") => self.show_jobs(),
            () if self.word("JOB") => self.show_job(),
            () => match self.show_schedules()? {
                Some(statement) => Ok(statement),
                None => self.show_object(),
            },
        }
    }

    fn show_jobs(&mut self) -> ParseResult<Statement> {
        if self.phrase("WHEN", "COMPLETE")? {
            let jobs = JobSet::Query(self.query()?);
            return Ok(show_jobs(ShowJobs {
                when_complete: true,
                jobs: Some(jobs),
                ..usual_jobs()
            }));
        }
        if let Some(schedules) = self.for_schedules()? {
            return Ok(show_jobs(ShowJobs {
                jobs: Some(schedules),
                ..usual_jobs()
            }));
        }
        // `WITH x AS (…) SELECT …` is a query, but `WITH EXECUTION DETAILS` is not.
        let has_options = self.peek_is(0, "WITH") && self.is_jobs_option(1);
        let jobs = if !has_options && self.starts_query() {
            Some(JobSet::Query(self.query()?))
        } else {
            None
        };
        let options = self.with_options(&options::SHOW_JOBS)?;
        Ok(show_jobs(ShowJobs {
            jobs,
            options,
            ..usual_jobs()
        }))
    }

    fn is_jobs_option(&self, ahead: usize) -> bool {
        let is_option = |ahead: usize| {
            self.peek_is(ahead, "EXECUTION") && self.peek_is(ahead + 1, "DETAILS")
                || self.peek_is(ahead, "RESOLVED") && self.peek_is(ahead + 1, "TIMESTAMP")
        };
        is_option(ahead) || self.peek_is(ahead, "OPTIONS")
    }

    fn show_job(&mut self) -> ParseResult<Statement> {
        let when_complete = self.phrase("WHEN", "COMPLETE")?;
        let job = self.operand()?;
        let options = if when_complete {
            Options::none(&options::SHOW_JOBS)
        } else {
            self.with_options(&options::SHOW_JOBS)?
        };
        Ok(show_jobs(ShowJobs {
            is_automatic: false,
            when_complete,
            jobs: Some(JobSet::Query(one_row(job))),
            options,
        }))
    }

    /// Parses `FOR SCHEDULE 1` or `FOR SCHEDULES SELECT …`.
    fn for_schedules(&mut self) -> ParseResult<Option<JobSet>> {
        if !self.word("FOR") {
            return Ok(None);
        }
        let schedules = if self.word("SCHEDULE") {
            one_row(self.operand()?)
        } else {
            self.expect("SCHEDULES")?;
            self.query()?
        };
        Ok(Some(JobSet::ForSchedules(schedules)))
    }

    pub(super) fn pause(&mut self) -> ParseResult<Statement> {
        self.control(JobVerb::Pause, ScheduleVerb::Pause)
    }

    pub(super) fn resume(&mut self) -> ParseResult<Statement> {
        self.control(JobVerb::Resume, ScheduleVerb::Resume)
    }

    pub(super) fn cancel(&mut self) -> ParseResult<Statement> {
        self.control_jobs(JobVerb::Cancel)
    }

    fn control(&mut self, verb: JobVerb, schedules: ScheduleVerb) -> ParseResult<Statement> {
        match self.control_schedules(schedules)? {
            Some(statement) => Ok(statement),
            None => self.control_jobs(verb),
        }
    }

    fn control_jobs(&mut self, verb: JobVerb) -> ParseResult<Statement> {
        let jobs = if self.word("ALL") {
            let kind = self.job_type()?;
            self.expect("JOBS")?;
            JobSet::All(kind)
        } else if self.word("JOB") {
            JobSet::Query(one_row(self.operand()?))
        } else {
            self.expect("JOBS")?;
            match self.for_schedules()? {
                Some(schedules) => schedules,
                None => JobSet::Query(self.query()?),
            }
        };
        let takes_reason = verb == JobVerb::Pause && matches!(jobs, JobSet::Query(_));
        let mut reason = None;
        if takes_reason && self.phrase("WITH", "REASON")? {
            self.expect_symbol("=")?;
            reason = Some(self.text("a reason")?);
        }
        Ok(Statement::ControlJobs(ControlJobs { verb, jobs, reason }))
    }

    fn job_type(&mut self) -> ParseResult<JobType> {
        for kind in JobType::ALL {
            if self.word(kind.as_str()) {
                return Ok(kind);
            }
        }
        for foreign in ["IMPORT", "CHANGEFEED"] {
            if self.peek_is(0, foreign) {
                return Err(self.point(SqlError::meaningless(format!(
                    "there are no {foreign} jobs here"
                ))));
            }
        }
        Err(self.syntax_error())
    }
}

fn show_jobs(jobs: ShowJobs) -> Statement {
    Statement::ShowJobs(jobs)
}

fn usual_jobs() -> ShowJobs {
    ShowJobs {
        is_automatic: false,
        when_complete: false,
        jobs: None,
        options: Options::none(&options::SHOW_JOBS),
    }
}
