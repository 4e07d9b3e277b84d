//! The marks with which followers tell every cluster that they write a chain's log.
//!
//! A mark lapses at the time in its name. A follower writes the next one before that.

use bytes::Bytes;
use holdfast_types::{Epoch, ErrorCode, Fault, JobId, LayerPath, TaskId, Timestamp};
use object_store::path::Path;
use std::time::Duration;

use crate::layout;
use crate::store::CollectionStore;

/// The content of every mark. Tools that copy trees drop empty objects.
const CONTENT: &[u8] = b"holdfast-follower 1\n";

/// The mark of one member's follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerMark {
    /// The directory of the chain's full.
    pub full: String,
    /// The time at which it lapses, by the follower's clock.
    pub until: Timestamp,
    /// The follow job.
    pub job: JobId,
    /// The member's index in the job.
    pub member: u32,
}

impl FollowerMark {
    fn key(&self) -> Path {
        let name = format!("{}-{}-{}", self.until.as_micros(), self.job, self.member);
        layout::record(layout::FOLLOWERS, &self.full, &name)
    }

    pub(crate) fn parse(at: &Path) -> Option<Self> {
        let (full, name) = layout::read_record(at)?;
        let mut numbers = name.split('-');
        let mark = Self {
            full,
            until: Timestamp::from_micros(numbers.next()?.parse().ok()?),
            job: numbers.next()?.parse().ok()?,
            member: numbers.next()?.parse().ok()?,
        };
        (mark.key() == *at).then_some(mark)
    }
}

/// Tells a follower that has lost its coordinators that its lease has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerDismissal {
    /// The directory of the chain's full.
    pub full: String,
    /// The follower's task.
    pub task: TaskId,
    /// The epoch of its lease.
    pub epoch: Epoch,
}

impl FollowerDismissal {
    /// How long a follower may go on after it has looked for its dismissal. Workers and coordinators of all
    /// releases must agree on this time.
    pub const NOTICE: Duration = Duration::from_secs(6);

    fn key(&self) -> Path {
        let name = format!("{}-{}-{}", self.task.job, self.task.index, self.epoch.0);
        layout::record(layout::DISMISSED, &self.full, &name)
    }
}

impl CollectionStore {
    /// Writes a dismissal, unless it exists.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_dismissal(&self, dismissal: &FollowerDismissal) -> Result<(), Fault> {
        let body = vec![Bytes::from_static(b"holdfast-dismissal 1\n")];
        self.default_store()
            .put_once(&dismissal.key(), body)
            .await?;
        Ok(())
    }

    /// Returns whether a dismissal exists.
    ///
    /// # Errors
    /// The store's error.
    pub async fn has_dismissal(&self, dismissal: &FollowerDismissal) -> Result<bool, Fault> {
        Ok(self.default_store().head(&dismissal.key()).await?.is_some())
    }

    /// Lists the marks of all chains, including lapsed ones.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_follower_marks(&self) -> Result<Vec<FollowerMark>, Fault> {
        let listed = self.list_directory(&Path::from(layout::FOLLOWERS)).await?;
        let keys = listed.objects.iter().map(|meta| &meta.location);
        Ok(keys.filter_map(FollowerMark::parse).collect())
    }

    /// Writes a mark.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_follower_mark(&self, mark: &FollowerMark) -> Result<(), Fault> {
        let body = vec![Bytes::from_static(CONTENT)];
        self.default_store().put_once(&mark.key(), body).await?;
        Ok(())
    }

    /// Removes a mark, if it exists.
    ///
    /// # Errors
    /// The store's error.
    pub async fn remove_follower_mark(&self, mark: &FollowerMark) -> Result<(), Fault> {
        self.default_store().remove(&mark.key()).await
    }

    /// Checks that a log that continues `layer` can still be restored.
    ///
    /// # Errors
    /// `ChainRule` if the layer or its full is gone, or the chain has expired or shed its log.
    /// Otherwise the store's error.
    pub async fn check_followable(&self, layer: &LayerPath) -> Result<(), Fault> {
        let full = &layer.full;
        let is_there = self.has_manifest(&LayerPath::full(full)).await?
            && (layer.incremental.is_none() || self.has_manifest(layer).await?)
            && !self.is_expired(full).await?
            && !self.is_shed(full).await?;
        if is_there {
            Ok(())
        } else {
            Err(self.chain_gone_error(full))
        }
    }

    /// Builds the error of a follower whose chain is gone.
    #[must_use]
    pub fn chain_gone_error(&self, full: &str) -> Fault {
        self.end_chain(format!(
            "the chain {full} was removed from {}, wholly or in part, so its log protects nothing",
            self.uri()
        ))
    }

    /// Builds the error of a follower whose log has a hole.
    #[must_use]
    pub fn lost_log_error(&self, loss: &Fault) -> Fault {
        self.end_chain(format!(
            "{} has lost a part of the collected log, so no later commit can be restored: {}",
            self.uri(),
            loss.message
        ))
    }

    fn end_chain(&self, message: String) -> Fault {
        let fault =
            Fault::new(ErrorCode::ChainRule, message).hint("a full backup starts a new chain");
        self.default_store().attribute_error(fault)
    }
}
