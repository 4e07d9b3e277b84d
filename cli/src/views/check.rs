//! The findings of a source's members for a backup, or for a restore to them.

use holdfast_client::v1;
use holdfast_proto::wire_to_fault;
use holdfast_source::{CheckFinding, CheckLevel, MemberCheck};
use holdfast_types::{ByteCount, Fault, name_server, reword_member};
use serde::Serialize;

use super::values::some;
use crate::output::Table;

/// The result of checking a source.
#[derive(Debug, Serialize)]
pub(crate) struct CheckView {
    source: String,
    members: Vec<CheckedMemberView>,
}

/// The result of a restore's dry run.
#[derive(Debug, Serialize)]
pub(crate) struct DryRunView {
    /// A description of the restore.
    restore: String,
    members: Vec<CheckedMemberView>,
}

/// An object that a restore would change, leave out, or refuse.
#[derive(Debug)]
pub(crate) struct PlannedDifference {
    pub(crate) line: String,
    pub(crate) is_missing: bool,
}

/// The labels of the levels of findings.
struct LevelLabels {
    fine: &'static str,
    handled: &'static str,
    blocks: &'static str,
}

const BACKUP: LevelLabels = LevelLabels {
    fine: "fine",
    handled: "handled",
    blocks: "BLOCKS",
};

const RESTORE: LevelLabels = LevelLabels {
    fine: "restored",
    handled: "differs",
    blocks: "REFUSED",
};

#[derive(Debug, Serialize)]
struct CheckedMemberView {
    name: String,
    locality: Option<String>,
    worker: Option<String>,
    /// The reason why the member could not be checked.
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<MemberCheck>,
}

impl CheckView {
    /// Builds the view. Also returns the error of the first member that could not be checked.
    pub(crate) fn new(source: String, answer: v1::CheckSourceResponse) -> (Self, Option<Fault>) {
        let (members, fault) = read(answer.members);
        (Self { source, members }, fault)
    }

    /// Returns the number of findings that block a backup.
    pub(crate) fn blocking(&self) -> usize {
        blocking(&self.members)
    }

    pub(crate) fn text(&self) -> String {
        let members = self.members.iter().map(|member| member.text(&BACKUP));
        members.collect::<Vec<_>>().join("\n\n")
    }
}

impl DryRunView {
    /// Builds the view. Also returns the error of the first member that could not be checked.
    pub(crate) fn new(answer: v1::CheckRestoreResponse) -> (Self, Option<Fault>) {
        let (members, fault) = read(answer.members);
        let restore = answer.description;
        (Self { restore, members }, fault)
    }

    /// Describes the objects that would differ or be refused.
    pub(crate) fn list_differences(&self) -> Vec<PlannedDifference> {
        let mut differences = Vec::new();
        for check in self.members.iter().flat_map(|member| &member.check) {
            for finding in &check.findings {
                if finding.level == CheckLevel::Fine
                    || finding.is_of_restore_point()
                    || finding.object == CheckFinding::SHORTFALLS
                {
                    continue;
                }
                differences.push(PlannedDifference {
                    line: match &finding.remedy {
                        Some(remedy) => format!("{}: {} ({remedy})", finding.object, finding.what),
                        None => format!("{}: {}", finding.object, finding.what),
                    },
                    is_missing: check.missing_objects.contains(&finding.object),
                });
            }
        }
        differences
    }

    /// Returns the escaped names of the roles that would be created without a password.
    pub(crate) fn list_roles_without_password(&self) -> impl Iterator<Item = String> {
        let checks = self.members.iter().flat_map(|member| &member.check);
        let roles = checks.flat_map(|check| &check.roles_without_password);
        roles.map(|role| role.escape_debug().to_string())
    }

    /// Returns the number of findings that block the restore, whatever the user accepts.
    pub(crate) fn refused(&self) -> usize {
        let checks = self.members.iter().flat_map(|member| &member.check);
        let findings = checks.flat_map(MemberCheck::blocking);
        findings
            .filter(|finding| finding.object != CheckFinding::SHORTFALLS)
            .count()
    }

