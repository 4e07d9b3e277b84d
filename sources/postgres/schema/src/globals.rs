//! Globals: the objects that belong to a server and not to a database. They are roles, memberships,
//! tablespaces and database settings.

mod capture;
mod database;
mod result_settings;
mod statements;

pub use database::{DatabaseFacts, Extension, GrantedPrivilege, LocaleFacts, StoredSetting};
pub use result_settings::{OwnerSettings, ResultSettings};
pub use statements::{grants, of_roles};

use serde::{Deserialize, Serialize};

/// A role.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRole {
    /// The role's name.
    pub name: String,
    /// `SUPERUSER`.
    pub superuser: bool,
    pub inherit: bool,
    /// `CREATEROLE`.
    pub create_role: bool,
    /// `CREATEDB`.
    pub create_database: bool,
    pub login: bool,
    pub replication: bool,
    /// `BYPASSRLS`.
    pub bypass_rls: bool,
    /// The maximum number of connections, or −1 for no limit.
    pub connection_limit: i32,
    /// The password hash, if the backup's role could read it.
    pub password: Option<String>,
    /// The password's expiry time.
    pub valid_until: Option<String>,
    /// The role's comment.
    pub comment: Option<String>,
    /// The role's settings for all databases.
    pub settings: Vec<StoredSetting>,
    /// The role's privileges on the server's parameters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameter_grants: Vec<ParameterGrant>,
}

/// A privilege on a parameter, from version 15 on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParameterGrant {
    /// The parameter's name.
    pub parameter: String,
    /// `SET` or `ALTER SYSTEM`.
    pub right: String,
    /// Whether the role may grant it to others.
    pub grantable: bool,
}

impl std::fmt::Debug for ServerRole {
    /// Omits the password hash, which must never reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Role")
            .field("name", &self.name)
            .field("has_password", &self.password.is_some())
            .finish_non_exhaustive()
    }
}

/// A role's membership in another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The group role.
    pub group: String,
    /// The member role.
    pub member: String,
    /// Whether the member may grant the group to others.
    pub admin: bool,
    /// Whether the member inherits the group's privileges. `None` before version 16, where the
    /// role's attribute decides.
    pub inherit: Option<bool>,
    /// Whether the member may `SET ROLE` to the group. `None` before version 16, where it always
    /// may.
    pub set: Option<bool>,
}

impl Membership {
    /// Returns whether the member can use the group's privileges. From version 16 on, a role's creator
    /// has a membership that only lets it administer the role.
    pub fn gives_access(&self) -> bool {
        self.inherit != Some(false) || self.set != Some(false)
    }
}

/// A tablespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tablespace {
    /// The tablespace's name.
    pub name: String,
    /// The tablespace's owner.
    pub owner: String,
    /// The tablespace's directory on the server.
    pub location: String,
    /// The tablespace's options, as `name=value`.
    pub options: Vec<StoredSetting>,
    /// The privileges on the tablespace.
    pub grants: Option<Vec<GrantedPrivilege>>,
    /// The tablespace's comment.
    pub comment: Option<String>,
}

/// A server's global objects, excluding PostgreSQL's built-in ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Globals {
    /// The roles, sorted by name.
    pub roles: Vec<ServerRole>,
    /// The memberships, sorted by group and member.
    pub memberships: Vec<Membership>,
    /// The tablespaces, sorted by name.
    pub tablespaces: Vec<Tablespace>,
    /// Whether passwords could be read.
    pub passwords: bool,
}

impl Globals {
    /// Removes the hashes of passwords, and the settings of applications and extensions.
    pub fn remove_secrets(&mut self) {
        for role in &mut self.roles {
            role.password = None;
            role.settings.retain(|setting| !setting.is_custom());
        }
        // No role has a password that is unknown, and would be missed.
        self.passwords = true;
    }
}

/// A statement that creates one global object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GlobalStatement {
    /// A description of the object, for messages. It never contains a password.
    pub name: String,
    /// The statement.
    pub sql: String,
    /// Whether it grants a privilege on a parameter, which a server may lack.
    pub is_of_parameter: bool,
}
