//! Verifies a collection. Each chain has its own key and its own job.

use futures::TryStreamExt;
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, JobKind, JobState};

use crate::api::ControlApi;

/// The verification of a collection, or of one chain of it.
#[derive(Debug)]
pub struct Verification {
    /// A request for each chain that is still to come. The last one is next.
    remaining: Vec<v1::SubmitVerifyRequest>,
    /// The request that was submitted last.
    current: v1::SubmitVerifyRequest,
    /// Whether the user has named the chain, which then must exist.
    is_named: bool,
    /// The chains that got no job, and why.
    refusals: Vec<(String, Fault)>,
}

impl Verification {
    /// Plans the verification of the chain that a request names, or else of all chains.
    ///
    /// # Errors
    /// The collection cannot be listed.
    pub async fn plan(
        api: &dyn ControlApi,
        request: v1::SubmitVerifyRequest,
    ) -> Result<Self, Fault> {
        let mut verification = Self {
            remaining: Vec::new(),
            is_named: !request.subdir.is_empty() || !request.layer_end.is_empty(),
            current: request.clone(),
            refusals: Vec::new(),
        };
        let listed = if verification.is_named {
            v1::ListBackupsResponse::default()
        } else {
            verification.list_chains(api).await?
        };
        // The coordinator says what is wrong with a collection that has no chain.
        if listed.chains.is_empty() {
            verification.is_named = true;
            verification.remaining.push(request);
            return Ok(verification);
        }
        let has_encrypted = listed.chains.iter().any(|chain| chain.encrypted);
        for chain in listed.chains {
            let mut own = request.clone();
            // A key that no chain needs is an error, which the coordinator reports.
            if has_encrypted && !chain.encrypted {
                own.encryption = None;
            }
            if !own.request_key.is_empty() {
                own.request_key = format!("{}.{}", own.request_key, chain.subdir.replace('/', "-"));
            }
            own.subdir = chain.subdir;
            verification.remaining.push(own);
        }
        for chain in listed.remains {
            let fault = Fault::corrupted(format!(
                "the manifest of the full backup {chain} is missing"
            ))
            .hint("bring it back from a copy; an expiry removes what is left of the chain");
            verification.refusals.push((chain, fault));
        }
        Ok(verification)
    }

    /// Submits the job of the next chain, from the newest back. Returns `None` after the last. A chain
    /// that is refused does not stop the others: [`Self::finish`] reports it.
    pub async fn submit_next(&mut self, api: &dyn ControlApi) -> Option<v1::SubmitJobResponse> {
        while let Some(request) = self.remaining.pop() {
            self.current = request;
            let mut submitted = api.submit_verify(self.current.clone()).await;
            if submitted.is_err() && !self.is_named && wait_for_expiries(api).await == Ok(true) {
                submitted = api.submit_verify(self.current.clone()).await;
            }
            match submitted {
                Ok(submitted) => return Some(submitted),
                Err(_) if self.has_expired(api).await => {}
                Err(fault) => self.refusals.push((self.current.subdir.clone(), fault)),
            }
        }
        None
    }

    /// Returns whether the chain that was submitted last has expired since the collection was listed.
    /// Its failure then is no damage.
    pub async fn has_expired(&self, api: &dyn ControlApi) -> bool {
        let chain = &self.current.subdir;
        !self.is_named
            && self.list_chains(api).await.is_ok_and(|listed| {
                let mut chains = listed.chains.iter().map(|other| &other.subdir);
                !listed.remains.contains(chain) && chains.all(|other| other != chain)
            })
    }

    /// Ends the verification.
    ///
    /// # Errors
    /// A chain got no job. If several did not, the error is that of a damaged one.
    pub fn finish(self) -> Result<(), Fault> {
        let mut refusals = self.refusals;
        refusals.sort_by_key(|(_, fault)| fault.code != ErrorCode::Corrupted);
        let mut refusals = refusals.into_iter();
        let Some((chain, mut fault)) = refusals.next() else {
            return Ok(());
        };
        if self.is_named {
            return Err(fault);
        }
        let others: Vec<String> = refusals.map(|(chain, _)| chain).collect();
        if !others.is_empty() {
            fault.message += &format!("; also not verified: {}", others.join(", "));
        }
        Err(fault.context(format_args!("chain {chain} is not verified")))
    }

    async fn list_chains(&self, api: &dyn ControlApi) -> Result<v1::ListBackupsResponse, Fault> {
        let request = v1::ListBackupsRequest {
            collection: self.current.from.clone(),
            ..v1::ListBackupsRequest::default()
        };
        api.list_backups(request).await
    }
}

/// Waits for the expiries that run, because their chains are still listed but get no job. Returns
/// whether there were any.
async fn wait_for_expiries(api: &dyn ControlApi) -> Result<bool, Fault> {
    let is_running = |job: &v1::Job| !job.has_ended() && !job.is_in(JobState::Paused);
    let mut jobs = api.list_jobs(v1::ListJobsRequest::default()).await?.jobs;
    jobs.retain(|job| job.kind() == Some(JobKind::Expire) && is_running(job));
    for job in &jobs {
        let mut states = api.watch_job(job.id).await?;
        while states.try_next().await?.is_some_and(|job| is_running(&job)) {}
    }
    Ok(!jobs.is_empty())
}
