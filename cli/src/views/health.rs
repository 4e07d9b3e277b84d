//! The protection of sources, and the problems that need attention.

use holdfast_client::{Level, Problem, TableAdvice, part_protected_until, v1};
use holdfast_types::{Fault, Timestamp, printable};
use serde::Serialize;

use super::values::{seconds, some};
use crate::output::Table;

/// The number of statements that the text advises.
const ADVICE_SHOWN: usize = 3;

/// A longer list is cut to its first [`SHORT_LIST`] items, so that a large fleet fits on one screen.
const MAX_WHOLE_LIST: usize = 10;
const SHORT_LIST: usize = 6;

/// Returns the items to show, and the line that counts the others.
fn shorten<'a, T>(items: &'a [T], lists_all: bool, noun: &str) -> (&'a [T], String) {
    if lists_all || items.len() <= MAX_WHOLE_LIST {
        return (items, String::new());
    }
    let (shown, others) = items.split_at(SHORT_LIST);
    (
        shown,
        format!(
            "and {} more {noun}s: name a source, or add --all\n",
            others.len()
        ),
    )
}

/// The latest time to which a source, or a part of it, can be restored.
#[derive(Debug, Clone, Serialize)]
pub(super) struct ProtectionView {
    source: String,
    /// If this and `tables` are both empty, the entry covers the whole source.
    databases: Vec<String>,
    tables: Vec<String>,
    /// `null` if there is no backup.
    protected_until: Option<String>,
    age_seconds: Option<f64>,
    collection: Option<String>,
}

impl ProtectionView {
    /// Builds the views for all sources, including those without a backup.
    pub(super) fn of(sources: &[v1::Source], now: Timestamp) -> Vec<Self> {
        let of_source = |source: &v1::Source| -> Vec<Self> {
            if source.protection.is_empty() {
                return vec![Self::new(&source.name, v1::Protection::default(), now)];
            }
            let parts = source.protection.iter().cloned();
            parts
                .map(|part| Self::new(&source.name, part, now))
                .collect()
        };
        sources.iter().flat_map(of_source).collect()
    }

    fn new(source: &str, protection: v1::Protection, now: Timestamp) -> Self {
        let until = part_protected_until(&protection);
        let is_of_log = until > protection.until.parse().ok();
        let log = if is_of_log { protection.log } else { None };
        let target = protection.target.unwrap_or_default();
        Self {
            source: source.to_owned(),
            databases: target.databases,
            tables: target.tables,
            protected_until: until.map(|until| until.to_string()),
            age_seconds: until.map(|until| now.since(until).0 as f64 / 1000.0),
            collection: some(log.map_or(protection.collection, |log| log.collection)),
        }
    }

    pub(super) fn table(all: &[Self]) -> Table {
        let mut table = Table::new(&["source", "scope", "protected until", "age", "collection"]);
        for one in all {
            let parts = [one.databases.as_slice(), &one.tables].concat();
            table.row([
                one.source.clone(),
                match parts.as_slice() {
                    [] => "all".to_owned(),
                    [one] => one.clone(),
                    [first, others @ ..] => format!("{first} and {} more", others.len()),
                },
                match &one.protected_until {
                    Some(until) => until.clone(),
                    None => "no backup".to_owned(),
                },
                one.age_seconds.map(seconds).unwrap_or_default(),
                one.collection.clone().unwrap_or_default(),
            ]);
        }
        table
    }
}

/// When a database's backups were last found equal to its server.
#[derive(Debug, Serialize)]
struct ComparisonView {
    source: String,
    member: String,
    database: String,
    /// `null` until all its tables were compared.
    equal_at: Option<String>,
    differed_at: Option<String>,
}

impl ComparisonView {
    fn of(sources: &[v1::Source]) -> Vec<Self> {
        let mut all = Vec::new();
        for source in sources {
            let comparisons = source.protection.iter().flat_map(|part| &part.comparisons);
            all.extend(comparisons.cloned().map(|compared| Self {
                source: source.name.clone(),
                member: compared.member,
                database: compared.database,
                equal_at: some(compared.equal_at),
                differed_at: some(compared.differed_at),
            }));
        }
        all
    }

    fn table(all: &[Self]) -> Table {
        let mut table = Table::new(&["source", "server", "database", "found equal to the server"]);
        for one in all {
            table.row([
                one.source.clone(),
                one.member.clone(),
                one.database.clone(),
                one.equal_at.clone().unwrap_or_else(|| "not yet".to_owned()),
            ]);
        }
        table
    }
}

/// A problem that needs attention.
#[derive(Debug, Serialize)]
pub(super) struct ProblemView {
    id: String,
    level: String,
    what: String,
    since: Option<String>,
    remedy: String,
}

