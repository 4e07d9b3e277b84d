//! The standby of a script. It follows in the background, so its steps end anywhere in the history.

use percent_encoding::percent_decode_str;
use std::fs;
use std::process::Command;
use std::time::Instant;

use super::loads::read_and_drop;
use super::{Checker, Reading};
use crate::Result;
use crate::coverage::Tally;
use crate::play::directory::KEEPER_PID_FILE;
use crate::play::mark::Mark;
use crate::program::{self, DEADLINE, Invocation, POLL};
use crate::script::Event;
use crate::servers::{self, DATABASE};
use crate::session::Session;
use crate::state::State;

const STANDBY: &str = "standby";

/// A correction would hide a wrong step.
const CORRECTED: &str = "of the standby differed";
const REBUILT: &str = "cannot be changed in place";

/// Describes the tables that the standby has left out, or rows of which, in the words of a promotion.
const LEFT_OUT: &str = "SELECT format('database standby: table %s.%s lacks %s of its rows, which the server rejects: %s',
        t ->> 'schema', t ->> 'name', d.note::json ->> 'missing', reason)
    FROM holdfast_standby.marks d, holdfast_standby.marks o,
        LATERAL (SELECT d.note::json ->> 'reason', o.note::json -> 'tables' -> split_part(d.mark, '/', 2) OFFSET 0) AS f (reason, t)
    WHERE d.mark LIKE 'differences/%' AND o.mark = 'source objects' AND reason IS NOT NULL AND t IS NOT NULL
    UNION ALL SELECT 'database standby: ' || regexp_replace(note, '(\u{1f}|%1F).*', '') FROM holdfast_standby.marks
    WHERE mark LIKE 'problem/%' AND note ~ '^table .* is missing: '";

impl Checker<'_> {
    fn prepare_standby(&self, verb: &str) -> Command {
        let mut command = self.program.command(self.directory, self.source.binaries());
        command
            .args(["standby", verb, DATABASE, "FROM"])
            .arg(&self.collection);
        command.args(["--to", &self.target().dsn(STANDBY)]);
        command
    }

    fn start_keeper(&mut self) -> Result<()> {
        let keeper = Invocation::start(&mut self.prepare_standby("add"), "")?;
        fs::write(
            self.directory.join(KEEPER_PID_FILE),
            keeper.pid().to_string(),
        )?;
        self.keeper = Some(keeper);
        Ok(())
    }

    /// Kills the standby's command, if there is one, and starts it again.
    pub(crate) fn kill_standby(&mut self) -> Result<()> {
        if self.keeper.take().is_some() {
            self.start_keeper()?;
        }
        Ok(())
    }

    pub(crate) fn crash_standby(&self) -> Result<()> {
        self.keeper
            .as_ref()
            .map_or(Ok(()), |_| servers::restart(self.target(), Event::Crash))
    }

    /// Returns the standby's state, once it has passed a mark. A rebuild may end the session.
    fn try_standby(&self, mark: &Mark) -> Result<State> {
        let sql = format!(
            "SELECT (note::json ->> 'time')::int8 >= extract(epoch FROM timestamptz '{}') * 1e6 \
             FROM holdfast_standby.marks WHERE mark = 'position'",
            mark.time
        );
        let session = Session::open(self.target(), STANDBY)?;
        if session.value(&sql)? != "t" {
            return Err(format!("it is before {}", mark.time).into());
        }
        State::read(&session)
    }

    pub(super) fn read_standby(&mut self, mark: &Mark) -> Result<Reading> {
        if self.keeper.is_none() {
            self.start_keeper()?;
        }
        let started = Instant::now();
        let (state, lines) = loop {
            let state = self.try_standby(mark);
            let keeper = self.keeper.as_mut().ok_or("no command keeps the standby")?;
            if state.is_ok() || keeper.has_ended()? || started.elapsed() > DEADLINE {
                break (state, keeper.read_new_errors()?);
            }
            std::thread::sleep(POLL * 20);
        };
        if self.program.is_traced {
            print!("{lines}");
        }
        self.coverage.count(
            Tally::Edges,
            "a standby is rebuilt",
            lines.matches(REBUILT).count(),
        );
        let mut complaints: Vec<_> = lines
            .lines()
            .filter(|line| line.contains(CORRECTED))
            .map(str::to_owned)
            .collect();
        if let Err(cause) = &state {
            let hindrance = lines
                .lines()
                .rfind(|line| line.starts_with("error") || line.contains("waiting:"));
            let status = hindrance.or(lines.lines().next_back()).unwrap_or_default();
            complaints.push(format!(
                "the standby does not reach the present state: {cause}: {status}"
            ));
        } else {
            let stored = Session::open(self.target(), STANDBY)?.column(LEFT_OUT)?;
            complaints.extend(
                stored
                    .iter()
                    .map(|encoded| percent_decode_str(encoded).decode_utf8_lossy().into_owned()),
            );
        }
        Ok(Reading {
            state: state.ok(),
            complaints,
        })
    }

    pub(super) fn promote_standby(&mut self, mark: &Mark) -> Result<Reading> {
        let mut command = self.prepare_standby("promote");
        command.args(["--accept", "old-open"]);
        let output = program::run(
            command.arg("--json").args(program::ACCEPT_SHORTFALLS).args(
                mark.options
                    .iter()
                    .filter(|option| option.starts_with("--as-of")),
            ),
        )?;
        self.keeper = None;
        if !output.has_result() {
            return Ok(Reading::refused(&output));
        }
        Ok(Reading {
            state: Some(read_and_drop(self.target(), STANDBY, true)?),
            complaints: output.complaints(),
        })
    }
}
