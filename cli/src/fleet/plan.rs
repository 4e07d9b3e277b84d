//! Compares a declaration with the cluster, and checks each difference. Nothing here changes the cluster.

use futures::{StreamExt, stream};
use holdfast_client::schedule_settings::{complete_retention, plan_update};
use holdfast_client::setup::{ExistingBackups, test_store};
use holdfast_client::{ControlApi, describe_retention, v1};
use holdfast_types::{Fault, count_of, parse_interval};
use std::time::Duration;

use super::declaration::{Declaration, DeclaredStandby, DeclaredUser};
use super::declared_schedule::DeclaredSchedule;
use super::file::Named;
use super::server_checks::{
    check_collection, check_login, describe_lack, review_server, test_stores,
};
use super::state::{FleetState, spell_role};
use super::steps::{Call, Change, Step};
use crate::args::ONLY_MEMBER;
use crate::collection_uri::place_of;
use crate::views::describe_difference;

/// The number of entries that are checked side by side. A worker runs only a few checks at once.
const AT_ONCE: usize = 4;

#[derive(Default)]
pub(crate) struct FleetPlan {
    /// The steps, in the order in which they can be taken.
    pub(crate) steps: Vec<Step>,
    /// The removals of what the file does not have, unless those are among the steps.
    pub(crate) undeclared: Vec<Step>,
    /// The errors of the entries. If there is any error, no step may be taken.
    pub(crate) faults: Vec<Fault>,
}

struct Planner<'a> {
    api: &'a dyn ControlApi,
    fleet: &'a Declaration,
    state: FleetState,
    prunes: bool,
}

impl FleetPlan {
    pub(crate) async fn make(
        api: &dyn ControlApi,
        fleet: &Declaration,
        prunes: bool,
    ) -> Result<Self, Fault> {
        let planner = Planner {
            api,
            fleet,
            state: FleetState::fetch(api).await?,
            prunes,
        };
        let mut plan = Self::default();
        plan.add_all(&fleet.stores, async |store| planner.plan_store(store).await)
            .await;
        // The checks of the schedules use the stores, so those checks would repeat a store's error.
        if !plan.faults.is_empty() {
            return Ok(plan);
        }
        plan.add_all(&fleet.servers, async |server| {
            Box::pin(planner.plan_server(server)).await
        })
        .await;
        plan.add_all(&fleet.alarms, async |alarm| planner.plan_alarm(alarm).await)
            .await;
        plan.add_all(&fleet.users, async |user| planner.plan_user(user).await)
            .await;
        plan.undeclared = planner.list_undeclared(&api.who_am_i().await?.name);
        if prunes {
            plan.steps.append(&mut plan.undeclared);
        }
        // Standbys come last, because a new standby waits for its first backup.
        plan.add_all(&fleet.standbys, async |standby| {
            planner.plan_standby(standby)
        })
        .await;
        Ok(plan)
    }

    async fn add_all<T, S: IntoIterator<Item = Step>>(
        &mut self,
        entries: &[Named<T>],
        plan: impl AsyncFn(&T) -> Result<S, Fault>,
    ) {
        let planning = stream::iter(entries).map(|entry| plan(&entry.value));
        let outcomes: Vec<_> = planning.buffered(AT_ONCE).collect().await;
        for (entry, outcome) in entries.iter().zip(outcomes) {
            match outcome {
                Ok(steps) => self.steps.extend(steps),
                Err(fault) => self.faults.push(fault.context(&entry.place)),
            }
        }
    }
}

