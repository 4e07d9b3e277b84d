//! Makes the cluster the one that this user's commands talk to.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, Secret};
use std::path::Path;

use super::OwnCluster;
use crate::commands::start::first_admin::ADMIN;
use crate::context::Context;
use crate::profile::Profile;

/// The lifetime of the command line's token.
const TOKEN_MS: u64 = 365 * 24 * 3600 * 1000;

impl OwnCluster {
    /// Logs the command line in, unless it has a profile or no place for one.
    pub(super) async fn log_in(&self, own: &Context) -> Result<(), Fault> {
        let Some(path) = Profile::path().filter(|path| !Path::new(path).exists()) else {
            return Ok(());
        };
        let directory = Path::new(&path).parent().unwrap_or(Path::new("."));
        if !super::can_write_in(directory) {
            return Ok(());
        }
        // The audit log shows the name. A profile that was deleted may have left its token behind.
        let api = own.client()?;
        let name = format!("{ADMIN}-cli");
        let is_taken = api
            .list_tokens()
            .await?
            .tokens
            .iter()
            .any(|token| token.name == name);
        let request = v1::CreateTokenRequest {
            name: if is_taken { String::new() } else { name },
            roles: vec![v1::RoleGrant {
                role: "admin".to_owned(),
                source: String::new(),
            }],
            lifetime_ms: TOKEN_MS,
        };
        let created = api.create_token(request).await?;
        let profile = Profile {
            coordinators: vec![self.listen.clone()],
            user: ADMIN.to_owned(),
            expires: created.token.unwrap_or_default().expires,
            token: Secret::new(created.secret),
            authority: own.credentials.authority(&own.env).await?,
            directory: Some(self.directory.clone()),
        };
        profile.write(&own.env, &path).await
    }

    /// Returns the path of the profile, if that leads to this cluster.
    pub(super) fn find_profile(&self) -> Option<String> {
        let path = Profile::path()?;
        let profile = Profile::read(&path).ok()??;
        let is_own = profile.coordinators == [self.listen.clone()]
            && profile
                .directory
                .is_none_or(|directory| directory == self.directory);
        is_own.then_some(path)
    }
}
