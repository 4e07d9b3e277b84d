//! Takes the provider's share out of a backup's roles, and out of a database's properties.

use holdfast_postgres_schema::globals::{DatabaseFacts, Globals, GrantedPrivilege, StoredSetting};
use std::collections::BTreeSet;

use super::ProviderShare;
use crate::TargetFacts;

impl ProviderShare {
    /// Removes the provider's roles, tablespaces and settings. A membership stays if the target has the
    /// provider's role too.
    ///
    /// The roles as which the application runs stay if `policy_roles` or a membership needs them, because
    /// row security would otherwise be lost. Nobody can log in as one.
    pub(crate) fn remove_from_globals(
        &self,
        globals: &mut Globals,
        policy_roles: &BTreeSet<String>,
        present: &BTreeSet<String>,
    ) {
        let profile = self.profile();
        let mut needed = policy_roles.clone();
        for grant in &globals.memberships {
            if !self.has_role(&grant.member) && !self.is_admin(&grant.member) {
                needed.insert(grant.group.clone());
            }
        }
        needed.retain(|role| profile.application_roles.has(role));
        let stays = |role: &String| !self.has_role(role) || needed.contains(role);
        globals.roles.retain(|role| stays(&role.name));
        let exists = |role: &String| stays(role) || present.contains(role);
        globals.memberships.retain(|grant| {
            let is_among_providers = self.has_role(&grant.group) && self.has_role(&grant.member);
            exists(&grant.group) && exists(&grant.member) && !is_among_providers
        });
        globals
            .tablespaces
            .retain(|tablespace| !profile.tablespaces.has(&tablespace.name));
        for role in &mut globals.roles {
            role.settings.retain(|setting| !self.has_setting(setting));
        }
    }

    pub(crate) fn has_setting(&self, setting: &StoredSetting) -> bool {
        self.profile().settings.has(&setting.name)
    }

    /// Removes the provider's settings. The restoring role replaces an owner that is the provider's,
    /// unless it may act as that owner.
    pub(crate) fn remove_from_database(&self, facts: &mut DatabaseFacts, target: &TargetFacts) {
        facts.settings.retain(|(role, setting)| {
            let is_of_staff = role.as_deref().is_some_and(|role| self.is_staff(role));
            !is_of_staff && !self.has_setting(setting)
        });
        if self.is_out_of_reach(&facts.owner, target) {
            change_owner(facts, &target.role);
        }
    }
}

/// Gives a database another owner, with all of an owner's privileges.
pub(crate) fn change_owner(facts: &mut DatabaseFacts, owner: &str) {
    if facts.owner == owner {
        return;
    }
    owner.clone_into(&mut facts.owner);
    if let Some(grants) = &mut facts.grants {
        grants.extend(
            ["CONNECT", "CREATE", "TEMPORARY"].map(|right| GrantedPrivilege {
                grantee: Some(owner.to_owned()),
                right: right.to_owned(),
                grantable: false,
            }),
        );
    }
}

#[cfg(test)]
mod tests {
    use holdfast_postgres_server::provider::Provider;

    use super::super::tests::{build_globals, build_share};
    use super::*;

    #[test]
    fn of_the_providers_roles_only_those_of_policies_are_created_elsewhere() {
        let roles = [
            "anon",
            "authenticated",
            "authenticator",
            "postgres",
            "report",
        ];
        let grants = [
            ("anon", "authenticator"),
            ("anon", "postgres"),
            ("authenticated", "postgres"),
        ];
        let mut globals = build_globals(&roles, &["supabase_admin"], &grants);
        let share = build_share(Provider::Supabase, &globals, &["postgres"]);
        let of_policies = ["authenticated".to_owned(), "authenticator".to_owned()].into();
        share.remove_from_globals(&mut globals, &of_policies, &BTreeSet::new());
        let names: Vec<&str> = globals
            .roles
            .iter()
            .map(|role| role.name.as_str())
            .collect();
        assert_eq!(names, ["authenticated", "postgres", "report"]);
        assert_eq!(globals.memberships.len(), 1);
    }
}
