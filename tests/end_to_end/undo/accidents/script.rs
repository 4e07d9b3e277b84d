//! Reads accidents from the files `*_accidents.sql`.
//!
//! A line that begins with `--- ` starts a section:
//!
//! | section | meaning |
//! |---|---|
//! | `accident NAME` | starts an accident |
//! | `request` | a transaction of the writer; before the first accident, one for all of them |
//! | `deploy` | a transaction that the twin gets too |
//! | `mistake` | a transaction that the twin does not get |
//! | `batches COUNT` | that many mistakes, in which `:n` counts from 0 |
//! | `undo OPTIONS` | how the user selects the mistakes, if not by their numbers |
//! | `restore OPTIONS` | the restore that the manual advises instead of an undo |
//!
//! In a request, `:n` is the number of the writer's round, and `:now` is a time that follows from it.
//! Options can use `$SINCE` and `$UNTIL`, which enclose all steps, and the mistakes' numbers: as
//! `$TRANSACTIONS` with commas, or as `$PASTED` on lines of their own.

use holdfast_tests::workspace_path;

const DIRECTORY: &str = "tests/end_to_end/undo/accidents";

/// One transaction of an accident.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Deploy(String),
    Mistake(String),
}

#[derive(Debug, Clone)]
pub(super) struct Accident {
    /// Also the name of its database. It begins with the name of its schema.
    pub(super) name: String,
    /// The statements that create and fill the tables.
    pub(super) schema: String,
    pub(super) requests: Vec<String>,
    pub(super) steps: Vec<Step>,
    /// The shell line that repairs it. `$DATABASE` is its name, and `$OWNER` the address to write to.
    pub(super) repair: String,
}

/// Returns the accidents of all schemas.
pub(super) fn read_accidents() -> Vec<Accident> {
    let application = read_file("tests/support/application/src/schema.sql");
    let mut accidents = read_family("application", &application);
    accidents.extend(read_family("django", ""));
    accidents.extend(read_family("rails", ""));
    accidents
}

fn read_file(path: &str) -> String {
    std::fs::read_to_string(workspace_path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the accidents of one schema, whose own file continues `base_schema`.
fn read_family(family: &str, base_schema: &str) -> Vec<Accident> {
    let mut common = Accident {
        name: family.to_owned(),
        schema: base_schema.to_owned() + &read_file(&format!("{DIRECTORY}/{family}_schema.sql")),
        requests: Vec::new(),
        steps: Vec::new(),
        repair: format_undo("--transaction $TRANSACTIONS"),
    };
    let mut accidents = Vec::new();
    let text = read_file(&format!("{DIRECTORY}/{family}_accidents.sql"));
    for section in text.split("\n--- ").skip(1) {
        let (heading, sql) = section.split_once('\n').unwrap_or((section, ""));
        if let Some(name) = heading.strip_prefix("accident ") {
            accidents.push(Accident {
                name: format!("{family}_{name}"),
                ..common.clone()
            });
        } else {
            let accident = accidents.last_mut().unwrap_or(&mut common);
            accident.add_section(heading, sql.trim());
        }
    }
    accidents
}

fn format_undo(options: &str) -> String {
    format!("holdfast undo ./c --database $DATABASE --to $OWNER {options} --yes")
}

impl Accident {
    fn add_section(&mut self, heading: &str, sql: &str) {
        match heading.split_once(' ').unwrap_or((heading, "")) {
            ("request", "") => self.requests.push(sql.to_owned()),
            ("deploy", "") => self.steps.push(Step::Deploy(sql.to_owned())),
            ("mistake", "") => self.steps.push(Step::Mistake(sql.to_owned())),
            ("batches", count) => {
                for batch in 0..count.parse::<u32>().expect("a number of batches") {
                    let sql = sql.replace(":n", &batch.to_string());
                    self.steps.push(Step::Mistake(sql));
                }
            }
            ("undo", options) => self.repair = format_undo(options),
            ("restore", options) => {
                self.repair = format!("holdfast restore ./c --to $OWNER {options}")
            }
            _ => panic!("{} has an unknown section: {heading}", self.name),
        }
    }
}
