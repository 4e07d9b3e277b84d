//! Removes a chain's log and incrementals, and keeps its full.
//!
//! The newest go first, so that an interruption leaves a shorter chain and no broken one.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_types::Fault;
use object_store::path::Path;

use super::{ExpiryReport, is_content};
use crate::deadline::within;
use crate::lost_layers::is_lack_record;
use crate::store::{CollectionStore, LIST_DEADLINE};
use crate::{layout, log};

const RECORD: &[u8] = b"holdfast-shed 1\n";

impl CollectionStore {
    /// Returns whether a chain has any object of a log or of an incremental.
    ///
    /// # Errors
    /// A store's error.
    pub async fn can_shed(&self, full: &str) -> Result<bool, Fault> {
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            for directory in [layout::incrementals(full), log::directory(full)] {
                let mut listed = store.objects().list(Some(&directory));
                while let Some(meta) =
                    within(LIST_DEADLINE, "listing", &directory, listed.try_next()).await?
                {
                    let at = &meta.location;
                    if is_content(at, full)
                        || at.prefix_matches(&log::directory(full)) && log::is_log_object(at)
                    {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Returns whether a chain has begun to shed. No copy brings its log or incrementals back.
    pub(crate) async fn is_shed(&self, full: &str) -> Result<bool, Fault> {
        Ok(self
            .default_store()
            .head(&layout::shed(full))
            .await?
            .is_some())
    }

    /// Like [`Self::expire_chain`], but the full stays.
    ///
    /// # Errors
    /// A store's error, other than a refused removal.
    pub async fn shed_chain(&self, full: &str) -> Result<ExpiryReport, Fault> {
        let default_store = self.default_store();
        let mut report = ExpiryReport::default();
        default_store
            .put_once(&layout::shed(full), vec![Bytes::from_static(RECORD)])
            .await?;
        let stores = (0..self.stores())
            .map(|number| self.numbered(number))
            .collect::<Result<Vec<_>, _>>()?;
        let root = log::directory(full);
        for store in &stores {
            // A member's quiet segments are its newest, and their directory comes last.
            for database in store.directories_in(&root).await?.into_iter().rev() {
                let directory = root.clone().join(database);
                for hour in store.list_hours(&directory).await?.into_iter().rev() {
                    store
                        .remove_below(
                            &directory.clone().join(hour),
                            log::is_log_object,
                            &mut report,
                        )
                        .await?;
                }
            }
            // A segment that stays needs the objects that it names.
            if !report.is_complete() {
                return Ok(report);
            }
            store
                .remove_below(&root, log::is_log_object, &mut report)
                .await?;
        }
        default_store
            .remove_below(&layout::lacking_of(full), is_lack_record, &mut report)
            .await?;
        for path in self.list_incrementals(full).await?.into_iter().rev() {
            let is_own = |at: &Path| layout::indexed(at).is_some_and(|(of, _)| of == path);
            default_store
                .remove_below(&layout::index_of(full), is_own, &mut report)
                .await?;
            // A claim without a manifest would look like a backup in progress.
            for at in [layout::claim(&path), layout::manifest(&path)] {
                default_store.remove_one(&at, &mut report).await?;
            }
            let records = [layout::scope, layout::census, layout::inventory].map(|key| key(&path));
            default_store
                .remove_each(records.into(), &mut report)
                .await?;
            if !report.is_complete() {
                return Ok(report);
            }
        }
        for store in &stores {
            store
                .remove_below(
                    &layout::incrementals(full),
                    |at| is_content(at, full),
                    &mut report,
                )
                .await?;
        }
        Ok(report)
    }
}
