//! Repairs an accident as a user does: on the command line, while the application writes.

use holdfast_postgres_testing::run_psql;
use holdfast_tests::{Output, ShopServer, eventually, type_line};
use std::sync::atomic::{AtomicU32, Ordering};

use super::application::{Application, Incident};
use super::database::OWNER;
use crate::undo::read_acceptances;

/// What the user saw.
#[derive(Debug, Default)]
pub(super) struct Repair {
    /// The exit code of the last command.
    pub(super) code: i32,
    pub(super) has_accepted: bool,
    pub(super) transcript: String,
}

/// Finds the accident, and runs its repair. If that advises statements, it runs them and repeats the repair.
/// It accepts the shortfalls that are left.
pub(super) async fn repair_accident(
    shop: &ShopServer,
    application: &mut Application<'_>,
    incident: &Incident,
) -> Repair {
    let accident = application.accident;
    let name = &accident.name;
    let owner = shop.server.dsn_as(OWNER, name);
    let variables = format!(
        "DATABASE={name} OWNER={owner} SINCE={} UNTIL={} TRANSACTIONS={} PASTED='{},\n'",
        incident.since,
        incident.until,
        incident.transactions.join(","),
        incident.transactions.join(",\n "),
    );
    let mut repair = Repair::default();
    let mut search = format!("holdfast changes ./c --database {name}");
    // The catalogs do not say which transaction has dropped a table.
    if !accident.repair.contains("holdfast restore") {
        search += &format!(" --transaction {}", incident.transactions[0]);
    }
    repair.record_command(&search, &shop.types(&search));
    if repair.code != 0 {
        return repair;
    }

    let line = format!("{variables}\n{}", accident.repair);
    let mut output = type_beside_writer(shop, application, &line).await;
    repair.record_command(&accident.repair, &output);
    let advice = find_advice(&output).join(";\n");
    if !advice.is_empty() {
        let mut followed = run_psql(&owner, &advice);
        // A statement may need a column that only the undo adds.
        if followed.is_err() {
            let accepting = format!("{line} {}", read_acceptances(&output));
            output = type_beside_writer(shop, application, &accepting).await;
            repair.record_command(&accepting, &output);
            followed = run_psql(&owner, &find_advice(&output).join(";\n"));
        }
        if let Err(error) = followed {
            repair.transcript += &format!("the advice fails: {error}");
            return repair;
        }
        add_point(shop).await;
        output = type_beside_writer(shop, application, &line).await;
        repair.record_command(&accident.repair, &output);
    }
    // The writer may cause a conflict in another table meanwhile.
    let mut accepted = String::new();
    while !read_acceptances(&output).is_empty() {
        accepted += &format!(" {}", read_acceptances(&output));
        repair.has_accepted = true;
        output = type_beside_writer(shop, application, &format!("{line}{accepted}")).await;
        repair.record_command(&format!("{}{accepted}", accident.repair), &output);
    }
    repair
}

/// Returns when the collection has a complete point of the present.
pub(super) async fn add_point(shop: &ShopServer) {
    static POINTS: AtomicU32 = AtomicU32::new(0);
    eventually("a point is made", || async {
        let number = POINTS.fetch_add(1, Ordering::Relaxed);
        let output = shop.types(&format!("holdfast point add point{number} ./c"));
        (output.code == 0).then_some(())
    })
    .await;
}

async fn type_beside_writer(
    shop: &ShopServer,
    application: &mut Application<'_>,
    line: &str,
) -> Output {
    let (directory, line) = (shop.directory.root().to_owned(), line.to_owned());
    let command = tokio::task::spawn_blocking(move || type_line(&directory, &line));
    application.write_until(|| command.is_finished()).await;
    command.await.expect("the command ends")
}

/// Returns the statements that the user is told to run. The plan and the job may both print them.
fn find_advice(output: &Output) -> Vec<&str> {
    let mut advice = Vec::new();
    for printed in [&output.stdout, &output.stderr] {
        for (end, _) in printed.match_indices("`, and undo again") {
            if let Some((_, statements)) = printed[..end].rsplit_once("run `")
                && !advice.contains(&statements)
            {
                advice.push(statements);
            }
        }
    }
    advice
}

impl Repair {
    fn record_command(&mut self, line: &str, output: &Output) {
        self.code = output.code;
        self.transcript += &format!("$ {line}\n{}{}", output.stdout, output.stderr);
    }
}