impl From<Problem> for ProblemView {
    fn from(problem: Problem) -> Self {
        Self {
            id: problem.id(),
            level: problem.level.to_string(),
            what: problem.what,
            since: problem.since.map(|since| since.to_string()),
            remedy: problem.remedy,
        }
    }
}

impl ProblemView {
    fn since(&self) -> String {
        match &self.since {
            None => String::new(),
            // After SQL, the time is a comment, so that the rest of the line can be pasted into psql.
            Some(since) if self.what.ends_with(';') => format!(" -- since {since}"),
            Some(since) => format!(", since {since}"),
        }
    }

    /// Lists the problems, each with its remedy.
    pub(super) fn list(all: &[Self]) -> String {
        let one = |problem: &Self| {
            format!(
                "{}: {}{}\n  {}\n",
                problem.level,
                problem.what,
                problem.since(),
                problem.remedy
            )
        };
        all.iter().map(one).collect()
    }
}

/// The output of `holdfast health`.
#[derive(Debug, Serialize)]
pub(crate) struct HealthView {
    healthy: bool,
    sources: Vec<ProtectionView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    databases: Vec<DatabaseView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    comparisons: Vec<ComparisonView>,
    problems: Vec<ProblemView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acknowledged: Vec<AcknowledgedView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice: Vec<AdviceView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_tested: Vec<String>,
}

/// Whether one database is protected.
#[derive(Debug, Serialize)]
struct DatabaseView {
    source: String,
    #[serde(flatten)]
    protection: v1::DatabaseProtection,
}

impl DatabaseView {
    fn of(sources: &[v1::Source]) -> Vec<Self> {
        let mut all = Vec::new();
        for source in sources {
            all.extend(source.databases.iter().map(|protection| Self {
                source: source.name.clone(),
                protection: protection.clone(),
            }));
        }
        all
    }
}

#[derive(Debug, Serialize)]
struct AcknowledgedView {
    #[serde(flatten)]
    problem: ProblemView,
    until: String,
}

/// A statement after which the log has every change of a table.
#[derive(Debug, Serialize)]
struct AdviceView {
    source: String,
    member: String,
    database: String,
    statement: String,
}

impl HealthView {
    pub(crate) fn new(sources: &[v1::Source], problems: Vec<Problem>, now: Timestamp) -> Self {
        Self {
            healthy: problems.is_empty(),
            databases: DatabaseView::of(sources),
            comparisons: ComparisonView::of(sources),
            sources: ProtectionView::of(sources, now),
            problems: problems.into_iter().map(ProblemView::from).collect(),
            acknowledged: Vec::new(),
            advice: Vec::new(),
            not_tested: Vec::new(),
        }
    }

    pub(crate) fn add_acknowledged(&mut self, all: Vec<(Problem, Timestamp)>) {
        let view = |(problem, until): (Problem, Timestamp)| AcknowledgedView {
            problem: problem.into(),
            until: until.to_string(),
        };
        self.acknowledged.extend(all.into_iter().map(view));
    }

    pub(crate) fn add_untested(&mut self, all: Vec<String>) {
        self.not_tested.extend(all);
    }

    pub(crate) fn add_advice(&mut self, all: Vec<TableAdvice>) {
        self.advice.extend(all.into_iter().map(|advice| AdviceView {
            source: advice.source,
            member: advice.member,
            database: advice.database,
            statement: advice.statement,
        }));
    }

    /// Builds the view for a cluster that does not respond.
    pub(crate) fn unreachable(fault: &Fault) -> Self {
        let problem = Problem {
            level: Level::Critical,
            what: fault.message.clone(),
            since: None,
            remedy: fault.hint.clone().unwrap_or_default(),
        };
        Self::new(&[], vec![problem], Timestamp::default())
    }

    pub(crate) fn text(&self, has_ids: bool, lists_all: bool) -> String {
        let acknowledged = self.acknowledged.iter().map(|entry| {
            (
                &entry.problem,
                format!("acknowledged until {}", entry.until),
            )
        });
        if has_ids {
            let mut table = Table::new(&["id", "level", "problem"]);
            for (problem, level) in self
                .problems
                .iter()
                .map(|problem| (problem, problem.level.clone()))
                .chain(acknowledged)
            {
                table.row([problem.id.clone(), level, problem.what.clone()]);
            }
            return table.to_string();
        }
        if self.healthy && self.sources.is_empty() {
            return "no source is registered, and nothing needs attention".to_owned();
        }
        let mut text = String::new();
        if !self.healthy {
            let (shown, more) = shorten(&self.problems, lists_all, "problem");
            text += &format!("{}{more}\n", ProblemView::list(shown));
        }
        if !self.sources.is_empty() {
            let mut sources = self.sources.clone();
            if sources.len() > MAX_WHOLE_LIST {
                // A source without a backup is among the problems, or needs no backup.
                sources.sort_by_key(|source| {
                    (
                        source.protected_until.is_none(),
                        source.protected_until.clone(),
                    )
                });
            }
            let (shown, more) = shorten(&sources, lists_all, "source");
            text += &format!("{}\n{more}\n", ProtectionView::table(shown));
        }
        if !self.comparisons.is_empty() && (lists_all || self.comparisons.len() <= SHORT_LIST) {
            text += &format!("{}\n\n", ComparisonView::table(&self.comparisons));
        }
        let (shown, more) = shorten(&self.not_tested, lists_all, "restore test");
        text.extend(
            shown
                .iter()
                .map(|what| format!("not tested: {}\n", printable(what))),
        );
        text += &more;
        text += &self.describe_advice();
        text.extend(acknowledged.map(|(problem, level)| format!("{level}: {}\n", problem.what)));
        if self.healthy {
            text += "all is well";
        }
        text.trim_end().to_owned()
    }

