//! Reads and writes scripts as text.

use std::fmt;
use std::str::FromStr;

use super::{Address, Event, Job, Reader, ReplicaEvent, Script, Statement, Step};

/// The number of the application's sessions.
pub(crate) const SESSIONS: usize = 4;

/// A type whose values have fixed words in a script.
trait Keyword: Copy + PartialEq + 'static {
    const WORDS: &'static [(Self, &'static str)];

    fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(value, _)| *value == self);
        found.expect("each value has a word").1
    }

    fn read(word: &str) -> Result<Self, String> {
        let found = Self::WORDS.iter().find(|(_, own)| *own == word);
        found.map(|(value, _)| *value).ok_or_else(|| {
            let words: Vec<_> = Self::WORDS.iter().map(|(_, word)| *word).collect();
            format!("`{word}` is none of: {}", words.join(", "))
        })
    }
}

impl Keyword for Job {
    const WORDS: &'static [(Self, &'static str)] = &[
        (Self::Full, "full"),
        (Self::Incremental, "incremental"),
        (Self::History, "history"),
        (Self::Compaction, "compaction"),
    ];
}

impl Keyword for Event {
    const WORDS: &'static [(Self, &'static str)] = &[
        (Self::AwaitWaiting, "await waiting"),
        (Self::PauseDump, "pause dump"),
        (Self::AwaitDump, "await dump"),
        (Self::AwaitJobs, "await jobs"),
        (Self::Kill, "kill"),
        (Self::Crash, "crash"),
        (Self::Failover, "failover"),
        (Self::Replica(ReplicaEvent::Follow), "replica follows"),
        (Self::Replica(ReplicaEvent::Lag), "replica lags"),
        (Self::Replica(ReplicaEvent::Stall), "replica stalls"),
        (Self::Replica(ReplicaEvent::Crash), "replica crashes"),
        (Self::Replica(ReplicaEvent::Promote), "replica is promoted"),
    ];
}

impl Keyword for Address {
    const WORDS: &'static [(Self, &'static str)] = &[
        (Self::Point, "point"),
        (Self::Latest, "latest"),
        (Self::Time, "time"),
        (Self::Lsn, "lsn"),
        (Self::Commit, "commit"),
        (Self::Before, "before"),
        (Self::AfterBackup, "after-backup"),
    ];
}

impl Keyword for Reader {
    const WORDS: &'static [(Self, &'static str)] = &[
        (Self::Restore, "restore"),
        (Self::Tables, "tables"),
        (Self::Copy, "copy"),
        (Self::Export, "export"),
        (Self::Plain, "plain"),
        (Self::Query, "query"),
        (Self::Grouped, "grouped"),
        (Self::Standby, "standby"),
        (Self::Promotion, "promotion"),
        (Self::Verify, "verify"),
        (Self::Changes, "changes"),
        (Self::Undo, "undo"),
    ];
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sql(statement) => match (statement.session, statement.fails) {
                (0, false) => write!(f, "{}", statement.sql),
                (session, false) => write!(f, "{session}: {}", statement.sql),
                (session, true) => write!(f, "{session}! {}", statement.sql),
            },
            Self::Run(job, None) => write!(f, "run {job}"),
            Self::Run(job, Some(mark)) => write!(f, "run {job} as {mark}"),
            Self::Start(job, None) => write!(f, "start {job}"),
            Self::Start(job, Some(mark)) => write!(f, "start {job} as {mark}"),
            Self::Event(event) => f.write_str(event.word()),
            Self::Mark(mark, address) => write!(f, "mark {address} as {mark}"),
            Self::Check(reader, mark) => write!(f, "check {reader} {mark}"),
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setup = &self.setup;
        let options = Some(setup.backup_options.join(" ")).filter(|options| !options.is_empty());
        let lines = [
            ("release", &setup.release),
            ("language", &setup.language),
            ("database", &setup.database_options),
            ("role", &setup.role),
            ("small", &setup.small_bytes),
            ("options", &options),
        ];
        for (name, value) in lines {
            if let Some(value) = value {
                writeln!(f, "{name} {value}")?;
            }
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut script = Self::default();
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        for (line, number) in lines.zip(1..) {
            if !line.is_empty() && !line.starts_with('#') {
                read_line(&mut script, line).map_err(|why| format!("line {number}: {why}"))?;
            }
        }
        Ok(script)
    }
}

