//! Closes the database that a promotion replaces, or refuses the promotion.

use holdfast_source::{OldDatabaseState, PromotionPreview, ReplacedDatabase};
use holdfast_types::standby::OLD_OPEN;
use holdfast_types::{Fault, Millis, Shortfall, Timestamp, check_shortfalls};
use std::time::Duration;

use super::PromotionTask;
use crate::task::standby::chain_watch::ChainWatch;

/// How long a commit may take to reach the collection. The application's writes wait for the last one.
const COMMIT_DEADLINE: Duration = Duration::from_secs(20);

/// How long a follower may take to show that its server answers.
const SIGN_OF_LIFE_DEADLINE: Duration = Duration::from_secs(6);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the old database takes no more writes.
pub(super) enum OldSide {
    /// Its server does not answer.
    Lost,
    /// It was dropped, or its address is unknown and nothing shows that it is there.
    Absent,
    Closed {
        database: Box<dyn ReplacedDatabase>,
        /// Whether this attempt has closed it.
        is_own_work: bool,
        /// The limit of its last state, which the job's own may lack. `None` if a promotion has chosen its state.
        last_state: Option<Timestamp>,
    },
}

/// Refuses a promotion that would leave the old database open.
fn refuse_open(cause: &str, remedy: Option<&str>) -> Fault {
    let what = format!("the old database would stay open, and both would take writes: {cause}");
    let cutover = "move it with `holdfast standby cutover`";
    let remedy = remedy.map_or(cutover.to_owned(), |remedy| {
        format!("{remedy}; or {cutover}")
    });
    refuse(Shortfall::new(OLD_OPEN, what, remedy))
}

fn refuse_unclosable(fault: &Fault) -> Fault {
    refuse_open(&fault.message, fault.hint.as_deref())
}

fn refuse(shortfall: Shortfall) -> Fault {
    let refusal = check_shortfalls(&[shortfall], &[]).err();
    refusal.unwrap_or_else(|| Fault::internal("a shortfall has no name"))
}

#[derive(Clone, Copy)]
pub(super) struct Closing<'a> {
    pub(super) task: &'a PromotionTask<'a>,
    pub(super) preview: &'a dyn PromotionPreview,
    /// The standby's name and server.
    pub(super) place: &'a str,
}