impl Planner<'_> {
    async fn plan_store(&self, store: &v1::PutConnectionRequest) -> Result<Option<Step>, Fault> {
        let request = v1::CompareRequest {
            connection: Some(store.clone()),
            ..v1::CompareRequest::default()
        };
        let comparison = self.api.compare(request).await?;
        if comparison
            .differences
            .iter()
            .any(|difference| difference.setting == "place")
        {
            return Err(Fault::precondition(
                "the store leads to another place than before, where its backups are not",
            )
            .hint("give the new place a new name, and use that name in `into`"));
        }
        if !comparison.differences.is_empty() {
            test_store(self.api, &store.uri).await?;
        }
        let call = Call::PutStore(v1::PutConnectionRequest {
            alter: comparison.exists,
            ..store.clone()
        });
        let mut step = Step::of_comparison(&store.name, &comparison, call);
        if let Some(step) = &mut step
            && !comparison.exists
        {
            step.details.push(place_of(&store.uri));
        }
        Ok(step)
    }

    /// Plans a server and its schedules.
    async fn plan_server(&self, server: &v1::RegisterSourceRequest) -> Result<Vec<Step>, Fault> {
        let mut server = server.clone();
        let name = server.name.clone();
        // A chain knows its member by name, and the file need not repeat the name of an only member.
        if let Some(present) = self
            .state
            .servers
            .iter()
            .find(|present| present.name == name)
            && let ([known], [only]) = (present.members.as_slice(), server.members.as_mut_slice())
            && only.name == ONLY_MEMBER
        {
            only.name.clone_from(&known.name);
        }
        let request = v1::CompareRequest {
            source: Some(server.clone()),
            ..v1::CompareRequest::default()
        };
        let comparison = self.api.compare(request).await?;
        let mut of_schedules = Vec::new();
        for schedule in self
            .fleet
            .schedules
            .iter()
            .filter(|own| own.value.request.source == name)
        {
            match self.plan_schedule(&mut server, &schedule.value).await {
                Ok(step) => of_schedules.extend(step),
                Err(fault) if schedule.name == name => return Err(fault),
                Err(fault) => return Err(fault.context(&schedule.place)),
            }
        }
        // A new server with a schedule needs no login check, because the schedule's review has logged in.
        if !comparison.differences.is_empty() || !comparison.exists && of_schedules.is_empty() {
            check_login(self.api, &server).await?;
        }
        let step = if comparison.exists {
            Step::of_comparison(&name, &comparison, Call::UpdateServer(server))
        } else {
            Some(Step {
                details: server
                    .members
                    .iter()
                    .map(|member| member.address.clone())
                    .collect(),
                ..Step::new(Change::Add, &name, Call::AddServer(server))
            })
        };
        Ok(step.into_iter().chain(of_schedules).collect())
    }

    async fn compare_schedule(
        &self,
        request: &v1::CreateScheduleRequest,
    ) -> Result<v1::Comparison, Fault> {
        let mut request = request.clone();
        let of_copy = request
            .copy
            .iter_mut()
            .flat_map(|copy| copy.to.iter_mut().chain(&mut copy.more_to));
        for store in request
            .more_into
            .iter_mut()
            .chain([&mut request.into])
            .chain(of_copy)
        {
            let name = store
                .trim_start_matches("external://")
                .split(['/', '?'])
                .next();
            if self
                .state
                .stores
                .iter()
                .all(|known| Some(known.name.as_str()) != name)
            {
                // The cluster does not know a new store's name yet, so the request uses the URI from the file.
                *store = self.fleet.resolve_store(store)?;
            }
        }
        let request = v1::CompareRequest {
            schedule: Some(request),
            ..v1::CompareRequest::default()
        };
        self.api.compare(request).await
    }

    async fn plan_schedule(
        &self,
        server: &mut v1::RegisterSourceRequest,
        schedule: &DeclaredSchedule,
    ) -> Result<Option<Step>, Fault> {
        let request = &schedule.request;
        let label = &request.label;
        let comparison = self.compare_schedule(request).await?;
        let mut namesakes = self
            .state
            .schedules
            .iter()
            .filter(|pair| pair.full.label == *label);
        if let Some(other) = namesakes
            .clone()
            .find(|pair| pair.full.id != comparison.schedule)
        {
            return Err(Fault::precondition(format!(
                "another schedule, of the server {}, has the label {label}",
                other.full.source
            ))
            .hint(format!(
                "run `holdfast schedule update {} --label NEW_LABEL`",
                other.full.id
            )));
        }
        let Some(present) = namesakes.next() else {
            return self
                .plan_new_schedule(server, schedule, Vec::new())
                .await
                .map(Some);
        };
        match plan_update(request, &comparison) {
            Ok(update) => {
                if update.into.is_some() || update.copy.is_some() {
                    test_stores(self.api, self.fleet, schedule).await?;
                }
                if update.into.is_some() {
                    check_collection(self.api, self.fleet, schedule).await?;
                }
                let has_new_keys = update.encryption.is_some() && present.full.keys.is_some();
                let mut step =
                    Step::of_comparison(label, &comparison, Call::UpdateSchedule(Box::new(update)));
                if let Some(step) = &mut step
                    && has_new_keys
                {
                    step.details.push(
                        "keep the former key too: all backups until the next full need it"
                            .to_owned(),
                    );
                }
                Ok(step)
            }
            Err(setting) if !self.prunes => Err(Fault::precondition(format!(
                "this change of {setting} needs a new schedule"
            ))
            .hint("add --prune, which replaces the schedule and keeps its backups")),
            Err(_) => {
                let mut successor = schedule.clone();
                successor.request = complete_retention(request, &comparison);
                successor.request.ignore_existing_backups |= request.into == present.full.into;
                let mut step = self
                    .plan_new_schedule(server, &successor, present.list_ids())
                    .await?;
                step.change = Change::Update;
                step.details
                    .splice(..0, comparison.differences.iter().map(describe_difference));
                Ok(Some(step))
            }
        }
    }

    /// Also gives a new, large server the rate that `protect` would give it.
    async fn plan_new_schedule(
        &self,
        server: &mut v1::RegisterSourceRequest,
        schedule: &DeclaredSchedule,
        replaced: Vec<u64>,
    ) -> Result<Step, Fault> {
        let review = review_server(self.api, server, schedule).await?;
        test_stores(self.api, self.fleet, schedule).await?;
        let existing = check_collection(self.api, self.fleet, schedule).await?;
        if matches!(
            existing,
            ExistingBackups::Same {
                retention: None,
                ..
            }
        ) && schedule.request.keep.is_empty()
        {
            return Err(Fault::precondition(format!(
                "the collection {} does not say how long its backups are to be kept, and the entry has no keep",
                schedule.request.into
            ))
            .hint(r#"add keep = "30d", another age, or "forever""#));
        }
        let request = Box::new(v1::CreateScheduleRequest {
            take_up_backups: matches!(existing, ExistingBackups::Same { .. }),
            ..schedule.request.clone()
        });
        let databases = count_of(review.databases.len() as u64, "database");
        let mut details = vec![format!(
            "{databases}, {}, into {}",
            review.size(),
            request.into
        )];
        match existing {
            ExistingBackups::None => {}
            ExistingBackups::Same { chains, retention } => {
                details.push(format!(
                    "takes up {} of backups, unless they are of other databases",
                    count_of(chains as u64, "chain")
                ));
                details.extend(retention.map(|rules| {
                    let rules =
                        describe_retention(&rules.keep, rules.keep_fulls, rules.keep_calendar);
                    format!("their retention stays, except for rules that the file names: {rules}")
                }));
            }
            other => details.push(other.describe(false)),
        }
        if request.take_up_backups && replaced.is_empty() {
            details.push(format!("if a cluster was lost, its slots keep WAL until you drop them: `holdfast source check {}` shows how", server.name));
        }
        let is_new = self
            .state
            .servers
            .iter()
            .all(|present| present.name != server.name);
        for member in &mut server.members {
            if let Some(rate) = review.choose_rate()
                && is_new
                && member.bytes_per_second.is_none()
            {
                member.bytes_per_second = Some(rate);
                details.push(format!(
                    "max_rate_mib = {}, because of the size",
                    rate >> 20
                ));
            }
        }
        details.extend(
            review
                .advice
                .iter()
                .map(|lack| format!("advice: {}", describe_lack(lack))),
        );
        Ok(Step {
            details,
            ..Step::new(
                Change::Add,
                &schedule.request.label,
                Call::AddSchedule { request, replaced },
            )
        })
    }

    async fn plan_alarm(&self, alarm: &v1::PutChannelRequest) -> Result<Option<Step>, Fault> {
        let request = v1::CompareRequest {
            channel: Some(alarm.clone()),
            ..v1::CompareRequest::default()
        };
        let comparison = self.api.compare(request).await?;
        Ok(Step::of_comparison(
            &alarm.name,
            &comparison,
            Call::PutAlarm(alarm.clone()),
        ))
    }

    async fn plan_user(&self, user: &DeclaredUser) -> Result<Vec<Step>, Fault> {
        let request = v1::CompareRequest {
            user: Some(user.request.clone()),
            ..v1::CompareRequest::default()
        };
        let comparison = self.api.compare(request).await?;
        let call = Call::PutUser(v1::PutUserRequest {
            alter: comparison.exists,
            ..user.request.clone()
        });
        let own = Step::of_comparison(&user.request.name, &comparison, call);
        let missing = user
            .roles
            .iter()
            .filter(|role| !self.state.roles.contains(role));
        let grants =
            missing.map(|role| Step::new(Change::Add, &name_role(role), Call::Grant(role.clone())));
        Ok(own.into_iter().chain(grants).collect())
    }

    fn plan_standby(&self, standby: &DeclaredStandby) -> Result<Option<Step>, Fault> {
        let delay_micros = match standby.delay.as_str() {
            "" => Some(0),
            text => parse_interval(text).and_then(|micros| u64::try_from(micros).ok()),
        };
        let delay_micros = delay_micros
            .ok_or_else(|| Fault::invalid("the delay is not a time, such as 30min or 1h"))?;
        let name = name_declared_standby(standby);
        let mut all = self.state.standbys.iter();
        let Some((job, present)) =
            all.find(|(job, own)| name_standby(&own.database, &job.source) == name)
        else {
            return Ok(Some(Step::new(
                Change::Add,
                &name,
                Call::AddStandby(Box::new(standby.clone())),
            )));
        };
        let restore = &standby.restore;
        let is_same = standby.reader == present.reader
            && self.state.locate(&restore.from) == job.collection
            && (Duration::from_micros(delay_micros).as_secs_f64() - present.delay_seconds).abs()
                < 1.0
            && restore
                .target
                .iter()
                .all(|target| target.databases.contains(&present.origin))
            && restore.read_options()?.rights == present.rights();
        if is_same {
            return Ok(None);
        }
        Err(Fault::precondition(
            "the standby has other settings or another collection, and a running standby cannot change",
        )
        .hint(format!(
            "run `holdfast job cancel {}`, drop its database, and apply again",
            job.id
        )))
    }

    /// Lists the removals of all that the file lacks. The user who runs the command, `caller`, is never
    /// removed and loses no role, because the remaining steps need those rights.
    fn list_undeclared(&self, caller: &str) -> Vec<Step> {
        fn lacks<T>(entries: &[Named<T>], name: &str) -> bool {
            entries.iter().all(|entry| entry.name != name)
        }
        let Self { fleet, state, .. } = self;
        let mut steps = Vec::new();
        let mut remove = |name: &str, call| steps.push(Step::new(Change::Remove, name, call));
        for role in state.roles.iter().filter(|role| role.user != caller) {
            let user = fleet.users.iter().find(|user| user.name == role.user);
            if user.is_some_and(|user| !user.value.roles.contains(role)) {
                remove(&name_role(role), Call::Revoke(role.clone()));
            }
        }
        for user in state
            .users
            .iter()
            .filter(|user| user.name != caller && lacks(&fleet.users, &user.name))
        {
            remove(&user.name, Call::RemoveUser);
        }
        for alarm in state
            .alarms
            .iter()
            .filter(|alarm| lacks(&fleet.alarms, &alarm.name))
        {
            remove(&alarm.name, Call::RemoveAlarm);
        }
        for (job, standby) in &state.standbys {
            let name = name_standby(&standby.database, &job.source);
            if fleet
                .standbys
                .iter()
                .all(|own| name_declared_standby(&own.value) != name)
            {
                remove(&name, Call::RemoveStandby(job.id));
            }
        }
        for pair in state
            .schedules
            .iter()
            .filter(|pair| lacks(&fleet.schedules, &pair.full.label))
        {
            remove(&pair.full.label, Call::RemoveSchedule(pair.list_ids()));
        }
        for server in state
            .servers
            .iter()
            .filter(|server| lacks(&fleet.servers, &server.name))
        {
            remove(&server.name, Call::RemoveServer);
        }
        for store in state
            .stores
            .iter()
            .filter(|store| lacks(&fleet.stores, &store.name))
        {
            remove(&store.name, Call::RemoveStore);
        }
        steps
    }
}

fn name_role(role: &v1::RoleRequest) -> String {
    format!("{} for {}", spell_role(role), role.user)
}

fn name_standby(database: &str, server: &str) -> String {
    format!("{database} on {server}")
}

fn name_declared_standby(standby: &DeclaredStandby) -> String {
    name_standby(&standby.restore.new_db_name, &standby.restore.into_source)
}
