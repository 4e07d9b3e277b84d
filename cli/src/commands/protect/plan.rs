//! Reads from the arguments what `protect` is to set up.

use holdfast_client::Cron;
use holdfast_client::setup::{Alarms, Protection};
use holdfast_client::v1;
use holdfast_postgres_local::server_address::{ServerAddress, limit_to_database};
use holdfast_types::{Age, BackupOptions, Fault, SourceName};

use super::limits::ServerLimits;
use super::passphrase::KeyChoice;
use super::standby::PlannedStandby;
use crate::args::{CollectionArg, ProtectArgs, RawAddress};
use crate::context::Context;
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
        let database = limit_to_database(server.database.clone());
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
    protection.accept.clone_from(&arguments.accept);
    v1::JobOptions::read::<BackupOptions>(protection.request("").options.as_ref())?;
    if let Some(cadence) = protection
        .restore_test
        .as_ref()
        .filter(|cadence| cadence.contains(' '))
    {
        Cron::read(cadence)?;
    }
    Ok(protection)
}

/// Derives a source's name from a database's name, or from the first label of a host name.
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
