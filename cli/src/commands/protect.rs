//! `holdfast protect`. Each step finds what an earlier run has done, so the command can be repeated.

mod first_runs;
mod own_cluster;
mod passphrase;

use holdfast_client::setup::{Protection, Review, keep_store, test_store};
use holdfast_client::{ControlApi, Cron, v1};
use holdfast_types::check::{Lack, Need};
use holdfast_types::{Age, Fault, MemberName, SourceName};

use self::own_cluster::OwnCluster;
use self::passphrase::KeyChoice;
use super::source::is_same_login;
use super::{place_of, typed_collection};
use crate::args::{CollectionArg, MemberAddress, ONLY_MEMBER, ProtectArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::one_shot::{OneShot, OpenServer, read_server};
use crate::server_address::{MAINTENANCE, ServerAddress};
use crate::server_identity::LOCAL_SOURCE;
use crate::views::sheet;

/// The number of tables without a key that the plan names.
const WEAK_TABLES_SHOWN: usize = 3;

/// What the command is to set up.
struct Plan<'a> {
    arguments: &'a ProtectArgs,
    server: ServerAddress,
    protection: Protection,
    into: String,
    key: KeyChoice,
}

pub(super) async fn run(context: &Context, arguments: ProtectArgs) -> Result<Exit, Fault> {
    let plan = Box::pin(Plan::read(context, &arguments)).await?;
    let own = OwnCluster::choose(context, &arguments).await?;
    let (context, is_reviewed) = match &own {
        Some(own) if own.exists() => (own.start(context).await?, false),
        Some(own) => {
            if !Box::pin(plan.agree_without_cluster(context, own)).await? {
                return Ok(Exit::Ok);
            }
            own.create(context, &plan.server, &plan.into).await?;
            (own.start(context).await?, true)
        }
        None => (context.clone(), false),
    };
    let (api, name) = (context.client()?, &plan.protection.source);
    let is_new = plan.register(&api).await?;
    if plan.is_scheduled(&api).await? {
        context
            .output
            .note(format!("{name} is protected already: nothing was changed"));
    } else {
        let scheduled = Box::pin(plan.schedule(&context, &api, is_reviewed)).await;
        if scheduled != Ok(true) {
            if is_new {
                api.drop_source(name).await?;
            }
            return scheduled.map(|_| Exit::Ok);
        }
    }
    let is_waiting = !arguments.detach && !arguments.dry_run;
    let exit = if is_waiting {
        first_runs::follow(&context, &api, name).await
    } else {
        Ok(Exit::Ok)
    };
    let document = serde_json::json!({ "source": name, "collection": place_of(&plan.into), "passphrase_file": plan.key.file() });
    let state = if is_waiting && exit == Ok(Exit::Ok) {
        "is protected"
    } else {
        "is scheduled"
    };
    context.output.result(&document, || {
        format!("{name} {state}; `holdfast health` shows how it is doing")
    });
    if let Some(own) = own {
        context.output.note(own.describe_use());
    }
    exit
}

impl<'a> Plan<'a> {
    async fn read(context: &Context, arguments: &'a ProtectArgs) -> Result<Self, Fault> {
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
        let database = server.database.clone().filter(|it| it != MAINTENANCE);
        let dsn = OpenServer::open(context, &mut server).await?.dsn;
        let name = arguments
            .name
            .clone()
            .unwrap_or_else(|| derive_name(database.as_deref().unwrap_or(&dsn.address())));
        name.parse::<SourceName>()
            .map_err(|fault| fault.hint("choose a name with --name"))?;
        let unless =
            |value: &str, none: &str| (!value.eq_ignore_ascii_case(none)).then(|| value.to_owned());
        let protection = Protection {
            databases: Vec::from_iter(database),
            recovery_point: unless(&arguments.recovery_point, "none"),
            keep: arguments.keep.clone(),
            restore_test: unless(&arguments.prove, "never"),
            restore_test_into: arguments.prove_into.clone(),
            ..Protection::of(&name)
        };
        // A mistake must show before a cluster is started.
        protection
            .request(&into)
            .options
            .unwrap_or_default()
            .read()?;
        Age::read(&protection.keep)?;
        if let Some(cadence) = protection
            .restore_test
            .as_ref()
            .filter(|it| it.contains(' '))
        {
            Cron::read(cadence)?;
        }
        let key = KeyChoice::read(context, arguments, &name).await?;
        Ok(Self {
            arguments,
            server,
            protection,
            into,
            key,
        })
    }

