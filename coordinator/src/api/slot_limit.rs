//! Refuses a schedule whose replication slots could fill a server's disk.

use holdfast_client::ControlApi;
use holdfast_client::setup::{UNLIMITED_WAL, read_check};
use holdfast_proto::v1;
use holdfast_types::check::Need;
use holdfast_types::{BackupTemplate, Fault, Shortfall, check_shortfalls, name_server};
use std::time::Duration;

use super::coordinator::Coordinator;
use crate::submit::wire_target;

/// How long a user waits for the servers.
const LIMIT_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Coordinator {
    /// Checks the servers of a schedule that is about to keep slots. A server that does not answer stops
    /// nothing, so that schedules can be set up before their servers and workers.
    ///
    /// # Errors
    /// The shortfall `unlimited-wal`, unless it is among the `accepted`.
    pub(crate) async fn require_slot_limit(
        &self,
        template: &BackupTemplate,
        accepted: &[String],
    ) -> Result<(), Fault> {
        let source = &template.source;
        let has_slots = self.core().replica.read(|ledger| {
            ledger
                .source(source)
                .is_some_and(|source| source.kind.is_logged())
        });
        if !has_slots || accepted.iter().any(|name| name == UNLIMITED_WAL) {
            return Ok(());
        }
        let request = v1::CheckSourceRequest {
            name: source.to_string(),
            schedule: Some(v1::ScheduleScope {
                databases: wire_target(&template.target).databases,
                followed: template.options.recovery_point.is_some(),
                publication: template.options.publication,
            }),
            ..v1::CheckSourceRequest::default()
        };
        let asking = tokio::time::timeout(LIMIT_CHECK_TIMEOUT, self.check_source(request));
        let Ok(Ok(answer)) = asking.await else {
            return Ok(());
        };
        let shortfalls: Vec<Shortfall> = answer.members.iter().filter_map(find_shortfall).collect();
        check_shortfalls(&shortfalls, accepted)
    }
}

fn find_shortfall(member: &v1::CheckedMember) -> Option<Shortfall> {
    let mut lacks = read_check(member).ok()?.lacks.into_iter();
    let lack = lacks.find(|lack| lack.need == Need::SlotLimit)?;
    let what = format!("{}: {}", name_server(&member.name), lack.what);
    Some(Shortfall::new(
        UNLIMITED_WAL,
        what,
        lack.remedy.unwrap_or_default(),
    ))
}
