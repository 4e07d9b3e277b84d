//! Runs statements on a server without Holdfast, and keeps those that succeed.
//!
//! Every script is rehearsed before it is played. So a statement that fails in the play has failed
//! because of Holdfast.

use holdfast_postgres_testing::Server;

use crate::Result;
use crate::script::{Event, SESSIONS, Script, Setup, Statement, Step};
use crate::servers::{self, DATABASE};
use crate::session::{Session, SqlError};

/// A script that is being written.
#[derive(Debug)]
pub(crate) struct Rehearsal {
    sessions: Vec<Session>,
    is_open: [bool; SESSIONS],
    script: Script,
    server: Server,
}

impl Rehearsal {
    pub(crate) fn start(server: Server, setup: Setup) -> Result<Self> {
        servers::create_database(&server, &setup, DATABASE)?;
        Ok(Self {
            sessions: open_sessions(&server)?,
            is_open: [false; SESSIONS],
            script: Script {
                setup,
                steps: Vec::new(),
            },
            server,
        })
    }

    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    /// Whether a session is in a transaction.
    pub(crate) fn is_open(&self, session: usize) -> bool {
        self.is_open[session]
    }

    pub(crate) fn has_open(&self) -> bool {
        self.is_open.contains(&true)
    }

    /// Runs a statement, and adds it to the script if it succeeds. Returns the server's error.
    pub(crate) fn try_statement(&mut self, statement: Statement) -> Result<Option<SqlError>> {
        let number = statement.session;
        let is_misplaced = self.is_open[number] == statement.begins_transaction();
        if statement.controls_transaction() && is_misplaced {
            return Ok(None);
        }
        let done = if statement.controls_transaction() {
            self.control_transaction(&statement)?
        } else {
            self.isolate(number, |session| session.run(&statement.sql))?
        };
        // These commit on the way, and may leave an invalid index or a half-detached partition.
        let leaves_trace = statement.sql.contains("CONCURRENTLY") && !self.is_open[number];
        let error = done.err();
        let is_late = |error: &SqlError| error.is_lock_timeout() || error.is_about_rows();
        if error
            .as_ref()
            .is_none_or(|error| leaves_trace && is_late(error))
        {
            self.script.steps.push(Step::Sql(Statement {
                fails: error.is_some(),
                ..statement
            }));
        }
        Ok(error)
    }

    fn control_transaction(
        &mut self,
        statement: &Statement,
    ) -> Result<std::result::Result<(), SqlError>> {
        let number = statement.session;
        let done = self.sessions[number].run(&statement.sql);
        self.is_open[number] = !statement.ends_transaction() && done.is_ok();
        if done.is_err() {
            // A deferred constraint is violated, or a savepoint is missing.
            self.sessions[number].run("ROLLBACK")?;
            let rollback = Statement::new(number, "ROLLBACK");
            self.script.steps.push(Step::Sql(rollback));
        }
        Ok(done)
    }

    /// Uses a session so that an error does not end its transaction. Only a lost server is an error
    /// of the outer result.
    pub(crate) fn isolate<T>(
        &self,
        number: usize,
        work: impl FnOnce(&Session) -> std::result::Result<T, SqlError>,
    ) -> Result<std::result::Result<T, SqlError>> {
        let session = &self.sessions[number];
        if self.is_open[number] {
            session.run("SAVEPOINT rehearsal")?;
        }
        let done = work(session);
        match &done {
            Err(error) if error.state.is_none() => {
                return Err(format!("the server ended in the rehearsal: {error}").into());
            }
            Err(_) if self.is_open[number] => {
                session.run("ROLLBACK TO rehearsal; RELEASE rehearsal")?;
            }
            Ok(_) if self.is_open[number] => session.run("RELEASE rehearsal")?,
            _ => {}
        }
        Ok(done)
    }

    /// Adds any step. A statement is left out if it fails.
    pub(crate) fn add(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Sql(statement) => return self.try_statement(statement).map(drop),
            Step::Run(..) => self.commit_all()?,
            Step::Event(event @ (Event::Crash | Event::Failover)) => self.restart(event)?,
            _ => {}
        }
        self.script.steps.push(step);
        Ok(())
    }

    /// Takes the server through a crash or a failover, without adding a step.
    pub(crate) fn restart(&mut self, event: Event) -> Result<()> {
        servers::restart(&self.server, event)?;
        self.sessions = open_sessions(&self.server)?;
        self.is_open = [false; SESSIONS];
        Ok(())
    }

    pub(crate) fn commit_all(&mut self) -> Result<()> {
        for session in 0..SESSIONS {
            self.try_statement(Statement::new(session, "COMMIT"))?;
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Script {
        self.script
    }
}

fn open_sessions(server: &Server) -> Result<Vec<Session>> {
    let open = |_| {
        let session = Session::open(server, DATABASE)?;
        // Only another of these sessions can hold a lock, and it will not go on meanwhile.
        session.run("SET lock_timeout = 1")?;
        // A group's catalog is read after each change. These plans find it through the indexes.
        session.run("SET plan_cache_mode = force_generic_plan; SET enable_hashjoin = off; SET enable_mergejoin = off")?;
        Ok(session)
    };
    (0..SESSIONS).map(open).collect()
}

/// Returns a script without the statements that fail.
pub(crate) fn rehearse(script: &Script) -> Result<Script> {
    let server = servers::start_other(&script.setup)?;
    let mut rehearsal = Rehearsal::start(server, script.setup.clone())?;
    for step in &script.steps {
        rehearsal.add(step.clone())?;
    }
    Ok(rehearsal.finish())
}
