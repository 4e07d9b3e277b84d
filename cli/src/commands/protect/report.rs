//! Shows a plan, or what the server lacks for it.

use holdfast_client::setup::{ExistingBackups, Review};
use holdfast_types::check::{Lack, Need};
use holdfast_types::{Fault, count_of};
use serde_json::{Map, json};

use super::limits::ServerLimits;
use super::plan::ProtectPlan;
use super::standby::PlannedStandby;
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::views::sheet;

/// The number of tables without a key that the plan names.
const WEAK_TABLES_SHOWN: usize = 5;

/// Prints the plan. With `--json`, it is the result of a dry run.
pub(super) fn report_plan(
    context: &Context,
    plan: &ProtectPlan<'_>,
    review: &Review,
    existing: &ExistingBackups,
    limits: ServerLimits,
    cluster: String,
) {
    let protection = &plan.protection;
    let what = protection
        .databases
        .first()
        .map_or("all databases".to_owned(), |name| {
            format!("database {name}")
        });
    let [backups, at_risk, retention, test] = protection.describe();
    let rows = [
        ("source", format!("{}: {what}", protection.source)),
        ("server", review.servers.join("; ")),
        ("collection", typed_collection(&plan.into)),
        backups,
        (
            "first full",
            protection.describe_full(review, limits.bytes_per_second.unwrap_or(0)),
        ),
        ("restore", review.describe_restore()),
        ("rate", limits.describe_rate()),
        ("WAL budget", limits.describe_wal_budget()),
        at_risk,
        retention,
        ("older backups", existing.describe(protection.takes_up)),
        test,
        (
            "standby",
            plan.standby
                .as_ref()
                .map(PlannedStandby::describe)
                .unwrap_or_default(),
        ),
        ("rights", review.describe_rights().to_owned()),
        ("encryption", plan.key.describe()),
        ("alarms", plan.alarms.describe().to_owned()),
        ("cluster", cluster),
    ];
    if !context.output.is_json() {
        context.output.note(sheet(rows) + &describe_review(review));
    } else if plan.arguments.dry_run {
        let rows = rows
            .into_iter()
            .map(|(name, text)| (name.to_lowercase().replace(' ', "_"), json!(text)));
        let document = json!({
            "source": protection.source,
            "databases": protection.databases,
            "takes_up": protection.takes_up,
            "plan": rows.collect::<Map<_, _>>(),
            "costs": review.costs,
            "advice": review.advice,
            "scanned_tables": review.weak_tables,
            "missing": review.missing,
        });
        context.output.result(&document, String::new);
    } else if *existing != ExistingBackups::None {
        context
            .output
            .warning(&existing.describe(protection.takes_up));
    }
}

fn describe_review(review: &Review) -> String {
    let mut text = "\nWhat it costs the server and the store:\n".to_owned();
    text.extend(review.costs.iter().map(|cost| format!("  {cost}\n")));
    if !review.advice.is_empty() {
        text += "\nAdvice for an administrator of the server:\n";
        let advice: String = review.advice.iter().map(write_remedy).collect();
        text.extend(advice.lines().map(|line| format!("  {line}\n")));
    }
    if !review.weak_tables.is_empty() {
        text += &format!(
            "\nHoldfast scans {} that the log cannot follow, so an undo there is less exact. The largest:\n",
            count_of(review.weak_tables.len(), "table")
        );
        for table in review.weak_tables.iter().take(WEAK_TABLES_SHOWN) {
            text.extend(
                write_remedy(table)
                    .trim_end()
                    .lines()
                    .map(|line| format!("  {line}\n")),
            );
        }
        if review.weak_tables.len() > WEAK_TABLES_SHOWN {
            text += "  `holdfast source check` has the statements for all.\n";
        }
    }
    text
}

/// Writes what is lacking as a comment, and then its remedy. A remedy that is no SQL is a comment too,
/// so that `psql` can run the whole text.
fn write_remedy(lack: &Lack) -> String {
    let place = lack
        .database
        .as_ref()
        .map_or(String::new(), |name| format!("in database {name}, "));
    // A line break in a name would end the SQL comment, so control characters are escaped.
    let what = holdfast_types::printable(&format!("{place}{}", lack.what));
    let remedy = lack.remedy.as_deref().unwrap_or_default();
    if remedy.starts_with(|letter: char| letter.is_ascii_lowercase()) {
        return format!("-- {what}\n--   {}\n", holdfast_types::printable(remedy));
    }
    format!("-- {what}\n{remedy}\n")
}

/// Prints the missing statements and settings, and returns the error.
pub(super) fn report_missing(context: &Context, missing: &[Lack]) -> Fault {
    let document = json!({ "missing": missing });
    context
        .output
        .result(&document, || missing.iter().map(write_remedy).collect());
    let mut hint =
        "make the changes above as an administrator of the server, and run this command again"
            .to_owned();
    for (need, option) in [
        (
            Need::Log,
            "--recovery-point none takes only daily full backups",
        ),
        (
            Need::SlotLimit,
            "--accept unlimited-wal goes on without a limit",
        ),
        (
            Need::CronJobs,
            "--accept cron-jobs leaves the jobs of pg_cron out of the backups",
        ),
        (
            Need::RestoreTest,
            "without --prove-into, tests use a private server",
        ),
    ] {
        if missing.iter().any(|lack| lack.need == need) {
            hint += &format!("; or {option}");
        }
    }
    Fault::precondition(format!(
        "the server does not meet {}; nothing was changed",
        count_of(missing.len(), "requirement")
    ))
    .hint(hint)
}
