//! The workload of a model server: transfers that leave large values unchanged, key changes,
//! inserts, deletes, truncations and rewrites.

use holdfast_postgres::server::layout::Oid;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::time::Duration;

use super::log::Write;
use super::rows::{ModelRow, ModelRows, NOTES};
use super::server::ModelServer;
use crate::config::Config;
use crate::stage::{RunProgress, Stage};

/// The accounts table. Its total balance never changes.
pub(crate) const ACCOUNTS: Oid = Oid(16_401);
/// A table with inserts, deletes and occasional truncations.
pub(crate) const JOURNAL: Oid = Oid(16_402);
/// A table that is rarely written and whose definition changes.
const RATES: Oid = Oid(16_404);
/// The tables and their names. The last two are optional.
static TABLES: [(Oid, &str); 4] = [
    (ACCOUNTS, "accounts"),
    (JOURNAL, "journal"),
    (NOTES, "notes"),
    (RATES, "rates"),
];
/// The number of tables that every run has.
const BASE_TABLE_COUNT: usize = 2;
/// The number of distinct keys in the optional tables.
const KEYS: u64 = 40;

/// Returns a run's tables and their names.
pub(crate) fn tables(config: &Config) -> &'static [(Oid, &'static str)] {
    if config.more_tables {
        &TABLES
    } else {
        &TABLES[..BASE_TABLE_COUNT]
    }
}

/// The fraction of transactions that alter a table. It yields a few per run.
const SCHEMA_CHANGES: f64 = 0.001;
/// The initial balance of every account.
const OPENING_BALANCE: u64 = 1_000;

/// The application of one server.
#[derive(Debug)]
pub(crate) struct ServerWorkload {
    server: ModelServer,
    config: Config,
    rng: StdRng,
    /// A separate generator for the optional tables, so that they do not affect the rows of the
    /// others.
    more: StdRng,
    next: u64,
}

impl ServerWorkload {
    /// Opens the accounts.
    pub(crate) fn open(server: ModelServer, config: Config, seed: u64) -> Self {
        let mut workload = Self {
            server,
            next: config.accounts,
            config,
            rng: StdRng::seed_from_u64(seed),
            more: StdRng::seed_from_u64(seed ^ 0x0007_ab1e),
        };
        let writes = (0..workload.config.accounts)
            .map(|number| workload.put(ACCOUNTS, number, None, OPENING_BALANCE, true))
            .collect();
        workload.server.commit(writes);
        workload
    }

    /// Returns the expected total balance.
    pub(crate) fn total(config: &Config) -> u64 {
        config.accounts * OPENING_BALANCE
    }

    /// Returns the total balance of the accounts in `rows`.
    pub(crate) fn total_of(rows: &ModelRows) -> u64 {
        let accounts = rows.get(&ACCOUNTS).into_iter().flat_map(BTreeMap::values);
        accounts.map(|row| row.balance).sum()
    }

    /// Runs until the audit begins.
    pub(crate) async fn work(mut self, progress: RunProgress) {
        while progress.stage() < Stage::Audit {
            if progress.stage() >= Stage::Chaos {
                let writes = self.transaction();
                if !writes.is_empty() {
                    progress.mark("logged transactions");
                    let changes = |write: &Write| {
                        matches!(write, Write::AddColumn { .. } | Write::DropColumn { .. })
                    };
                    if writes.iter().any(changes) {
                        progress.mark("schema changes");
                    }
                    self.server.commit(writes);
                }
                if self.config.more_tables {
                    let write = self.further();
                    self.server.commit(vec![write]);
                }
            }
            let most = self.config.commit_interval.as_micros() as u64;
            let pause = self.rng.random_range(1..=most.max(2));
            tokio::time::sleep(Duration::from_micros(pause)).await;
        }
    }

    fn put(
        &mut self,
        table: Oid,
        key: u64,
        old_key: Option<u64>,
        balance: u64,
        big: bool,
    ) -> Write {
        let length = self.config.ballast.max(8);
        let ballast = big.then(|| (0..length).map(|_| self.rng.random()).collect());
        Write::Put {
            table,
            key,
            old_key,
            balance,
            ballast,
            extra: Vec::new(),
        }
    }