fn read_line(script: &mut Script, line: &str) -> Result<(), String> {
    let setup = &mut script.setup;
    match line.split_once(' ') {
        Some(("release", value)) => setup.release = Some(value.to_owned()),
        Some(("language", value)) => setup.language = Some(value.to_owned()),
        Some(("database", value)) => setup.database_options = Some(value.to_owned()),
        Some(("role", value)) => setup.role = Some(value.to_owned()),
        Some(("small", value)) => setup.small_bytes = Some(value.to_owned()),
        Some(("options", value)) => {
            setup.backup_options = value.split_whitespace().map(str::to_owned).collect();
        }
        _ => {
            let step = read_step(line)?;
            check_marks(script, &step)?;
            script.steps.push(step);
        }
    }
    Ok(())
}

fn check_marks(script: &Script, step: &Step) -> Result<(), String> {
    let exists = |name| script.steps.iter().any(|step| step.mark() == Some(name));
    match (step, step.mark()) {
        (Step::Check(_, mark), _) if !exists(mark) => Err(format!("no earlier mark is {mark}")),
        (_, Some(mark)) if exists(mark) => Err(format!("an earlier mark is {mark} too")),
        _ => Ok(()),
    }
}

fn read_step(line: &str) -> Result<Step, String> {
    if !line.starts_with(char::is_lowercase) {
        return read_statement(line).map(Step::Sql);
    }
    let words: Vec<&str> = line.split_whitespace().collect();
    Ok(match words[..] {
        ["run", job] => Step::Run(Job::read(job)?, None),
        ["run", job, "as", mark] => Step::Run(Job::read(job)?, Some(mark.to_owned())),
        ["start", job] => Step::Start(Job::read(job)?, None),
        ["start", job, "as", mark] => Step::Start(Job::read(job)?, Some(mark.to_owned())),
        ["mark", address, "as", mark] => Step::Mark(mark.to_owned(), Address::read(address)?),
        ["check", reader, mark] => Step::Check(Reader::read(reader)?, mark.to_owned()),
        _ => Step::Event(Event::read(line).map_err(|why| {
            format!("{why}, run JOB, start JOB, mark ADDRESS as NAME, check READER NAME; SQL begins with a word in upper case")
        })?),
    })
}

fn read_statement(line: &str) -> Result<Statement, String> {
    let sql = line.trim_start_matches(|character: char| character.is_ascii_digit());
    let number = &line[..line.len() - sql.len()];
    let sql = sql.trim_end_matches(';');
    if number.is_empty() {
        return Ok(Statement::new(0, sql));
    }
    let session = number.parse().ok().filter(|session| *session < SESSIONS);
    let session = session.ok_or_else(|| format!("the sessions are 0 to {}", SESSIONS - 1))?;
    let text = sql.strip_prefix([':', '!']);
    let text = text.ok_or("a session's number is followed by `:` or `!`")?;
    Ok(Statement {
        session,
        sql: text.trim().to_owned(),
        fails: sql.starts_with('!'),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_written_as_it_was_read() {
        let text = "release 17.4\nrole reader\noptions --recovery-point 2s\nCREATE SCHEMA g1_a\n\
            1: BEGIN\n0! VACUUM nothing\nstart full as a\nawait jobs\nrun history\n\
            mark after-backup as b\ncheck restore a\n";
        let script: Script = text.parse().expect("a script");
        assert_eq!(script.to_string(), text);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let mistakes = [
            ("# why\nrun fulll", "line 2: `fulll` is none of: full, "),
            ("select 1", "SQL begins with a word in upper case"),
            ("9: BEGIN", "the sessions are 0 to 3"),
            ("check restore a", "no earlier mark is a"),
            ("run full as a\nmark time as a", "an earlier mark is a too"),
        ];
        for (text, expected) in mistakes {
            let error = text.parse::<Script>().expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }
}
