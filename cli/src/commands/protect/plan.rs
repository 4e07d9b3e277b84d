//! What `protect` is to set up, and the user's agreement to it.

use holdfast_client::setup::{Alarms, ExistingBackups, Protection, test_store};
use holdfast_client::{ControlApi, Cron};
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};
use holdfast_types::{Age, Fault, SourceName};

use super::limits::{ServerLimits, find_source};
use super::passphrase::KeyChoice;
use super::report::{report_missing, report_plan};
use super::standby::PlannedStandby;
use crate::args::{CollectionArg, ProtectArgs, RawAddress};
use crate::commands::typed_collection;
use crate::context::Context;
use crate::keys::find_writer;
use crate::one_shot::{open_server, read_server};
use crate::own_cluster::OwnCluster;

pub(super) struct ProtectPlan<'a> {
    pub(super) arguments: &'a ProtectArgs,
    pub(super) server: ServerAddress,
    pub(super) protection: Protection,
    pub(super) into: String,
    pub(super) key: KeyChoice,
    pub(super) alarms: Alarms,
    pub(super) limits: ServerLimits,
    pub(super) standby: Option<PlannedStandby>,
    /// Whether the cluster had the schedule before this command.
    pub(super) is_repeated: bool,
}

impl<'a> ProtectPlan<'a> {
    pub(super) async fn read(
        context: &Context,
        arguments: &'a ProtectArgs,
        own: Option<&OwnCluster>,
    ) -> Result<Self, Fault> {
        let (server, into) = match arguments.words.as_slice() {
            [server, into] => (server, into),
            [server, word, into] if word.expose().eq_ignore_ascii_case("into") => (server, into),
            _ => {
                return Err(Fault::invalid("the words are not understood")
                    .hint("write postgres://ROLE@HOST/DATABASE INTO COLLECTION"));
            }
        };
        let into = CollectionArg::from(into.expose().to_owned()).uri()?;
        let mut server = read_server(context, server, None).await?;
        let database = server.database.clone().filter(|name| name != MAINTENANCE);
        let dsn = open_server(context, &mut server).await?.dsn;
        let name = arguments
            .name
            .clone()
            .unwrap_or_else(|| derive_name(database.as_deref().unwrap_or(&dsn.address())));
        name.parse::<SourceName>()
            .map_err(|fault| fault.hint("choose a name with --name"))?;
        let protection = Protection {
            databases: database.into_iter().collect(),
            ..read_protection(arguments, &name)?
        };
        let url = |given: &Option<RawAddress>| {
            let url = given
                .as_ref()
                .map(|address| address.expose().trim().to_owned());
            url.filter(|url| !url.is_empty())
        };
        let alarms = Alarms {
            heartbeat: url(&arguments.heartbeat),
            notification: url(&arguments.notify),
        };
        alarms.check()?;
        Ok(Self {
            arguments,
            standby: PlannedStandby::read(context, arguments, &protection).await?,
            server: server.with_absolute_paths(),
            protection,
            into,
            key: KeyChoice::read(context, arguments, &name, own).await?,
            alarms,
            limits: ServerLimits::of_arguments(arguments),
            is_repeated: false,
        })
    }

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
            tested
                .iter()
                .for_each(|_| context.output.note("the store works"));
            tested.err().inspect(|fault| context.output.error(fault));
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
            if !context.confirm("Set this up?".to_owned()).await {
                return Err(Fault::precondition("nothing was changed")
                    .hint("confirm at a terminal, or add --yes"));
            }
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

    /// Refuses the collection of another source's schedule. A restore takes a collection's newest
    /// chain, which could then be of either.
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

/// Reads the options of the schedule. A mistake must show before a cluster is started.
fn read_protection(arguments: &ProtectArgs, name: &str) -> Result<Protection, Fault> {
    let unless = |value: &str, none| (!value.eq_ignore_ascii_case(none)).then(|| value.to_owned());
    let mut protection = Protection::of(name);
    if let Some(time) = &arguments.recovery_point {
        protection.recovery_point = unless(time, "none");
    }
    if let Some(cadence) = &arguments.prove {
        protection.restore_test = unless(cadence, "never");
    }
    if let Some(age) = &arguments.keep {
        if Age::read(age)?.is_none() && !age.eq_ignore_ascii_case("forever") {
            return Err(Fault::invalid(format!("--keep: \"{age}\" is not an age"))
                .hint("write an age such as 30d (w, d, h or min), or forever"));
        }
        protection.set_keep(age);
    }
    protection
        .restore_test_into
        .clone_from(&arguments.prove_into);
    protection.restore_test_limit_mib = arguments.prove_limit_mib;
    protection.request("").options.unwrap_or_default().read()?;
    if let Some(cadence) = protection
        .restore_test
        .as_ref()
        .filter(|cadence| cadence.contains(' '))
    {
        Cron::read(cadence)?;
    }
    Ok(protection)
}

/// Makes a source's name of a database's, or of the first label of an address.
fn derive_name(text: &str) -> String {
    let first = text
        .split(['.', ':'])
        .next()
        .filter(|label| label.starts_with(|letter: char| letter.is_ascii_alphabetic()));
    first.unwrap_or("main").to_ascii_lowercase().replace(
        |character: char| !character.is_ascii_alphanumeric() && character != '-',
        "_",
    )
}