    /// Draws a write to one of the optional tables.
    fn further(&mut self) -> Write {
        let rng = &mut self.more;
        let key = rng.random_range(0..KEYS);
        let balance = rng.random_range(0..1_000u64);
        let put = |table| Write::Put {
            table,
            key,
            old_key: None,
            balance,
            ballast: Some(balance.to_be_bytes().to_vec()),
            extra: Vec::new(),
        };
        match rng.random_range(0..1_000) {
            0..300 => put(NOTES),
            300..395 => Write::Delete { table: NOTES, key },
            395..400 => Write::Truncate { table: NOTES },
            400..940 => put(RATES),
            940..994 => Write::Delete { table: RATES, key },
            994..998 => Write::Truncate { table: RATES },
            998 => Write::AddColumn {
                table: RATES,
                attnum: 0,
                value: balance,
            },
            _ => Write::DropColumn { table: RATES },
        }
    }

    /// Draws a write that adds or drops a column.
    fn schema_change(&mut self) -> Write {
        let table = TABLES[self.rng.random_range(0..BASE_TABLE_COUNT)].0;
        if self.rng.random_bool(0.6) {
            Write::AddColumn {
                table,
                attnum: 0,
                value: self.rng.random(),
            }
        } else {
            Write::DropColumn { table }
        }
    }

    fn transaction(&mut self) -> Vec<Write> {
        let rows = self.server.current_rows();
        let pick = |rng: &mut StdRng, table: Oid| {
            let rows = rows.get(&table)?;
            let at = rng.random_range(0..rows.len().max(1));
            rows.iter().nth(at).map(|(key, row)| (*key, row.clone()))
        };
        if self.config.faults.schema_changes && self.rng.random_bool(SCHEMA_CHANGES) {
            return vec![self.schema_change()];
        }
        match self.rng.random_range(0..1_000) {
            // A transfer. Unchanged large values are not logged.
            0..600 => {
                let one = pick(&mut self.rng, ACCOUNTS);
                let two = pick(&mut self.rng, ACCOUNTS);
                let (Some((from, rich)), Some((to, poor))) = (one, two) else {
                    return Vec::new();
                };
                if from == to {
                    return Vec::new();
                }
                let amount = self.rng.random_range(0..=rich.balance);
                let big = self.rng.random_bool(0.2);
                vec![
                    self.put(ACCOUNTS, from, None, rich.balance - amount, big),
                    self.put(ACCOUNTS, to, None, poor.balance + amount, false),
                ]
            }
            // Renumber an account: a key change with an unchanged large value.
            600..680 => {
                let Some((number, ModelRow { balance, .. })) = pick(&mut self.rng, ACCOUNTS) else {
                    return Vec::new();
                };
                self.next += 1;
                vec![self.put(ACCOUNTS, self.next, Some(number), balance, false)]
            }
            // Swap the numbers of two accounts through a temporary key.
            680..720 => {
                let one = pick(&mut self.rng, ACCOUNTS);
                let two = pick(&mut self.rng, ACCOUNTS);
                let (Some((from, first)), Some((to, second))) = (one, two) else {
                    return Vec::new();
                };
                if from == to {
                    return Vec::new();
                }
                let away = u64::MAX;
                vec![
                    self.put(ACCOUNTS, away, Some(from), first.balance, false),
                    self.put(ACCOUNTS, from, Some(to), second.balance, false),
                    self.put(ACCOUNTS, to, Some(away), first.balance, false),
                ]
            }
            720..900 => {
                self.next += 1;
                vec![self.put(JOURNAL, self.next, None, 1, true)]
            }
            900..970 => match pick(&mut self.rng, JOURNAL) {
                Some((key, _)) => vec![Write::Delete {
                    table: JOURNAL,
                    key,
                }],
                None => Vec::new(),
            },
            970..982 => {
                self.next += 1;
                let after = self.put(JOURNAL, self.next, None, 2, true);
                vec![Write::Truncate { table: JOURNAL }, after]
            }
            982..990 => vec![Write::Truncate { table: JOURNAL }],
            _ => {
                if self.rng.random_bool(0.3) {
                    vec![Write::Rewrite { table: ACCOUNTS }]
                } else {
                    vec![Write::Rewrite { table: JOURNAL }]
                }
            }
        }
    }
}