    /// Checks and asks through a cluster in this process, so that a refusal leaves nothing behind.
    async fn agree_without_cluster(
        &self,
        context: &Context,
        own: &OwnCluster,
    ) -> Result<bool, Fault> {
        let checker =
            OneShot::start_with(context, ONLY_MEMBER.parse()?, self.server.clone()).await?;
        let agreed = self
            .agree(
                context,
                checker.cluster().api(),
                LOCAL_SOURCE,
                own.describe_plan(),
            )
            .await;
        checker.abandon(context).await;
        agreed
    }

    /// Checks the server and the store, and shows the plan. Returns whether to go on.
    async fn agree(
        &self,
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
        self.check_collection(api).await?;
        context.output.note(self.describe(&review, cluster));
        if self.arguments.dry_run {
            return Ok(false);
        }
        if !self.arguments.yes && !context.confirm("Set this up?".to_owned()).await {
            return Err(Fault::precondition("nothing was changed")
                .hint("confirm at a terminal, or add --yes"));
        }
        self.key
            .save(context, self.arguments.yes)
            .await
            .map(|()| true)
    }

    async fn check_collection(&self, api: &dyn ControlApi) -> Result<(), Fault> {
        let request = v1::ListBackupsRequest {
            collection: self.into.clone(),
            ..v1::ListBackupsRequest::default()
        };
        if self.arguments.ignore_existing_backups
            || api
                .list_backups(request)
                .await
                .unwrap_or_default()
                .chains
                .is_empty()
        {
            return Ok(());
        }
        let hint = "choose an empty place, or add --ignore-existing-backups; retention may then remove those of the same source";
        Err(Fault::precondition(format!(
            "{} already has backups",
            typed_collection(&self.into)
        ))
        .hint(hint))
    }

    fn describe(&self, review: &Review, cluster: String) -> String {
        let what = self
            .protection
            .databases
            .first()
            .map_or("all databases".to_owned(), |it| format!("database {it}"));
        let [backups, at_risk, retention, test] = self.protection.describe();
        let mut text = sheet([
            ("source", format!("{}: {what}", self.protection.source)),
            ("server", review.servers.join("; ")),
            ("collection", typed_collection(&self.into)),
            backups,
            at_risk,
            retention,
            test,
            ("rights", review.describe_rights().to_owned()),
            ("encryption", self.key.describe()),
            ("cluster", cluster),
        ]);
        text += "\nWhat it costs the server:\n";
        text.extend(review.costs.iter().map(|cost| format!("  {cost}\n")));
        if !review.advice.is_empty() {
            text += "\nAdvice for an administrator of the server:\n";
            let advice = String::from_iter(review.advice.iter().map(write_remedy));
            text.extend(advice.lines().map(|line| format!("  {line}\n")));
        }
        if !review.weak_tables.is_empty() {
            text += &format!(
                "\n{} table(s) are scanned, because the log cannot follow them. The largest:\n",
                review.weak_tables.len()
            );
            text.extend(
                review
                    .weak_tables
                    .iter()
                    .take(WEAK_TABLES_SHOWN)
                    .map(|it| format!("  {}\n", it.what)),
            );
        }
        text
    }