    fn describe_advice(&self) -> String {
        if self.advice.is_empty() {
            return String::new();
        }
        let mut text = "advice: with these statements, the log has every change of tables without a primary key:\n".to_owned();
        for advice in self.advice.iter().take(ADVICE_SHOWN) {
            let line = format!(
                "{} -- source {}, database {}",
                advice.statement, advice.source, advice.database
            );
            text += &format!("  {}\n", printable(&line));
        }
        if self.advice.len() > ADVICE_SHOWN {
            text += "  and more: `holdfast source check` lists all\n";
        }
        text + "\n"
    }

    /// Formats the result as one line, for monitoring programs.
    pub(crate) fn line(&self) -> String {
        let Some(worst) = self.problems.first() else {
            return "HOLDFAST OK - all is well".to_owned();
        };
        let others = self
            .problems
            .iter()
            .map(|problem| format!("{}{}", problem.what, problem.since()));
        let others: Vec<String> = others.collect();
        let line = format!(
            "HOLDFAST {} - {}",
            worst.level.to_uppercase(),
            others.join("; ")
        );
        // Monitoring programs treat text after a bar as performance data, and a second line as
        // details.
        line.replace('|', "/").replace('\n', " ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Timestamp {
        "2026-12-23T12:00:00Z".parse().expect("a time")
    }

    #[test]
    fn health_tells_until_when_sources_are_protected_and_what_helps() {
        let source = |name: &str, protection| v1::Source {
            name: name.to_owned(),
            protection,
            ..v1::Source::default()
        };
        let sources = [
            source(
                "bank",
                vec![v1::Protection {
                    until: "2026-12-23T11:00:00Z".to_owned(),
                    collection: "file:///b".to_owned(),
                    ..v1::Protection::default()
                }],
            ),
            source("shop", Vec::new()),
        ];
        let problem = Problem {
            level: Level::Warning,
            what: "worker w | 1 is missing".to_owned(),
            since: "2026-12-23T11:30:00Z".parse().ok(),
            remedy: "holdfast worker remove w".to_owned(),
        };
        let ill = HealthView::new(&sources, vec![problem], now());
        assert_eq!(
            ill.text(false, false),
            "\
warning: worker w | 1 is missing, since 2026-12-23T11:30:00Z
  holdfast worker remove w

SOURCE  SCOPE  PROTECTED UNTIL       AGE     COLLECTION
bank    all    2026-12-23T11:00:00Z  60 min  file:///b
shop    all    no backup             -       -"
        );
        assert_eq!(
            ill.line(),
            "HOLDFAST WARNING - worker w / 1 is missing, since 2026-12-23T11:30:00Z"
        );
        let well = HealthView::new(&sources, Vec::new(), now());
        assert!(
            well.text(false, false).ends_with("\n\nall is well"),
            "{}",
            well.text(false, false)
        );
        assert_eq!(well.line(), "HOLDFAST OK - all is well");
        let empty = HealthView::new(&[], Vec::new(), now()).text(false, false);
        assert!(empty.starts_with("no source is registered"), "{empty}");
    }

    #[test]
    fn a_hundred_sources_fit_on_one_screen_with_the_oldest_first() {
        let sources: Vec<_> = (0..100)
            .map(|number| v1::Source {
                name: format!("db{number}"),
                protection: vec![v1::Protection {
                    until: format!("2026-12-{}T11:00:00Z", if number == 77 { 20 } else { 23 }),
                    ..v1::Protection::default()
                }],
                ..v1::Source::default()
            })
            .collect();
        let view = HealthView::new(&sources, Vec::new(), now());
        let text = view.text(false, false);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.len() < 24 && lines[1].starts_with("db77 "), "{text}");
        assert!(text.contains("and 94 more sources"), "{text}");
        assert!(view.text(false, true).lines().count() > 100);
    }
}
