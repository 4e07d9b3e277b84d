//! Presents a restore plan's findings as a dry run's report, as one error, or as job notes.

use holdfast_source::{CheckFinding, CheckLevel, LayerReader, LoggedRestore, MemberCheck, Notes};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::condition::try_condition;
use super::definitions::read_definitions;
use super::speed::advise;
use super::{ObjectPlan, patterns, plan_restore};
use crate::finish::RelatedObjects;
use crate::resources::Resources;
use crate::select::TargetDatabase;
use crate::test_owners::fit_to_role;
use crate::{Finding, PlanLevel, TargetFacts};

/// The maximum number of unchanged objects that are listed per database. The rest are only counted.
const FINE_NAMED: usize = 1000;

/// The maximum number of objects that one error lists.
const BLOCKING_NAMED: usize = 100;

impl ObjectPlan<'_> {
    /// Fails with one error that lists everything that blocks the restore.
    ///
    /// # Errors
    /// `FailedPrecondition` if any finding blocks it.
    pub fn refuse(&self) -> Result<(), Fault> {
        let mut list = Vec::new();
        let mut hints = Vec::<&str>::new();
        let mut unnamed = 0;
        for (database, finding) in &self.findings {
            if finding.level != PlanLevel::Blocks {
                continue;
            }
            if list.len() == BLOCKING_NAMED {
                unnamed += 1;
                continue;
            }
            let object = placed(database.as_deref(), &finding.object);
            list.push(format!("{object}: {}", finding.what));
            if let Some(hint) = finding.help.as_deref()
                && !hints.contains(&hint)
            {
                hints.push(hint);
            }
        }
        if list.is_empty() {
            return Ok(());
        }
        if unnamed > 0 {
            list.push(format!("and {unnamed} more, which a dry run lists"));
        }
        let fault = Fault::precondition(format!(
            "the backup cannot be restored here: {}",
            list.join("; ")
        ));
        Err(if hints.is_empty() {
            fault
        } else {
            fault.hint(hints.join("; "))
        })
    }

    /// Records the findings that mean missing or wrong rows.
    fn record_shortfalls(&self, notes: &Notes) -> Result<(), Fault> {
        for (database, finding) in &self.findings {
            if finding.shortfall.is_some() {
                finding.record(&name_in_note(database.as_deref(), &finding.object), notes)?;
            }
        }
        Ok(())
    }

    /// Adds job notes for the objects that are restored with a difference or left out.
    ///
    /// # Errors
    /// The shortfalls that the user has not accepted. If the job is strict, the first object that is missing or
    /// that the server will reject.
    pub fn note(&self, restore: &LoggedRestore) -> Result<(), Fault> {
        let notes = &restore.notes;
        self.record_shortfalls(notes)?;
        notes.check_shortfalls()?;
        for (database, finding) in &self.findings {
            // The step that fails reports a rejection itself. A strict job fails before that.
            let comes_later = finding.level == PlanLevel::Refused && !notes.is_strict();
            if finding.shortfall.is_none() && !comes_later {
                finding.record(&name_in_note(database.as_deref(), &finding.object), notes)?;
            }
        }
        for database in &self.databases {
            let selected = database.selected;
            let definitions = &database.definitions;
            if let Some(note) = patterns::note(restore, selected, definitions)? {
                notes.add(format!("database {}: {note}", selected.name.escape_debug()));
            }
        }
        Ok(())
    }

    fn list_missing(&self) -> Vec<String> {
        let missing = self.findings.iter().filter(|(_, finding)| {
            matches!(finding.level, PlanLevel::Missing | PlanLevel::Refused)
        });
        let names = missing.map(|(database, finding)| placed(database.as_deref(), &finding.object));
        names.collect()
    }

    /// Converts the findings to a member's report, with the blocking ones first.
    fn report(self) -> Vec<CheckFinding> {
        let mut findings = Vec::new();
        let mut restored: BTreeMap<Option<String>, usize> = BTreeMap::new();
        for (database, finding) in self.findings {
            if finding.level == PlanLevel::Restored {
                let count = restored.entry(database.clone()).or_default();
                *count += 1;
                if *count > FINE_NAMED {
                    continue;
                }
            }
            findings.push(check_finding(database.as_deref(), finding));
        }
        for (database, count) in restored {
            if let Some(unnamed @ 1..) = count.checked_sub(FINE_NAMED) {
                let mut others = Finding::restored("others");
                others.what = format!("{unnamed} more objects are restored unchanged");
                findings.push(check_finding(database.as_deref(), others));
            }
        }
        findings.sort_by_key(|finding| finding.level != CheckLevel::Blocks);
        findings
    }

    /// Summarises the restore in one line.
    fn summary(&self, restore: &LoggedRestore) -> String {
        let rows = match (restore.options.schema_only, restore.options.verify_data) {
            (false, _) if !restore.options.customer.is_empty() => "with the rows of one customer",
            (false, _) => "with their rows",
            (true, false) => "without rows",
            (true, true) => "without rows, which are read and compared",
        };
        let databases = self.databases.iter();
        let tables = databases.map(|database| match &database.selected.into {
            TargetDatabase::New(_) => 0,
            TargetDatabase::Existing(tables) => tables.len(),
        });
        match (self.databases.len(), tables.sum::<usize>()) {
            (0, _) if !self.globals.statements.is_empty() => {
                "only roles, memberships and tablespaces would be created".to_owned()
            }
            (0, _) => "nothing would be restored".to_owned(),
            (1, 0) => format!("1 database would be created, {rows}"),
            (databases, 0) => format!("{databases} databases would be created, {rows}"),
            (_, 1) => format!("1 table would be restored into an existing database, {rows}"),
            (_, tables) => {
                format!("{tables} tables would be restored into existing databases, {rows}")
            }
        }
    }
}

