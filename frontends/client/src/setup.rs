//! Protecting a new source as a careful administrator would. The command line and the console share it.

mod alarms;
mod bill;
mod existing;
mod sizing;

use holdfast_proto::{v1, wire_to_fault};
use holdfast_types::check::{DatabaseSize, Lack, MemberCheck, Need};
use holdfast_types::{
    BackupOptions, ByteCount, DEFAULT_POINT_BUDGET, ErrorCode, Fault, FollowCadence, count_of,
};

pub use self::alarms::Alarms;
use self::bill::ServerBill;
pub use self::bill::StoreRequests;
pub use self::existing::ExistingBackups;
use crate::api::ControlApi;
use crate::cron::Cron;
use crate::retention::describe_retention;

/// The default recovery point.
pub const RECOVERY_POINT: &str = "10s";
/// The default age up to which everything stays restorable.
pub const KEEP: &str = "14d";
/// The default cadence of restore tests.
pub(crate) const RESTORE_TEST: &str = "@weekly";
/// The name that accepts a publication, which can make a migration fail.
const PUBLICATION: &str = "publication";

/// The name that accepts backups without the jobs of pg_cron.
const CRON_JOBS: &str = "cron-jobs";

/// The name that accepts a server whose slots may keep any amount of WAL.
pub const UNLIMITED_WAL: &str = "unlimited-wal";
/// Beyond that age, a full of each of this many months stays.
const KEEP_MONTHLY: u32 = 6;
/// The bytes with which a store is tested.
const PROBE_BYTES: u64 = 1 << 20;

/// How a source is to be protected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    /// The source, which is also the label of its schedule.
    pub source: String,
    /// Empty: all.
    pub databases: Vec<String>,
    /// `None`: only daily full backups.
    pub recovery_point: Option<String>,
    /// The age up to which everything stays restorable, if the user has named one.
    pub keep: Option<String>,
    /// The retention, unless the collection records other rules. It includes the named age.
    pub retention: v1::Retention,
    /// Whether the schedule takes up the collection's chains of the same source and databases.
    pub takes_up: bool,
    /// The cadence of restore tests.
    pub restore_test: Option<String>,
    /// The source on which restore tests run. `None`: a private server on a worker's machine.
    pub restore_test_into: Option<String>,
    /// The MiB of rows that a restore test may load, or 0 for all rows. `None` is the default.
    pub restore_test_limit_mib: Option<u32>,
    /// The names of the accepted shortfalls.
    pub accept: Vec<String>,
}

/// What a protection means for a source's servers.
#[derive(Debug, Clone, Default)]
pub struct Review {
    /// Each server in one line.
    pub servers: Vec<String>,
    /// What must be supplied first.
    pub missing: Vec<Lack>,
    /// The tables that the log cannot follow, the largest first.
    pub weak_tables: Vec<Lack>,
    /// The cost of the protection for the servers and their store, in sentences.
    pub costs: Vec<String>,
    /// Optional improvements: rights for restores, and limits that guard the servers.
    pub advice: Vec<Lack>,
    /// The databases that the protection covers.
    pub databases: Vec<DatabaseSize>,
}

impl Review {
    /// Says what the registered role may restore and undo.
    #[must_use]
    pub fn describe_rights(&self) -> &'static str {
        if self.advice.iter().any(|lack| lack.need == Need::Restore) {
            "the role can back up, but not restore or undo everything: see the advice"
        } else {
            "the role can also restore and undo on this server"
        }
    }
}

