//! Finds the roles that logged in with a password, and will have none after the restore.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::{Purpose, Session, is_past_login};
use holdfast_source::Notes;
use holdfast_types::{ACCESS, Fault, NoteKind};
use std::collections::{BTreeMap, BTreeSet};

use crate::provider_share::ProviderShare;
use crate::{RestoreServer, TargetFacts};

const UNREADABLE: &str = "the backup role could not read it";
const REFUSED: &str = "the server takes no hash of one";
const UNSET: &str = "the existing role has none";

/// The roles that get no password.
#[derive(Debug, Default)]
pub(crate) struct Passwordless {
    /// Each role, with the reason.
    reasons: BTreeMap<String, &'static str>,
    /// The roles that are created with the hash of a password.
    with_hashes: Vec<String>,
    /// The roles without which the application works.
    spare: BTreeSet<String>,
}

impl Passwordless {
    pub(super) async fn find(
        session: &Session,
        globals: &Globals,
        share: &ProviderShare,
        target: &TargetFacts,
    ) -> Result<Self, Fault> {
        let token_groups = target.provider.profile().token_groups;
        let with_tokens = globals
            .memberships
            .iter()
            .filter(|grant| token_groups.has(&grant.group));
        let with_tokens: BTreeSet<&String> = with_tokens.map(|grant| &grant.member).collect();
        let mut found = Self::default();
        let mut existing = BTreeSet::new();
        for role in &globals.roles {
            let name = role.name.clone();
            let had_password = role.password.is_some() || !globals.passwords;
            if !role.login || !had_password || with_tokens.contains(&name) || name == target.role {
                continue;
            }
            if !share.may_serve_application(&name) {
                found.spare.insert(name.clone());
            }
            if target.roles.contains(&name) {
                existing.insert(name);
            } else if !globals.passwords {
                found.reasons.insert(name, UNREADABLE);
            } else if !target.provider.profile().takes_password_hashes {
                found.reasons.insert(name, REFUSED);
            } else {
                found.with_hashes.push(name);
            }
        }
        if existing.is_empty() {
            return Ok(found);
        }
        let present = Globals::capture(session).await?;
        for role in present.roles {
            if present.passwords && role.password.is_none() && existing.contains(&role.name) {
                found.reasons.insert(role.name, UNSET);
            }
        }
        Ok(found)
    }

    /// Says why a role gets no password, if so.
    pub(super) fn explain(&self, role: &str) -> Option<&'static str> {
        self.reasons.get(role).copied()
    }

    /// Records that the server has refused the hashes.
    pub(crate) fn refuse_hashes(&mut self) {
        self.reasons
            .extend(self.with_hashes.drain(..).map(|role| (role, REFUSED)));
    }

    /// Says at a standby's start which roles its promotion would create without a password.
    pub(crate) fn announce(&self, notes: &Notes) {
        let roles: Vec<&String> = self
            .reasons
            .keys()
            .filter(|role| !self.spare.contains(*role))
            .collect();
        if !roles.is_empty() {
            notes.add(format!(
                "a promotion cannot give these roles their passwords, so create them with one on the standby's server: {}",
                list(&roles)
            ));
        }
    }

    /// Reports the roles that the server does not let in without a password. They must exist by now.
    /// Returns their names.
    pub(crate) async fn report_locked_out(
        &self,
        server: &RestoreServer,
        notes: &Notes,
    ) -> Result<Vec<String>, Fault> {
        let mut locked_out: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        for (role, why) in &self.reasons {
            if !self.spare.contains(role) && needs_password(server, role).await {
                locked_out.entry(why).or_default().push(role);
            }
        }
        for (why, roles) in &locked_out {
            let Some(first) = roles.first() else {
                continue;
            };
            let (subject, each) = match roles.len() {
                1 => ("role", ""),
                _ => ("roles", " and the same for the others"),
            };
            let what = format!(
                "{ACCESS}{subject} {} cannot log in without a password: {why}",
                list(roles)
            );
            let remedy = format!("ALTER ROLE {} PASSWORD '…';{each}", quote(first));
            notes
                .with_kind(NoteKind::Access)
                .problem(what, Some(&remedy))?;
        }
        Ok(locked_out.into_values().flatten().cloned().collect())
    }
}

/// Connects as a role, and leaves as soon as the server asks for a password.
async fn needs_password(server: &RestoreServer, role: &str) -> bool {
    let mut dsn = server.dsn().clone();
    role.clone_into(&mut dsn.user);
    dsn.password = None;
    dsn.password_file = None;
    match Session::connect(server.env(), &dsn, Purpose::Control).await {
        Ok(_) => false,
        Err(fault) => !is_past_login(&fault),
    }
}
