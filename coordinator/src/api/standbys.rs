//! The calls and views of standbys.

use holdfast_ledger::{Job, Ledger};
use holdfast_proto::v1;
use holdfast_types::{Fault, NoteKind, Timestamp};
use std::time::Duration;

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use super::restores::needs_worker;
use super::view_context::ViewContext;
use crate::access::call;
use crate::jobs::standby::{self, StandbyJob};

impl Coordinator {
    pub(super) async fn accept_promotion(
        &self,
        mut request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        if needs_worker(&request) {
            self.ensure_key(&mut request.request_key);
            let forwarding = self.forward_to_leader(
                CHECK_TIMEOUT,
                request.clone(),
                |mut client, request| async move { client.promote_standby(request).await },
            );
            if let Some(answer) = forwarding.await {
                // The leader's command carries the audit entry.
                if answer.is_ok() {
                    call::note_recorded();
                }
                return answer;
            }
        }
        Box::pin(standby::promote(self.core(), request)).await
    }

    /// Only the leader has a worker to check the new server.
    pub(super) async fn answer_cutover_check(
        &self,
        request: v1::CheckCutoverRequest,
    ) -> Result<v1::CheckCutoverResponse, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.check_cutover(request).await },
        );
        match forwarding.await {
            Some(answer) => answer,
            None => Box::pin(standby::cutover::check(self.core(), request)).await,
        }
    }
}

pub(super) fn standby_view(
    ledger: &Ledger,
    job: &Job,
    context: ViewContext<'_>,
) -> Option<v1::Standby> {
    let own = StandbyJob::of(job)?;
    let mut status = context.term.and_then(|term| own.read_status(ledger, term));
    if let Some(status) = status.as_mut().filter(|status| status.hindrance.is_empty()) {
        let next = own.find_successor(ledger);
        let cause = if status.vanished {
            "its server has lost it"
        } else {
            "the definitions have changed"
        };
        status.hindrance = match (next, next.and_then(Job::fault)) {
            (Some(next), Some(fault)) if status.outdated || status.at_chain_end => {
                format!("its next job {} failed: {}", next.id(), fault.message)
            }
            (Some(next), None) if status.outdated && !next.state().is_terminal() => {
                format!("{cause}, and job {} rebuilds it", next.id())
            }
            _ if status.outdated => {
                format!("{cause}, and it must be rebuilt")
            }
            _ => String::new(),
        };
    }
    let delay = own.options.delay;
    let as_of = status
        .as_ref()
        .and_then(|status| status.as_of.parse::<Timestamp>().ok());
    Some(v1::Standby {
        database: own.database().to_owned(),
        delay_seconds: Duration::from(delay).as_secs_f64(),
        lag_seconds: as_of.map_or(-1.0, |time| {
            Duration::from(context.now.since(time.plus(delay))).as_secs_f64()
        }),
        status,
        reader: own.options.reader.clone().unwrap_or_default(),
        origin: own.origin().to_owned(),
        origin_member: own
            .spec
            .members
            .first()
            .map(|member| member.from.to_string())
            .unwrap_or_default(),
        no_owner: !own.rights.owners,
        no_grants: !own.rights.grants,
        skip_missing_roles: own.rights.skip_missing_roles,
        dropped: job.state().is_terminal()
            && job
                .notes()
                .iter()
                .any(|note| note.find_kind() == Some(NoteKind::StandbyDropped)),
    })
}

/// Says how current a standby is, once it is built.
pub(super) fn describe_standby(standby: &v1::Standby) -> Option<String> {
    let status = standby.status.as_ref()?;
    let lag = (standby.lag_seconds >= 0.0).then(|| format!("{:.0} s", standby.lag_seconds));
    let parts = [
        ("as of", &status.as_of),
        ("lag", &lag.unwrap_or_default()),
        ("compared as of", &status.compared_at),
        ("waiting:", &status.hindrance),
        ("not ready for a promotion:", &status.blocker),
    ];
    let known = parts.iter().filter(|(_, text)| !text.is_empty());
    Some(
        known
            .map(|(label, text)| format!("{label} {text}"))
            .collect::<Vec<_>>()
            .join("; "),
    )
}