    /// Returns the first finding that blocks the restore, as an error.
    pub(crate) fn find_refusal(&self) -> Option<Fault> {
        let checks = self.members.iter().flat_map(|member| &member.check);
        let first = checks.flat_map(MemberCheck::blocking).next()?;
        let fault = Fault::precondition(format!("{}: {}", first.object, first.what));
        Some(Fault {
            hint: first.remedy.clone(),
            ..fault
        })
    }

    /// Returns whether the restore would be refused as it was requested.
    pub(crate) fn is_refused(&self) -> bool {
        blocking(&self.members) > 0
    }

    pub(crate) fn text(&self) -> String {
        let mut parts = vec![self.restore.clone()];
        parts.extend(self.members.iter().map(|member| member.text(&RESTORE)));
        parts.push(match blocking(&self.members) {
            0 => "no blockers found; nothing was changed".to_owned(),
            1 => "1 blocker found; nothing was changed".to_owned(),
            things => format!("{things} blockers found; nothing was changed"),
        });
        parts.join("\n\n")
    }
}

fn read(members: Vec<v1::CheckedMember>) -> (Vec<CheckedMemberView>, Option<Fault>) {
    let mut first = None;
    let members = members.into_iter().map(|member| {
        let mut fault = member.fault.map(wire_to_fault);
        if let Some(fault) = &mut fault {
            fault.message = reword_member(&fault.message, &member.name);
        }
        let error = fault.as_ref().map(ToString::to_string);
        if let Some(fault) = fault {
            first.get_or_insert(fault.context(name_server(&member.name)));
        }
        CheckedMemberView {
            name: member.name,
            locality: some(member.locality),
            worker: some(member.worker),
            error,
            check: serde_json::from_str(&member.report).ok(),
        }
    });
    let members = members.collect();
    (members, first)
}

fn blocking(members: &[CheckedMemberView]) -> usize {
    let checks = members.iter().filter_map(|member| member.check.as_ref());
    checks.map(|check| check.blocking().count()).sum()
}

impl CheckedMemberView {
    fn text(&self, words: &LevelLabels) -> String {
        let mut lines = vec![match &self.locality {
            Some(locality) => format!("check of {} ({locality})", name_server(&self.name)),
            None => format!("check of {}", name_server(&self.name)),
        }];
        if let Some(error) = &self.error {
            lines.push(format!("could not be checked: {error}"));
        }
        let Some(check) = &self.check else {
            return lines.join("\n");
        };
        lines.push(check.server.clone());
        if !check.mode.is_empty() {
            lines.push(check.mode.clone());
        }
        let mut table = Table::new(&["object", "", "what", "remedy"]);
        let (refusals, findings): (Vec<_>, Vec<_>) = check
            .findings
            .iter()
            .partition(|finding| finding.object == CheckFinding::SHORTFALLS);
        for finding in findings {
            let level = match finding.level {
                CheckLevel::Fine => words.fine,
                CheckLevel::Handled => words.handled,
                CheckLevel::Blocks => words.blocks,
            };
            table.row([
                finding.object.clone(),
                level.to_owned(),
                finding.what.clone(),
                finding.remedy.clone().unwrap_or_default(),
            ]);
        }
        lines.push(table.to_string());
        for refusal in refusals {
            lines.push(format!("{}: {}", words.blocks, refusal.what));
            lines.extend(
                refusal
                    .remedy
                    .iter()
                    .map(|remedy| format!("hint: {remedy}")),
            );
        }
        lines.extend(check.advice.iter().cloned());
        if !check.holds.is_empty() {
            let mut table =
                Table::new(&["slot", "database", "wal kept", "limit", "state", "xmin age"]);
            for hold in &check.holds {
                table.row([
                    hold.name.clone(),
                    hold.database.clone(),
                    ByteCount(hold.wal_retained_bytes).to_string(),
                    ByteCount(hold.wal_budget_bytes).to_string(),
                    hold.wal_status.clone(),
                    hold.xmin_age.to_string(),
                ]);
            }
            lines.push(table.to_string());
        }
        lines.join("\n")
    }
}