    /// Registers the source, unless the cluster has it. Returns whether it is new.
    async fn register(&self, api: &dyn ControlApi) -> Result<bool, Fault> {
        let name = &self.protection.source;
        if let Some(known) = api
            .list_sources()
            .await?
            .sources
            .iter()
            .find(|it| it.name == *name)
        {
            let is_same = known
                .members
                .iter()
                .any(|it| is_same_login(&it.address, &self.server.address));
            return is_same.then_some(false).ok_or_else(|| {
                Fault::precondition(format!("source {name} already is another server or role"))
                    .hint("choose another name with --name")
            });
        }
        let member =
            MemberAddress::nowhere(ONLY_MEMBER.parse::<MemberName>()?, self.server.clone());
        let request = v1::RegisterSourceRequest {
            name: name.clone(),
            kind: self.server.kind.to_string(),
            members: vec![member.wire()],
        };
        api.register_source(request).await.map(|_| true)
    }

    /// Returns whether the schedule exists. Fails if it is for something else.
    async fn is_scheduled(&self, api: &dyn ControlApi) -> Result<bool, Fault> {
        let name = &self.protection.source;
        let Some(known) = api
            .list_schedules()
            .await?
            .schedules
            .into_iter()
            .find(|it| it.label == *name)
        else {
            return Ok(false);
        };
        let mut stores = vec![known.into.clone()];
        if known.into == format!("external://{name}") {
            stores.extend(
                api.list_connections(name)
                    .await?
                    .connections
                    .into_iter()
                    .map(|it| it.uri),
            );
        }
        let is_same = stores.iter().any(|it| place_of(it) == place_of(&self.into));
        if is_same
            && known.source == *name
            && known.target.unwrap_or_default().databases == self.protection.databases
        {
            return Ok(true);
        }
        let message = format!(
            "schedule {name} already exists, with other databases or another collection: {}",
            known.into
        );
        Err(Fault::precondition(message).hint(format!(
            "change it with `holdfast schedule alter {name}`, or choose another --name"
        )))
    }

    /// Creates the schedule, if the user agrees.
    async fn schedule(
        &self,
        context: &Context,
        api: &dyn ControlApi,
        is_agreed: bool,
    ) -> Result<bool, Fault> {
        let name = &self.protection.source;
        if !is_agreed
            && !self
                .agree(context, api, name, context.coordinators.join(", "))
                .await?
        {
            return Ok(false);
        }
        let request = v1::CreateScheduleRequest {
            encryption: self.key.keys(context).await?,
            ignore_existing_backups: self.arguments.ignore_existing_backups,
            ..self
                .protection
                .request(&keep_store(api, name, &self.into).await?)
        };
        api.create_schedule(request).await.map(|_| true)
    }
}

/// Writes what is lacking as a comment, and then its remedy.
fn write_remedy(lack: &Lack) -> String {
    let place = (lack.database.as_ref()).map_or(String::new(), |it| format!("in database {it}, "));
    // A name must not end the comment.
    let what = holdfast_types::printable(&format!("{place}{}", lack.what));
    format!(
        "-- {what}\n{}\n",
        lack.remedy.as_deref().unwrap_or_default()
    )
}

/// Prints the missing statements and settings, and returns the error.
fn report_missing(context: &Context, missing: &[Lack]) -> Fault {
    let document = serde_json::json!({ "missing": missing });
    context
        .output
        .result(&document, || missing.iter().map(write_remedy).collect());
    let mut hint =
        "supply them as an administrator of the server, and run this command again".to_owned();
    for (need, option) in [
        (Need::Log, "--recovery-point none takes only daily fulls"),
        (Need::RestoreTest, "--prove never tests nothing"),
    ] {
        hint.extend(
            missing
                .iter()
                .any(|it| it.need == need)
                .then(|| format!("; or {option}")),
        );
    }
    Fault::precondition(format!(
        "the server lacks {} thing(s); nothing was changed",
        missing.len()
    ))
    .hint(hint)
}

/// Makes a source's name of a database's, or of the first label of an address.
fn derive_name(text: &str) -> String {
    let first = text
        .split(['.', ':'])
        .next()
        .filter(|it| it.starts_with(|letter: char| letter.is_ascii_alphabetic()));
    first
        .unwrap_or("main")
        .to_ascii_lowercase()
        .replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_")
}