impl Protection {
    /// Returns the default for a source.
    #[must_use]
    pub fn of(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            databases: Vec::new(),
            recovery_point: Some(RECOVERY_POINT.to_owned()),
            keep: None,
            retention: v1::Retention {
                keep: KEEP.to_owned(),
                keep_fulls: 0,
                keep_calendar: Some(v1::Calendar {
                    monthly: Some(KEEP_MONTHLY),
                    shed: Some(true),
                    ..v1::Calendar::default()
                }),
            },
            takes_up: false,
            restore_test: Some(RESTORE_TEST.to_owned()),
            restore_test_into: None,
            restore_test_limit_mib: None,
            accept: Vec::new(),
        }
    }

    /// Sets the age up to which everything stays restorable. `forever` also ends the other rules,
    /// which would otherwise remove all but their fulls.
    pub fn set_keep(&mut self, age: &str) {
        self.keep = Some(age.to_owned());
        age.clone_into(&mut self.retention.keep);
        if age.trim().eq_ignore_ascii_case("forever") {
            self.retention = v1::Retention::default();
        }
    }

    fn accepts(&self, shortfall: &str) -> bool {
        self.accept.iter().any(|name| name == shortfall)
    }

    /// Returns the request for its schedule, without keys. Repeating it creates nothing.
    #[must_use]
    pub fn request(&self, into: &str) -> v1::CreateScheduleRequest {
        let option = |name: &str, value: &str| v1::JobOption {
            name: name.to_owned(),
            values: vec![value.to_owned()],
        };
        let (recurring, full) = if self.recovery_point.is_some() {
            ("@hourly", "@weekly")
        } else {
            ("@daily", "ALWAYS")
        };
        let mut given = match &self.recovery_point {
            Some(time) => vec![option("recovery_point", time), option("compact", "true")],
            None => vec![option("no_chain", "true")],
        };
        if self.accepts(PUBLICATION) {
            given.push(option(PUBLICATION, "true"));
        }
        if self.accepts(CRON_JOBS) {
            given.push(option("exclude_table_data", "cron.*"));
        }
        if let Some(limit) = self.restore_test_limit_mib {
            given.push(option("prove_limit_mib", &limit.to_string()));
        }
        v1::CreateScheduleRequest {
            label: self.source.clone(),
            if_not_exists: true,
            source: self.source.clone(),
            target: Some(v1::Target {
                databases: self.databases.clone(),
                tables: Vec::new(),
            }),
            into: into.to_owned(),
            recurring: recurring.to_owned(),
            full_backup: full.to_owned(),
            first_run: "now".to_owned(),
            keep: self.keep.clone().unwrap_or_default(),
            default_retention: Some(self.retention.clone()),
            take_up_backups: self.takes_up,
            restore_test: self.restore_test.clone().unwrap_or_default(),
            restore_test_into: self.restore_test_into.clone().unwrap_or_default(),
            options: Some(v1::JobOptions { given }),
            accept: self.accept.clone(),
            ..v1::CreateScheduleRequest::default()
        }
    }

    /// Describes the protection, as headings and their texts.
    #[must_use]
    pub fn describe(&self) -> [(&'static str, String); 4] {
        let (backups, at_risk) = match &self.recovery_point {
            Some(time) => (
                "a full every week, and an incremental every hour",
                format!("the last {time}"),
            ),
            None => ("a full every day", "up to a day".to_owned()),
        };
        let test = self
            .restore_test
            .as_ref()
            .map_or("none".to_owned(), |cadence| {
                let words = Cron::read(cadence).map_or(cadence.clone(), |cron| cron.in_words());
                let extent = if self.choose_sample().is_some() {
                    "; of a large database, only a rotating sample"
                } else {
                    ""
                };
                format!(
                    "{words}, on {}{extent}",
                    self.restore_test_into
                        .as_deref()
                        .unwrap_or("a private server at the worker")
                )
            });
        [
            ("backups", backups.to_owned()),
            ("at risk", at_risk),
            (
                "retention",
                describe_retention(
                    &self.retention.keep,
                    self.retention.keep_fulls,
                    self.retention.keep_calendar,
                ),
            ),
            ("restore test", test),
        ]
    }

    /// Checks the servers of the source, which must be registered.
    ///
    /// # Errors
    /// A server cannot be checked.
    pub async fn review(&self, api: &dyn ControlApi) -> Result<Review, Fault> {
        self.review_proposed(api, None).await
    }

    /// Like [`Self::review`]. A `proposed` source is checked without being registered.
    ///
    /// # Errors
    /// A server cannot be checked.
    pub async fn review_proposed(
        &self,
        api: &dyn ControlApi,
        proposed: Option<v1::RegisterSourceRequest>,
    ) -> Result<Review, Fault> {
        let options: BackupOptions = v1::JobOptions::read(self.request("").options.as_ref())?;
        let request = v1::CheckSourceRequest {
            proposed,
            name: self.source.clone(),
            schedule: Some(v1::ScheduleScope {
                databases: self.databases.clone(),
                followed: self.recovery_point.is_some(),
                publication: options.publication,
            }),
            ..v1::CheckSourceRequest::default()
        };
        let mut review = Review::default();
        let mut bills = Vec::new();
        for member in api.check_source(request).await?.members {
            let mut check = read_check(&member)?;
            review.servers.push(check.server);
            review.costs.extend(check.costs);
            check.sizes.retain(|size| self.covers(&size.database));
            bills.push(ServerBill {
                cadence: options.recovery_point.map(FollowCadence::of),
                databases: u32::try_from(check.sizes.len()).unwrap_or(u32::MAX),
                size: ByteCount(check.sizes.iter().map(|size| size.bytes).sum()),
            });
            review.databases.extend(check.sizes);
            for lack in check
                .lacks
                .into_iter()
                .filter(|lack| lack.database.as_ref().is_none_or(|name| self.covers(name)))
            {
                let is_known = lack.remedy.is_some()
                    && review
                        .missing
                        .iter()
                        .any(|listed| listed.remedy == lack.remedy);
                match lack.need {
                    Need::FollowedTable => review.weak_tables.push(lack),
                    Need::Log if self.recovery_point.is_none() => {}
                    Need::CronJobs if self.accepts(CRON_JOBS) => {}
                    // The right to create databases.
                    Need::RestoreTest if !self.tests_itself() => {
                        review.advice.push(Lack {
                            need: Need::Restore,
                            ..lack
                        });
                    }
                    Need::SlotLimit if !self.needs_slot_limit() => review.advice.push(lack),
                    Need::Restore | Need::Safety => review.advice.push(lack),
                    _ if is_known => {}
                    _ => review.missing.push(lack),
                }
            }
        }
        let tables = review.count_tables();
        let size = review.size();
        review.costs.insert(
            0,
            format!("each full reads {size} in {}", count_of(tables, "table")),
        );
        if self.recovery_point.is_some() {
            review.costs.push(format!(
                "WAL is decoded all the time; looking for what WAL does not show, such as \
                 migrations, takes up to {DEFAULT_POINT_BUDGET}% of a core"
            ));
        }
        review.costs.extend(self.describe_test_cost(size));
        review
            .costs
            .extend(bills.into_iter().flat_map(ServerBill::describe));
        Ok(review)
    }

    fn needs_slot_limit(&self) -> bool {
        self.recovery_point.is_some() && !self.accepts(UNLIMITED_WAL)
    }

    fn covers(&self, database: &str) -> bool {
        self.databases.is_empty() || self.databases.iter().any(|name| name == database)
    }

    fn tests_itself(&self) -> bool {
        self.restore_test.is_some() && self.restore_test_into.as_ref() == Some(&self.source)
    }
}

