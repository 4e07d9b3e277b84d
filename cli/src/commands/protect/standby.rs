//! The standby that `protect` sets up after the first backup.

use holdfast_client::setup::Protection;
use holdfast_client::standbys::list_standbys;
use holdfast_client::{ControlApi, find_schedules, v1};
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};
use holdfast_types::{Fault, SourceName, printable};

use super::registration::register;
use crate::args::ProtectArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, detached, follow, report};
use crate::keys::choose_keys;
use crate::one_shot::{open_server, read_server};

pub(super) struct PlannedStandby {
    pub(super) server: ServerAddress,
    /// The source name under which the standby's server is registered.
    source: String,
    /// The protected database.
    database: String,
    name: String,
}

impl PlannedStandby {
    pub(super) async fn read(
        context: &Context,
        arguments: &ProtectArgs,
        protection: &Protection,
    ) -> Result<Option<Self>, Fault> {
        let Some(address) = &arguments.standby else {
            return Ok(None);
        };
        let [database] = protection.databases.as_slice() else {
            return Err(Fault::invalid("a standby is of one database")
                .hint("name it in the server's address, or add each standby later with `holdfast standby add`"));
        };
        let source = format!("{}_standby", protection.source);
        source
            .parse::<SourceName>()
            .map_err(|fault| fault.hint("choose a shorter --name"))?;
        let given = read_server(context, address, None).await?;
        let name = given.database.clone().filter(|name| name != MAINTENANCE);
        let name = name.unwrap_or_else(|| database.clone());
        let mut server = given.outside_of(&name, arguments.dry_run);
        open_server(context, &mut server)
            .await
            .map_err(|fault| fault.context("the standby's server"))?;
        Ok(Some(Self {
            server: server.with_absolute_paths(),
            source,
            database: database.clone(),
            name,
        }))
    }

    pub(super) fn describe(&self) -> String {
        printable(&format!(
            "database {} on {}, as source {}",
            self.name, self.server.address, self.source
        ))
    }

    /// Starts the standby's job unless the job exists, and waits until the standby can be read.
    pub(super) async fn set_up(
        &self,
        context: &Context,
        api: &dyn ControlApi,
        schedule: &str,
    ) -> Result<Exit, Fault> {
        register(api, &self.source, &self.server).await?;
        let jobs = api.list_jobs(v1::ListJobsRequest::default()).await?.jobs;
        let known = list_standbys(&jobs)
            .into_iter()
            .find(|(job, standby)| job.source == self.source && standby.database == self.name);
        if let Some((job, _)) = known {
            context
                .output
                .note(format!("job {} has the standby already", job.id));
            return Ok(Exit::Ok);
        }
        let id = api
            .create_standby(self.write_request(api, schedule).await?)
            .await?
            .job;
        Ok(
            match follow(context, api, id, WaitCondition::StandbyOpen).await? {
                None => detached(context, id),
                Some(job) if job.has_ended() => report(context, job),
                Some(job) => {
                    context
                        .output
                        .note(format!("job {id} keeps the standby: {}", self.describe()));
                    for problem in &job.problems {
                        context.output.warning(problem);
                    }
                    if job.problems.is_empty() {
                        Exit::Ok
                    } else {
                        Exit::Problems
                    }
                }
            },
        )
    }

    async fn write_request(
        &self,
        api: &dyn ControlApi,
        schedule: &str,
    ) -> Result<v1::CreateStandbyRequest, Fault> {
        let from = find_schedules(api.list_schedules().await?.schedules, schedule)?
            .pop()
            .unwrap_or_default()
            .into;
        let restore = v1::SubmitRestoreRequest {
            encryption: choose_keys(api, None, &from).await,
            from,
            target: Some(v1::Target {
                databases: vec![self.database.clone()],
                tables: Vec::new(),
            }),
            into_source: self.source.clone(),
            new_db_name: self.name.clone(),
            ..v1::SubmitRestoreRequest::default()
        };
        Ok(v1::CreateStandbyRequest {
            restore: Some(restore),
            ..v1::CreateStandbyRequest::default()
        })
    }
}
