//! The privileges on a database's objects.

use std::collections::{BTreeMap, BTreeSet};

use super::roles::RoleGraph;

/// The kinds of objects that an application uses, from the most to the least vital.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObjectKind {
    Database,
    Schema,
    /// A table or a view.
    Table,
    Sequence,
    /// A function or a procedure.
    Routine,
}

/// What a role may do with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Privilege {
    Connect,
    Usage,
    Select,
    Insert,
    Update,
    Delete,
    Truncate,
    Execute,
    Create,
    Temporary,
    /// To act as the owner, as a migration does. No grant gives it.
    Own,
}

impl Privilege {
    /// Returns its word in a `GRANT`.
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Connect => "CONNECT",
            Self::Usage => "USAGE",
            Self::Select => "SELECT",
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Truncate => "TRUNCATE",
            Self::Execute => "EXECUTE",
            Self::Create => "CREATE",
            Self::Temporary => "TEMPORARY",
            Self::Own => "OWNER",
        }
    }
}

impl ObjectKind {
    /// Returns its word in a `GRANT`.
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Database => "DATABASE",
            Self::Schema => "SCHEMA",
            Self::Table => "TABLE",
            Self::Sequence => "SEQUENCE",
            Self::Routine => "ROUTINE",
        }
    }

    /// Returns the privileges that a `GRANT` gives on it, as far as applications need them.
    pub(super) fn grantable(self) -> &'static [Privilege] {
        use Privilege::{
            Connect, Create, Delete, Execute, Insert, Select, Temporary, Truncate, Update, Usage,
        };
        match self {
            Self::Database => &[Connect, Create, Temporary],
            Self::Schema => &[Usage, Create],
            Self::Table => &[Select, Insert, Update, Delete, Truncate],
            Self::Sequence => &[Usage],
            Self::Routine => &[Execute],
        }
    }

    /// Returns the privileges that a word of a `GRANT` stands for.
    pub(super) fn read_privileges(self, word: &str) -> impl Iterator<Item = Privilege> {
        let grantable = self.grantable().iter().copied();
        grantable.filter(move |privilege| word == "ALL" || word == privilege.keyword())
    }
}

/// Identifies an object in the backup and on the server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectName {
    pub(super) kind: ObjectKind,
    /// Empty for the database and for a schema.
    pub(super) schema: String,
    /// Empty for the database. A routine's has its argument types.
    pub(super) name: String,
}

impl ObjectName {
    pub(super) fn of_database() -> Self {
        Self {
            kind: ObjectKind::Database,
            schema: String::new(),
            name: String::new(),
        }
    }

    pub(super) fn of_public_schema() -> Self {
        Self {
            kind: ObjectKind::Schema,
            schema: String::new(),
            name: "public".to_owned(),
        }
    }

    pub(super) fn is_public_schema(&self) -> bool {
        self.kind == ObjectKind::Schema && self.name == "public"
    }
}

/// The owner of an object, and the grants on it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rights {
    pub(super) owner: String,
    /// Each grantee with a privilege. `None` is `PUBLIC`.
    pub(super) grants: BTreeSet<(Option<String>, Privilege)>,
    pub(super) has_row_security: bool,
    /// Whether row security applies to the owner too.
    pub(super) forces_row_security: bool,
}

impl Rights {
    /// Returns the rights on a new object.
    pub(super) fn new(kind: ObjectKind, owner: &str) -> Self {
        let of_owner = kind
            .grantable()
            .iter()
            .map(|privilege| (Some(owner.to_owned()), *privilege));
        let public: &[Privilege] = match kind {
            ObjectKind::Database => &[Privilege::Connect, Privilege::Temporary],
            ObjectKind::Routine => &[Privilege::Execute],
            ObjectKind::Schema | ObjectKind::Table | ObjectKind::Sequence => &[],
        };
        Self {
            owner: owner.to_owned(),
            grants: of_owner
                .chain(public.iter().map(|privilege| (None, *privilege)))
                .collect(),
            has_row_security: false,
            forces_row_security: false,
        }
    }
}

/// Who may do what in one database.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) roles: RoleGraph,
    pub(super) database_owner: String,
    pub(super) objects: BTreeMap<ObjectName, Rights>,
}

impl Access {
    pub(super) fn allows(&self, role: &str, object: &ObjectName, privilege: Privilege) -> bool {
        let powers = self.roles.find_powers(role, &self.database_owner);
        let rights = self.objects.get(object);
        rights.is_some_and(|rights| powers.allow(object.kind, rights, privilege))
    }
}
