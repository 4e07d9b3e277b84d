//! The roles of a server, and whose privileges each of them can use.

use holdfast_postgres_schema::globals::{Globals, Membership, ServerRole};
use std::collections::{BTreeMap, BTreeSet};

use super::rights::{ObjectKind, Privilege, Rights};

/// The role whose only member is the owner of the session's database.
pub(super) const DATABASE_OWNER: &str = "pg_database_owner";

/// A server's roles and memberships.
#[derive(Debug)]
pub(super) struct RoleGraph {
    roles: BTreeMap<String, ServerRole>,
    /// The memberships that give access, by member.
    memberships: BTreeMap<String, Vec<Membership>>,
}

/// What one role can use without `SET ROLE`.
#[derive(Debug, Default)]
pub(super) struct Powers {
    pub(super) is_superuser: bool,
    pub(super) bypasses_row_security: bool,
    /// The role itself, and those whose privileges it inherits.
    pub(super) roles: BTreeSet<String>,
}

impl RoleGraph {
    pub(super) fn new(globals: &Globals) -> Self {
        let mut memberships: BTreeMap<String, Vec<Membership>> = BTreeMap::new();
        for grant in globals
            .memberships
            .iter()
            .filter(|grant| grant.gives_access())
        {
            memberships
                .entry(grant.member.clone())
                .or_default()
                .push(grant.clone());
        }
        Self {
            roles: globals
                .roles
                .iter()
                .map(|role| (role.name.clone(), role.clone()))
                .collect(),
            memberships,
        }
    }

    pub(super) fn role(&self, name: &str) -> Option<&ServerRole> {
        self.roles.get(name)
    }

    pub(super) fn memberships_of(&self, member: &str) -> &[Membership] {
        self.memberships.get(member).map_or(&[], Vec::as_slice)
    }

    /// Before version 16, the member's attribute decides for all its memberships.
    pub(super) fn is_inherited(&self, grant: &Membership) -> bool {
        grant
            .inherit
            .unwrap_or_else(|| self.role(&grant.member).is_none_or(|member| member.inherit))
    }

    pub(super) fn find_powers(&self, role: &str, database_owner: &str) -> Powers {
        let mut powers = self.find_powers_through(role, |_| true);
        if powers.roles.contains(database_owner) {
            powers.roles.insert(DATABASE_OWNER.to_owned());
        }
        powers
    }

    /// Finds the powers that a role has through some groups alone.
    pub(super) fn find_powers_through(
        &self,
        role: &str,
        is_counted: impl Fn(&str) -> bool,
    ) -> Powers {
        let mut powers = Powers::default();
        if let Some(role) = self.role(role) {
            powers.is_superuser = role.superuser;
            powers.bypasses_row_security = role.superuser || role.bypass_rls;
        }
        let mut open = vec![role];
        while let Some(member) = open.pop() {
            if powers.roles.insert(member.to_owned()) {
                let grants = self.memberships_of(member).iter();
                let inherited =
                    grants.filter(|grant| self.is_inherited(grant) && is_counted(&grant.group));
                open.extend(inherited.map(|grant| grant.group.as_str()));
            }
        }
        powers
    }
}

impl Powers {
    pub(super) fn allow(&self, kind: ObjectKind, rights: &Rights, privilege: Privilege) -> bool {
        if self.is_superuser {
            return true;
        }
        if privilege == Privilege::Own {
            return self.roles.contains(&rights.owner);
        }
        let reads_all = self.roles.contains("pg_read_all_data");
        let writes_all = self.roles.contains("pg_write_all_data");
        let is_built_in = match (kind, privilege) {
            (ObjectKind::Schema, Privilege::Usage) => reads_all || writes_all,
            (ObjectKind::Table, Privilege::Select) => reads_all,
            // That role may update every sequence, which is enough for `nextval`.
            (ObjectKind::Table, Privilege::Insert | Privilege::Update | Privilege::Delete)
            | (ObjectKind::Sequence, Privilege::Usage) => writes_all,
            _ => false,
        };
        is_built_in
            || rights.grants.iter().any(|(grantee, granted)| {
                *granted == privilege
                    && grantee
                        .as_ref()
                        .is_none_or(|role| self.roles.contains(role))
            })
    }

    /// Returns whether no policy limits the rows that the role sees in a table.
    pub(super) fn see_all_rows(&self, rights: &Rights) -> bool {
        self.bypasses_row_security
            || self.roles.contains(&rights.owner) && !rights.forces_row_security
    }
}
