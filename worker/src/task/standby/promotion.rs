//! The last task of a promotion. It never leaves two databases that take writes.
//!
//! 1. The [`closing`] stops the old database's writes, waits for its last commits, and closes it.
//! 2. The standby opens. If that fails for good before the application can have used it, the old database opens again.
//! 3. The old server and the collection are told where the database has gone.
//!
//! # Crash consistency
//! A later attempt finds the old database closed, and goes on with the newest state. An attempt that is stopped opens
//! nothing again, because another may have taken its place.

mod closing;

use holdfast_collection::{CollectionStore, DatabaseMove};
use holdfast_format::Manifest;
use holdfast_source::{LoggedRestore, LoggedSource, PromotionPreview};
use holdfast_types::standby::{DatabaseIdentity, OLD_OPEN, Promotion};
use holdfast_types::{
    ErrorCode, Fault, MemberName, MovedDatabase, RestoreJob, RestoreSpec, RowSum, Target, Timestamp,
};
use std::sync::Arc;

use self::closing::{Closing, OldSide};
use super::chain_watch::ChainWatch;
use super::describe_state;
use crate::bounds::{LOGGED_DEADLINE, STORE_DEADLINE};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;
use crate::task::logged::layer_reader::{JobLayerReader, restore_of};
use crate::task::logged::notes::{noting, send_notes};
use crate::task::restore::plan::restore_member;

pub(crate) async fn promote(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(), Halt> {
    let task = PromotionTask::new(context, spec, member).await?;
    let sum = match task.source.preview_promotion() {
        Some(_) if task.accepts(OLD_OPEN) => {
            let note = "this job leaves the old database and its backups as they are";
            task.restore.notes.add(note);
            Box::pin(task.open_standby(None)).await?
        }
        Some(preview) => Box::pin(task.replace_old(preview.as_ref())).await?,
        None => Box::pin(task.open_standby(None)).await?,
    };
    context.report_done(Some(sum)).await
}

pub(super) struct PromotionTask<'a> {
    context: &'a TaskContext,
    spec: &'a RestoreSpec,
    source: Arc<dyn LoggedSource>,
    store: CollectionStore,
    /// The member of the backup.
    from: &'a MemberName,
    restore: LoggedRestore,
    /// The reader of the job's own state.
    first: JobLayerReader,
}

impl<'a> PromotionTask<'a> {
    pub(super) async fn new(
        context: &'a TaskContext,
        spec: &'a RestoreSpec,
        member: u32,
    ) -> Result<Self, Halt> {
        let source = context.logged(spec.kind, member)?;
        let (restore, first) = restore_of(context, spec, member).await?;
        Ok(Self {
            context,
            spec,
            source,
            store: context.collection().await?,
            from: &restore_member(spec, member)?.from,
            restore,
            first,
        })
    }

    fn accepts(&self, name: &str) -> bool {
        let accepted = self.spec.options().accept;
        accepted.iter().any(|own| own == name)
    }

    fn names_time(&self) -> bool {
        matches!(
            self.spec.job,
            RestoreJob::Promotion {
                promotion: Promotion::Named,
                ..
            }
        )
    }