impl Closing<'_> {
    pub(super) async fn perform(self) -> Result<OldSide, Fault> {
        let task = self.task;
        let spec = task.spec;
        let notes = &task.restore.notes;
        let Some(old) = &spec.resolved.old_server else {
            self.check_silent().await?;
            return Ok(OldSide::Absent);
        };
        let server = task.context.shared.sources.logged(spec.kind, &old.member)?;
        let identity = task.identify_old().await?;
        let found = server.find_old_database(task.old_name(), identity).await;
        match found.map_err(|fault| refuse_unclosable(&fault))? {
            OldDatabaseState::Gone => Ok(OldSide::Absent),
            OldDatabaseState::Lost => {
                // Another worker may reach it, if it is in another locality.
                let mut members = spec.members.iter();
                if members.any(|new| new.member.locality != old.member.locality) {
                    self.check_silent().await?;
                }
                notes.add("the old server does not answer; keep the application away from it if it comes back");
                Ok(OldSide::Lost)
            }
            OldDatabaseState::Closed(mut database) => {
                let closed = database.close(self.place).await;
                closed.map_err(|fault| refuse_unclosable(&fault))?;
                let last_state = if self.preview.has_begun(&task.restore).await? {
                    None
                } else {
                    Some(self.find_last_limit().await?)
                };
                Ok(OldSide::Closed {
                    database,
                    is_own_work: false,
                    last_state,
                })
            }
            OldDatabaseState::Open(mut database) => {
                Box::pin(self.close(database.as_mut())).await?;
                Ok(OldSide::Closed {
                    database,
                    is_own_work: true,
                    last_state: Some(self.find_last_limit().await?),
                })
            }
        }
    }

    /// Returns the limit of the last state that has the old database. Later backups lack a closed one.
    async fn find_last_limit(self) -> Result<Timestamp, Fault> {
        let task = self.task;
        let Some((own, _)) = task.spec.layers.last() else {
            return Ok(Timestamp::MAX);
        };
        let chain = task.store.load_chain(&own.full).await?;
        let mut limit = Timestamp::MAX;
        for layer in chain.all_layers() {
            let manifest = &layer.manifest;
            limit = match task.identify_in(manifest) {
                Some(_) => Timestamp::MAX,
                None => limit.min(manifest.end.wall.minus(Millis(1))),
            };
        }
        Ok(limit)
    }

    /// Refuses the promotion if the old database's follower still gets answers from its server.
    async fn check_silent(self) -> Result<(), Fault> {
        // An emergency must not depend on a store that takes requests for points.
        if !self.is_followed().await.unwrap_or(false) {
            return Ok(());
        }
        let remedy = "promote through the cluster that backs it up, with --into-source; \
            or close it yourself, with ALTER DATABASE … ALLOW_CONNECTIONS false, and end its sessions";
        Err(refuse_open(
            "its follower still reads it, but this job cannot reach it",
            Some(remedy),
        ))
    }

    /// Asks for two points, because a follower may store one more segment after it has lost its server.
    async fn is_followed(self) -> Result<bool, Fault> {
        let task = self.task;
        let now = task.context.shared.env.clock.now();
        let marks = task.store.list_follower_marks().await?;
        let is_own = |full: &str| task.spec.layers.iter().any(|(path, _)| path.full == full);
        let Some(mark) = marks
            .iter()
            .find(|mark| mark.until > now && is_own(&mark.full))
        else {
            return Ok(false);
        };
        let mut chain = task.watch_chain();
        for _ in 0..2 {
            let before = chain.find_state(Timestamp::MAX).await?.time_in_log();
            task.store.request_point(&mark.full).await?;
            let growing = async {
                while chain.find_state(Timestamp::MAX).await?.time_in_log() <= before {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Ok::<_, Fault>(())
            };
            match tokio::time::timeout(SIGN_OF_LIFE_DEADLINE, growing).await {
                Ok(grown) => grown?,
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Closes an open database with its last commits. After an error it is still open.
    async fn close(self, database: &mut dyn ReplacedDatabase) -> Result<(), Fault> {
        let task = self.task;
        if self.preview.has_begun(&task.restore).await? {
            return Err(refuse_open(
                "an earlier promotion has begun without its last commits",
                None,
            ));
        }
        let dependents = database.check().await;
        let dependents = dependents.map_err(|fault| refuse_unclosable(&fault))?;
        check_shortfalls(&dependents, &task.spec.options().accept)?;
        for accepted in dependents {
            task.restore.notes.add(accepted.what);
        }
        self.preview.check(&task.restore, &task.first).await?;
        match Box::pin(self.collect_last_commits(database)).await {
            Err(fault) if task.accepts(Shortfall::LAST_COMMITS) => {
                let note = format!(
                    "the last commits stay in the old database: {}",
                    fault.message
                );
                task.restore.notes.add(note);
            }
            collected => collected?,
        }
        let Err(fault) = database.close(self.place).await else {
            return Ok(());
        };
        match database.reopen().await {
            Ok(()) => Err(refuse_unclosable(&fault)),
            Err(_) => Err(explain_closed(database, fault)),
        }
    }

    /// Stops the writes, and waits until the collection has them all. A first commit shows beforehand that the
    /// application will not wait in vain.
    async fn collect_last_commits(self, database: &mut dyn ReplacedDatabase) -> Result<(), Fault> {
        let mut chain = self.task.watch_chain();
        self.wait_for(&mut chain, database.mark_present().await?)
            .await?;
        let stopped = database.stop_writes().await;
        stopped.map_err(|fault| {
            let what = format!(
                "the old database's writes cannot be stopped: {}",
                fault.message
            );
            let remedy = fault.hint.unwrap_or_default();
            refuse(Shortfall::new(Shortfall::LAST_COMMITS, what, remedy))
        })?;
        self.wait_for(&mut chain, database.mark_present().await?)
            .await
    }

    /// Waits until the collection has a whole state with all commits until a time.
    async fn wait_for(self, chain: &mut ChainWatch<'_>, time: Timestamp) -> Result<(), Fault> {
        let waiting = async {
            loop {
                let (restore, reader) = self.task.find_state(chain, Timestamp::MAX).await?;
                let is_offered = restore
                    .as_of
                    .and_then(|end| end.time())
                    .is_none_or(|end| end >= time);
                if is_offered && self.preview.find_time(&restore, &reader).await? >= time {
                    return Ok(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let waited = tokio::time::timeout(COMMIT_DEADLINE, Box::pin(waiting)).await;
        waited.unwrap_or_else(|_| {
            let what = format!(
                "the old database answers, but its last commits have not reached the collection within {} s",
                COMMIT_DEADLINE.as_secs()
            );
            let remedy = "check that its follower runs";
            Err(refuse(Shortfall::new(Shortfall::LAST_COMMITS, what, remedy)))
        })
    }

    /// Opens the old database again after the promotion has failed for good, unless the new one may be in use.
    /// Returns the error to report.
    pub(super) async fn go_back(self, old: &OldSide, fault: Fault) -> Fault {
        let OldSide::Closed {
            database,
            is_own_work,
            ..
        } = old
        else {
            return fault;
        };
        let has_begun = self.preview.has_begun(&self.task.restore).await;
        if has_begun == Ok(true) {
            return fault;
        }
        let may_reopen = *is_own_work && has_begun.is_ok() && !fault.is_retryable();
        if may_reopen && database.reopen().await.is_ok() {
            return fault.context("the old database is open again");
        }
        explain_closed(database.as_ref(), fault)
    }
}

fn explain_closed(database: &dyn ReplacedDatabase, fault: Fault) -> Fault {
    let way_back = format!(
        "promote again; or to stay with the old database, while the new one is still a standby: {}",
        database.write_reopening()
    );
    let hint = match &fault.hint {
        Some(own) => format!("{own}; then {way_back}"),
        None => way_back,
    };
    fault.context("the old database is closed").hint(hint)
}
