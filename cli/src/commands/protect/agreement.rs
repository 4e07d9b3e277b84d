//! Checks the plan of `protect` against the server and the store, and asks the user to agree.

use holdfast_client::ControlApi;
use holdfast_client::setup::{ExistingBackups, Protection, test_store};
use holdfast_types::{Fault, SourceName};

use super::limits::find_source;
use super::plan::ProtectPlan;
use super::report::{report_missing, report_plan};
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::keys::find_writer;

impl ProtectPlan<'_> {
    /// Checks the server and the store, and shows the plan. Returns whether to go on. `source` is the
    /// server's name at `api`.
    pub(super) async fn agree(
        &mut self,
        context: &Context,
        api: &dyn ControlApi,
        source: &str,
        cluster: String,
    ) -> Result<bool, Fault> {
        let checked = Protection {
            source: source.to_owned(),
            ..self.protection.clone()
        };
        let review = checked.review(api).await?;
        let tested = test_store(api, &self.into)
            .await
            .map_err(|fault| fault.context("the store cannot be used"));
        if !review.missing.is_empty() {
            match &tested {
                Ok(_) => context.output.note("the store works"),
                Err(fault) => context.output.error(fault),
            }
            return Err(report_missing(context, &review.missing));
        }
        tested?;
        self.check_unshared(api).await?;
        let existing = self.settle_existing(context, api).await?;
        let registered = find_source(api, source).await?;
        self.limits.fit_to_size(&registered, &review);
        let limits = self.limits.complete_from(&registered);
        report_plan(context, self, &review, &existing, limits, cluster);
        if self.arguments.dry_run {
            return Ok(false);
        }
        if !self.arguments.yes {
            context.require_confirmation("Set this up?").await?;
            self.offer_alarms(context).await;
        }
        if !self.protection.takes_up {
            self.key.save(context, self.arguments.yes).await?;
        }
        Ok(true)
    }

    async fn offer_alarms(&mut self, context: &Context) {
        if self.alarms.heartbeat.is_some() || self.alarms.notification.is_some() {
            return;
        }
        loop {
            let heartbeat = "A heartbeat's URL, of Healthchecks or Uptime Kuma (Enter for none):";
            self.alarms.heartbeat = context.ask(heartbeat.to_owned()).await;
            let notification = "The URL of a chat or webhook for problems (Enter for none):";
            self.alarms.notification = context.ask(notification.to_owned()).await;
            match self.alarms.check() {
                Ok(()) => return,
                Err(fault) => context.output.error(&fault),
            }
        }
    }

    /// Refuses a collection that another source's schedule writes to. A restore takes the newest
    /// chain of a collection, and could then restore the wrong source.
    async fn check_unshared(&self, api: &dyn ControlApi) -> Result<(), Fault> {
        let mut schedules = api.list_schedules().await?.schedules;
        schedules.retain(|schedule| schedule.source != self.protection.source);
        let Some(other) = find_writer(api, &schedules, &self.into).await else {
            return Ok(());
        };
        let collection = typed_collection(&self.into);
        let message = format!("schedule {} already writes to {collection}", other.label);
        Err(Fault::precondition(message).hint("give each source a collection of its own"))
    }

    /// Decides what becomes of the backups that the collection has.
    async fn settle_existing(
        &mut self,
        context: &Context,
        api: &dyn ControlApi,
    ) -> Result<ExistingBackups, Fault> {
        let keys = self.key.read_existing(context).await?;
        let existing = self
            .protection
            .find_existing(api, &self.into, keys.as_ref())
            .await?;
        let is_accepted = self.arguments.ignore_existing_backups;
        // Only a key shows that the backups are the user's own.
        if let ExistingBackups::Same { retention, .. } = &existing
            && (keys.is_some() || is_accepted)
        {
            self.protection
                .take_up(retention.clone(), self.arguments.keep.as_deref());
        }
        let way = match &existing {
            ExistingBackups::None => return Ok(existing),
            _ if is_accepted || self.protection.takes_up => return Ok(existing),
            ExistingBackups::Same { .. } if keys.is_some() => {
                "it does not say how long they are to be kept: to take them up, say that with --keep".to_owned()
            }
            ExistingBackups::Same { .. } => {
                return Err(self.refuse("to take them up, add --ignore-existing-backups; or choose an empty place"));
            }
            ExistingBackups::OtherKeys => {
                "to take them up, give their old passphrase with --passphrase-file, or their key with --kms".to_owned()
            }
            ExistingBackups::Unencrypted => {
                "they are not encrypted: to take them up, add --no-encryption".to_owned()
            }
            ExistingBackups::OtherContent { source, .. }
                if source.parse::<SourceName>().is_ok_and(|name| name.is_of_server()) =>
            {
                "they were taken without a cluster, and cannot be taken up".to_owned()
            }
            ExistingBackups::OtherContent { source, .. } if *source != self.protection.source => {
                format!("they are of source {source}: to take them up, add --name {source}")
            }
            ExistingBackups::OtherContent { target, .. } => {
                let names = [target.databases.as_slice(), &target.tables].concat();
                let what = if names.is_empty() { "all databases".to_owned() } else { names.join(", ") };
                format!("they are of {what}: to take them up, protect the same")
            }
        };
        Err(self.refuse(&format!(
            "{way}. Or choose an empty place, or leave them as they are with --ignore-existing-backups"
        )))
    }

    fn refuse(&self, hint: &str) -> Fault {
        let collection = typed_collection(&self.into);
        Fault::precondition(format!("{collection} already has backups")).hint(hint)
    }
}