/// Like [`placed`], for a job's note.
fn name_in_note(database: Option<&str>, object: &str) -> String {
    match database.map(|name| format!("database {}", name.escape_debug())) {
        Some(database) if database != object => format!("{database}: {object}"),
        _ => object.to_owned(),
    }
}

/// Prefixes an object with its database, unless the object is that database.
fn placed(database: Option<&str>, object: &str) -> String {
    match database {
        Some(name) if object != format!("database {}", name.escape_debug()) => {
            format!("{}: {object}", name.escape_debug())
        }
        _ => object.to_owned(),
    }
}

fn check_finding(database: Option<&str>, finding: Finding) -> CheckFinding {
    let (level, what) = match finding.level {
        PlanLevel::Restored => (CheckLevel::Fine, finding.what),
        PlanLevel::Remark | PlanLevel::Changed => (CheckLevel::Handled, finding.what),
        PlanLevel::Flawed => (CheckLevel::Handled, format!("problem: {}", finding.what)),
        PlanLevel::Missing | PlanLevel::Refused => {
            (CheckLevel::Handled, format!("missing: {}", finding.what))
        }
        PlanLevel::Blocks => (CheckLevel::Blocks, finding.what),
    };
    CheckFinding {
        object: placed(database, &finding.object),
        level,
        what,
        remedy: finding.help,
    }
}

/// Does the work of [`crate::Restorer::check`].
pub(crate) async fn check_restore(
    resources: &Resources,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<MemberCheck, Fault> {
    let maintenance = resources.server.maintenance().await?;
    let info = maintenance.info();
    let major = info.major();
    let minor = info.version % 10_000;
    let address = resources.server.dsn().address();
    let mut check = MemberCheck {
        server: format!(
            "PostgreSQL {major}.{minor} at {address}, role {}",
            info.user
        ),
        ..MemberCheck::default()
    };
    // A dry run has no job, so the selection is not cached.
    let selection = resources.selector.select(restore, None, layer_reader);
    let selection = match Box::pin(selection).await {
        Ok(selection) => selection,
        Err(fault) => {
            let finding = Finding::of_fault("the backup", fault)?;
            check.findings.push(check_finding(None, finding));
            return Ok(check);
        }
    };
    let fitted = fit_to_role(&resources.server, restore, &selection, layer_reader).await?;
    let restore = fitted.as_deref().unwrap_or(restore);
    let plan = Box::pin(plan_restore(
        resources,
        restore,
        &selection,
        &maintenance,
        layer_reader,
    ))
    .await?;
    check.mode = plan.summary(restore);
    if !restore.options.schema_only && !plan.databases.is_empty() {
        check.advice = Box::pin(advise(
            &resources.limits,
            &selection,
            &maintenance,
            layer_reader,
        ))
        .await?;
    }
    check
        .roles_without_password
        .clone_from(&plan.globals.roles_without_password);
    check.missing_objects = plan.list_missing();
    let notes = Notes::default().refusing(&restore.options.accept);
    plan.record_shortfalls(&notes)?;
    if let Err(fault) = notes.check_shortfalls() {
        let refusal = Finding::of_fault(CheckFinding::SHORTFALLS, fault)?;
        check.findings.push(check_finding(None, refusal));
    }
    let mut named = BTreeSet::new();
    check.shortfalls = notes.list_shortfalls();
    check
        .shortfalls
        .retain(|shortfall| named.insert(shortfall.names.clone()));
    if plan.refuse().is_ok() {
        let target = TargetFacts::read(&maintenance).await?;
        for database in &selection.databases {
            let TargetDatabase::Existing(tables) = &database.into else {
                continue;
            };
            let server = &resources.server;
            // The plan reports a missing database.
            let Ok(session) = server.local_session(&database.name).await else {
                continue;
            };
            let definitions = Box::pin(read_definitions(
                server,
                restore,
                database,
                &target,
                layer_reader,
            ))
            .await?;
            let related = RelatedObjects::of(restore, database, tables, &definitions, &target)?;
            let findings = Box::pin(related.foresee(&session)).await?.into_iter();
            check
                .findings
                .extend(findings.map(|finding| check_finding(Some(&database.name), finding)));
        }
    }
    check.findings.extend(plan.report());
    for database in selection
        .databases
        .iter()
        .filter(|database| database.condition.is_some())
    {
        // The plan has reported a missing database.
        let Ok(session) = resources.server.local_session(&database.name).await else {
            continue;
        };
        if let Err(fault) = try_condition(&session, database).await {
            check.findings.push(check_finding(
                None,
                Finding::of_fault("the condition", fault)?,
            ));
        }
    }
    Ok(check)
}
