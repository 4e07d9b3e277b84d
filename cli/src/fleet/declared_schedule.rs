//! A schedule as a fleet file declares it.

use holdfast_client::setup::Protection;
use holdfast_client::v1;
use holdfast_postgres_local::Dsn;
use holdfast_postgres_local::server_address::limit_to_database;

#[derive(Clone)]
pub(super) struct DeclaredSchedule {
    pub(super) request: v1::CreateScheduleRequest,
    /// What the checks of its server need to know.
    pub(super) protection: Protection,
}

impl DeclaredSchedule {
    /// Lists the stores of its collection and of its copy.
    pub(super) fn list_stores(&self) -> impl Iterator<Item = &String> {
        let request = &self.request;
        let of_copy = request
            .copy
            .iter()
            .flat_map(|copy| copy.to.iter().chain(&copy.more_to));
        [&request.into]
            .into_iter()
            .chain(&request.more_into)
            .chain(of_copy)
    }
}

/// Returns the database that an address names, as `protect` reads it. No database stands for all.
pub(super) fn list_default_databases(members: &[v1::Member]) -> Vec<String> {
    let named = members.first().filter(|member| {
        let address = member.address.split('?').next().unwrap_or_default();
        address.trim_end_matches('/').matches('/').count() > 2
    });
    let database = named.and_then(|member| Some(member.address.parse::<Dsn>().ok()?.database));
    limit_to_database(database).into_iter().collect()
}