/// Reads the report of a member's check.
///
/// # Errors
/// The member could not be checked.
pub fn read_check(member: &v1::CheckedMember) -> Result<MemberCheck, Fault> {
    if let Some(fault) = &member.fault {
        return Err(wire_to_fault(fault.clone()));
    }
    serde_json::from_str(&member.report)
        .map_err(|error| Fault::internal(format!("a worker's report cannot be read: {error}")))
}

/// Has every worker write and read a store. Returns its address.
///
/// # Errors
/// A worker cannot use it, or sees another one than the others.
pub async fn test_store(api: &dyn ControlApi, uri: &str) -> Result<String, Fault> {
    let request = v1::CheckConnectionRequest {
        uri: uri.to_owned(),
        transfer: PROBE_BYTES,
    };
    let checked = api.check_connection(request).await?;
    let works_elsewhere = checked.workers.iter().any(|store| store.fault.is_none());
    for store in checked.workers {
        if let Some(fault) = store.fault {
            let mut fault = wire_to_fault(fault);
            if works_elsewhere {
                fault = fault.context(format_args!("worker {}", store.worker)).hint("other workers can use the store: repair this worker's access, or stop this worker");
            }
            return Err(fault);
        }
        if let Some(other) = store.unseen.first() {
            let message = format!(
                "workers {} and {other} do not see the same files in {}",
                store.worker, checked.place
            );
            return Err(Fault::precondition(message)
                .hint("use a bucket, or a directory that all workers share"));
        }
    }
    Ok(checked.place)
}

/// Lets the source's operators and restorers use a store. One with parameters, which may be secret,
/// becomes a connection of the source's name. Returns the URI to use from now on.
///
/// # Errors
/// The cluster refuses, or a connection of that name leads elsewhere.
pub async fn keep_store(api: &dyn ControlApi, source: &str, uri: &str) -> Result<String, Fault> {
    let mut kept = uri.to_owned();
    if let Some((place, _)) = uri.split_once('?') {
        let known = match api.list_connections(source).await {
            Err(fault) if fault.code == ErrorCode::NotFound => None,
            other => other?.connections.pop(),
        };
        if known.as_ref().is_some_and(|connection| {
            connection
                .uri
                .split('?')
                .next()
                .map(|address| address.trim_end_matches('/'))
                != Some(place.trim_end_matches('/'))
        }) {
            let message = format!("connection {source} already leads to another store");
            return Err(Fault::precondition(message).hint(format!(
                "use external://{source}, or drop it with `holdfast connection remove {source}`"
            )));
        }
        api.put_connection(v1::PutConnectionRequest {
            name: source.to_owned(),
            uri: kept,
            alter: known.is_some(),
        })
        .await?;
        kept = format!("external://{source}");
    }
    api.allow_store(v1::AllowedStore {
        prefix: kept.clone(),
        source: source.to_owned(),
    })
    .await?;
    Ok(kept)
}

/// Makes a passphrase of 125 bits that is easy to copy by hand.
#[must_use]
pub fn make_passphrase(entropy: &dyn holdfast_env::Entropy) -> String {
    const LETTERS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    let mut random = [0; 25];
    entropy.fill(&mut random);
    let letter = |byte: &u8| {
        LETTERS
            .get(usize::from(byte % 32))
            .map(|letter| char::from(*letter))
    };
    random
        .chunks(5)
        .map(|group| group.iter().filter_map(letter).collect::<String>())
        .collect::<Vec<_>>()
        .join("-")
}