    /// Returns the database's name in the backup.
    fn old_name(&self) -> &'a str {
        match &self.spec.target {
            Target::Databases(names) => names.first().map_or("", String::as_str),
            Target::Source | Target::Tables(_) => "",
        }
    }

    fn new_name(&self) -> &'a str {
        let old = self.old_name();
        self.spec.renamed.get(old).map_or(old, String::as_str)
    }

    fn watch_chain(&self) -> ChainWatch<'a> {
        ChainWatch::new(self.store.clone(), self.spec, self.from)
    }

    /// Returns the restore and the reader of the last state until a time.
    async fn find_state(
        &self,
        chain: &mut ChainWatch<'_>,
        limit: Timestamp,
    ) -> Result<(LoggedRestore, JobLayerReader), Fault> {
        let state = chain.find_state(limit).await?;
        let restore = describe_state(&self.restore, state.time_in_log());
        Ok((restore, self.first.move_to(state.layers, state.run)))
    }

    async fn identify_old(&self) -> Result<DatabaseIdentity, Fault> {
        let unknown = || Fault::not_found("the backup does not say which server it is of");
        let (path, _) = self.spec.layers.last().ok_or_else(unknown)?;
        let layer = self.store.load_layer(path).await?;
        self.identify_in(&layer.manifest).ok_or_else(unknown)
    }

    fn identify_in(&self, layer: &Manifest) -> Option<DatabaseIdentity> {
        let mut members = layer.members.iter();
        let member = members.find(|member| member.name == *self.from)?;
        member.identify_database(self.old_name())
    }

    async fn replace_old(&self, preview: &dyn PromotionPreview) -> Result<RowSum, Halt> {
        let context = self.context;
        let notes = &self.restore.notes;
        let place = MovedDatabase::write_place(self.new_name(), &preview.name_server());
        let closing = Closing {
            task: self,
            preview,
            place: &place,
        };
        let doing = "closing the old database";
        let closed = context.write(doing, LOGGED_DEADLINE, Box::pin(closing.perform()));
        let old = noting(context, notes, doing, closed).await?;
        let last_state = match &old {
            OldSide::Closed { last_state, .. } => *last_state,
            OldSide::Lost | OldSide::Absent => None,
        };
        let sum = match Box::pin(self.open_standby(last_state)).await {
            Err(Halt::Failed(fault)) => {
                return Err(Box::pin(closing.go_back(&old, fault)).await.into());
            }
            opened => opened?,
        };
        // The application runs already, so neither record may fail the job.
        if let OldSide::Closed { database, .. } = &old {
            notes.add("the old database is closed");
            let marking = database.mark_moved(&place);
            let marked = context.write("marking the old database", STORE_DEADLINE, marking);
            if let Err(Halt::Failed(fault)) = marked.await {
                notes.add(fault.message);
            }
        }
        let recording = Box::pin(self.record_move(preview, &old));
        let recorded = context.write("recording the promotion", STORE_DEADLINE, recording);
        if let Err(Halt::Failed(fault)) = recorded.await {
            notes.warn(format!(
                "restores will not know of the promotion: {}",
                fault.message
            ));
        }
        send_notes(context, notes).await?;
        Ok(sum)
    }

    async fn record_move(
        &self,
        preview: &dyn PromotionPreview,
        old: &OldSide,
    ) -> Result<(), Fault> {
        let to = DatabaseMove {
            server: preview.name_server(),
            name: Some(self.new_name().to_owned()),
            is_old_lost: matches!(old, OldSide::Lost),
        };
        let now = self.context.shared.env.clock.now();
        self.store
            .record_move(self.identify_old().await?, to, now)
            .await
    }

    /// Promotes to the job's state. Unless the user has named that, a later one takes its place: the last until
    /// `at_least`, the one that the standby has reached, or the one that an earlier promotion has chosen.
    pub(super) async fn open_standby(&self, at_least: Option<Timestamp>) -> Result<RowSum, Halt> {
        let (source, restore, first) = (&self.source, &self.restore, &self.first);
        let mut chain = self.watch_chain();
        let promoting = async {
            if self.names_time() {
                return source.finish_restore(restore, first).await;
            }
            loop {
                let reached = source.read_standby_time(restore, first).await?;
                let promoted = match reached.max(at_least) {
                    None => source.finish_restore(restore, first).await,
                    Some(time) => {
                        let (later, reader) = self.find_state(&mut chain, time).await?;
                        source.finish_restore(&later, &reader).await
                    }
                };
                let is_overtaken = promoted
                    .as_ref()
                    .is_err_and(|fault| fault.code == ErrorCode::NotCovered)
                    && source.read_standby_time(restore, first).await? != reached;
                if !is_overtaken {
                    return promoted;
                }
            }
        };
        let doing = "promoting the standby";
        let promoting = self
            .context
            .write(doing, LOGGED_DEADLINE, Box::pin(promoting));
        noting(self.context, &restore.notes, doing, promoting).await
    }
}
