//! Finds what each role could do at the source and cannot do now, and why. It needs no server.

use holdfast_postgres_schema::globals::{Membership, ServerRole, StoredSetting};
use holdfast_postgres_server::identifier::quote;
use std::collections::{BTreeMap, BTreeSet};

use super::live::LiveDatabase;
use super::rights::{Access, ObjectKind, ObjectName, Privilege, Rights};
use super::roles::Powers;
use crate::provider_share::ProviderShare;

/// The settings with another value of which statements find other objects, or run as another role.
const VITAL_SETTINGS: [&str; 2] = ["role", "search_path"];

/// Why a role differs from the backup, from the most to the least serious.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Missing,
    NoLogin,
    Expired,
    /// The first role is not a member of the second.
    Membership(String, String),
    WasSuperuser,
    /// The objects belonged to the first role, and belong to the second.
    OtherOwner(String, String),
    NotGranted,
    RowSecurity,
    /// The role can do what it could not.
    Gained,
    /// A setting's name, and the statement that sets it.
    Setting(String, String),
}

/// What some roles lack for one cause.
#[derive(Debug, Default)]
pub(super) struct Effect {
    pub(super) roles: BTreeSet<String>,
    /// The references of the objects, by kind and privilege.
    pub(super) objects: BTreeMap<(ObjectKind, Privilege), BTreeSet<String>>,
}

/// A privilege that a role had in a way that the restore has left out.
#[derive(Debug)]
pub(super) struct DirectGrant {
    pub(super) role: String,
    pub(super) privilege: Privilege,
    pub(super) object: ObjectName,
    pub(super) reference: String,
}

impl DirectGrant {
    fn list<'a>(
        role: &'a str,
        privilege: Privilege,
        objects: &'a [Object<'_>],
    ) -> impl Iterator<Item = Self> + 'a {
        objects.iter().map(move |(object, reference)| Self {
            role: role.to_owned(),
            privilege,
            object: (*object).clone(),
            reference: (*reference).clone(),
        })
    }

    pub(super) fn revoke_statement(&self) -> String {
        let privilege = self.privilege.keyword();
        let kind = self.object.kind.keyword();
        format!(
            "REVOKE {privilege} ON {kind} {} FROM {};",
            self.reference,
            quote(&self.role)
        )
    }

    pub(super) fn statement(&self) -> String {
        let privilege = self.privilege.keyword();
        format!(
            "GRANT {privilege} ON {} {} TO {};",
            self.object.kind.keyword(),
            self.reference,
            quote(&self.role)
        )
    }
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Each effect with its cause. A cause that lies in grants concerns one role, which the key has too.
    pub(super) problems: BTreeMap<(Cause, Option<String>), Effect>,
    /// The differences that somebody has probably made on purpose.
    pub(super) remarks: BTreeMap<(Cause, Option<String>), Effect>,
    pub(super) direct_grants: Vec<DirectGrant>,
    /// What the provider grants in each new database, and the customer had revoked.
    pub(super) revocations: Vec<DirectGrant>,
    /// The settings that an existing role lacks.
    pub(super) missing_settings: Vec<(String, StoredSetting)>,
}

/// An object's name, and its reference for SQL.
pub(super) type Object<'a> = (&'a ObjectName, &'a String);

impl Differences {
    fn effect_of(&mut self, cause: Cause, role: &str) -> &mut Effect {
        let own = matches!(cause, Cause::NotGranted | Cause::Gained).then(|| role.to_owned());
        let effect = self.problems.entry((cause, own)).or_default();
        effect.roles.insert(role.to_owned());
        effect
    }

    pub(super) fn add_role(&mut self, cause: Cause, role: &str) {
        self.effect_of(cause, role);
    }

    pub(super) fn add(
        &mut self,
        cause: Cause,
        role: &str,
        privilege: Privilege,
        objects: &[Object<'_>],
    ) {
        let effect = self.effect_of(cause, role);
        for (name, reference) in objects {
            effect
                .objects
                .entry((name.kind, privilege))
                .or_default()
                .insert((*reference).clone());
        }
    }
}

/// A backup's access, and that of the database that was restored from it.
pub(super) struct Comparison<'a> {
    pub(super) backup: &'a Access,
    pub(super) live: &'a LiveDatabase,
    /// The roles that the database names, and their members.
    pub(super) users: &'a BTreeSet<String>,
    pub(super) share: &'a ProviderShare,
    /// Whether the user has allowed roles to be missing.
    pub(super) may_lack_roles: bool,
    /// Whether the server has had these roles all along. Whatever has happened to them since the backup is
    /// then no fault of the restore.
    pub(super) roles_have_moved_on: bool,
}

/// The rights that some objects had and have. Most objects of a database share them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RightsPair<'a> {
    kind: ObjectKind,
    /// Whether the server or the provider chooses the object's owner.
    is_given: bool,
    old: &'a Rights,
    new: &'a Rights,
}

/// The powers of one role.
struct Subject<'a> {
    name: &'a str,
    old: Powers,
    new: Powers,
    /// Those of the old ones that neither the provider nor the database's ownership gave.
    own: Powers,
}

impl Comparison<'_> {
    pub(super) fn compare(&self) -> Differences {
        let mut differences = Differences::default();
        let subjects = self.list_subjects();
        for role in &subjects {
            self.compare_role(role, &mut differences);
        }
        if self.roles_have_moved_on {
            differences.remarks.append(&mut differences.problems);
            differences.missing_settings.clear();
        }
        let pairs = self.pair_rights();
        for role in subjects {
            if self.live.access.roles.role(&role.name).is_some() {
                let subject = self.find_powers(&role.name);
                for (pair, objects) in &pairs {
                    self.compare_objects(&subject, pair, objects, &mut differences);
                }
            }
        }
        differences
    }

    /// Lists the roles as which the application's statements run.
    fn list_subjects(&self) -> Vec<&ServerRole> {
        let graph = &self.backup.roles;
        let mut assumed = BTreeSet::new();
        for user in self
            .users
            .iter()
            .filter(|user| self.share.may_serve_application(user))
        {
            let grants = graph.memberships_of(user).iter();
            assumed.extend(
                grants
                    .filter(|grant| !graph.is_inherited(grant))
                    .map(|grant| &grant.group),
            );
        }
        let is_subject = |role: &&ServerRole| {
            let is_customers = self.share.may_serve_application(&role.name)
                && (role.login || assumed.contains(&role.name));
            is_customers || self.share.profile().application_roles.has(&role.name)
        };
        self.users
            .iter()
            .filter_map(|user| graph.role(user))
            .filter(is_subject)
            .collect()
    }

    /// Compares how a role logs in, its memberships and its settings.
    fn compare_role(&self, old: &ServerRole, differences: &mut Differences) {
        let name = old.name.as_str();
        if self.share.has_role(name) {
            return;
        }
        let graph = &self.live.access.roles;
        let Some(new) = graph.role(name) else {
            if !self.may_lack_roles {
                differences.add_role(Cause::Missing, name);
            }
            return;
        };
        if old.login && old.connection_limit != 0 && (!new.login || new.connection_limit == 0) {
            differences.add_role(Cause::NoLogin, name);
        }
        if old.login && self.live.expired_roles.contains(name) && old.valid_until != new.valid_until
        {
            differences.add_role(Cause::Expired, name);
        }
        for grant in self.backup.roles.memberships_of(name) {
            // An inherited membership only matters for what it allows, which the objects show.
            let is_assumed =
                !self.backup.roles.is_inherited(grant) && self.users.contains(&grant.group);
            let is_kept = graph
                .memberships_of(name)
                .iter()
                .any(|kept| kept.group == grant.group);
            if is_assumed && !is_kept && !new.superuser && !self.is_left_out(&grant.group) {
                differences.add_role(
                    Cause::Membership(name.to_owned(), grant.group.clone()),
                    name,
                );
            }
        }
        for setting in old
            .settings
            .iter()
            .filter(|setting| !self.share.has_setting(setting))
        {
            let of_database = self
                .live
                .settings
                .iter()
                .filter(|(role, _)| role.as_deref() == Some(name));
            let mut present = of_database.map(|(_, setting)| setting);
            if present.any(|present| present.name == setting.name) {
                continue;
            }
            match new
                .settings
                .iter()
                .find(|present| present.name == setting.name)
            {
                None => differences
                    .missing_settings
                    .push((name.to_owned(), setting.clone())),
                Some(present) if present == setting => {}
                Some(_) => {
                    let statement =
                        format!("ALTER ROLE {} SET {}", quote(name), setting.assignment());
                    let cause = Cause::Setting(setting.name.clone(), statement);
                    if VITAL_SETTINGS.contains(&setting.name.as_str()) {
                        differences.add_role(cause, name);
                    } else {
                        differences
                            .remarks
                            .entry((cause, None))
                            .or_default()
                            .roles
                            .insert(name.to_owned());
                    }
                }
            }
        }
    }

    /// Returns whether a role of the backup is absent by design.
    fn is_left_out(&self, role: &str) -> bool {
        let is_missing = !role.starts_with("pg_") && self.live.access.roles.role(role).is_none();
        self.share.has_role(role) || self.may_lack_roles && is_missing
    }

    fn pair_rights(&self) -> BTreeMap<RightsPair<'_>, Vec<Object<'_>>> {
        let mut pairs: BTreeMap<RightsPair<'_>, Vec<Object<'_>>> = BTreeMap::new();
        for (name, old) in &self.backup.objects {
            // The restore has reported an object that is missing, or was told to leave it out.
            let (Some(new), Some(reference)) = (
                self.live.access.objects.get(name),
                self.live.references.get(name),
            ) else {
                continue;
            };
            let is_given = name.kind == ObjectKind::Database || name.is_public_schema();
            // The provider decides who may use the objects that it has made again.
            if !is_given && old.owner == new.owner && self.share.is_staff(&new.owner) {
                continue;
            }
            let pair = RightsPair {
                kind: name.kind,
                is_given,
                old,
                new,
            };
            pairs.entry(pair).or_default().push((name, reference));
        }
        pairs
    }

    fn find_powers<'a>(&self, name: &'a str) -> Subject<'a> {
        let live = &self.live.access;
        let graph = if self.roles_have_moved_on {
            &live.roles
        } else {
            &self.backup.roles
        };
        let is_present = |group: &str| !self.is_left_out(group) || self.share.has_role(group);
        let mut old = graph.find_powers(name, &self.backup.database_owner);
        old.roles.retain(|group| is_present(group));
        Subject {
            name,
            old,
            new: live.roles.find_powers(name, &live.database_owner),
            own: graph.find_powers_through(name, |group| !self.is_left_out(group)),
        }
    }

    fn compare_objects(
        &self,
        subject: &Subject<'_>,
        pair: &RightsPair<'_>,
        objects: &[Object<'_>],
        differences: &mut Differences,
    ) {
        let RightsPair {
            kind,
            is_given,
            old,
            new,
        } = *pair;
        let has_lost_owner = self.is_left_out(&old.owner) && !self.share.has_role(&old.owner);
        // Nobody misses the ownership of what only the provider could alter.
        let ownership = (!is_given && !self.share.is_staff(&old.owner) && !has_lost_owner)
            .then_some(Privilege::Own);
        for privilege in kind.grantable().iter().copied().chain(ownership) {
            let could = subject.old.allow(kind, old, privilege);
            let can = subject.new.allow(kind, new, privilege);
            if could && !can {
                match self.find_cause(subject, pair, privilege) {
                    Some(cause) => differences.add(cause, subject.name, privilege, objects),
                    None => differences.direct_grants.extend(DirectGrant::list(
                        subject.name,
                        privilege,
                        objects,
                    )),
                }
            }
            let is_providers_default =
                kind == ObjectKind::Schema && self.share.has_role(subject.name);
            if can && !could && is_providers_default {
                differences
                    .revocations
                    .extend(DirectGrant::list(subject.name, privilege, objects));
            }
            let is_newly_granted =
                can && !could && old.owner == new.owner && !subject.new.allow(kind, old, privilege);
            if is_newly_granted && kind == ObjectKind::Table {
                differences.add(Cause::Gained, subject.name, privilege, objects);
            }
        }
        let reads = subject.new.allow(kind, new, Privilege::Select);
        let has_lost_bypass = subject.old.bypasses_row_security && !subject.new.see_all_rows(new);
        if new.has_row_security && reads && has_lost_bypass && !self.share.is_staff(&old.owner) {
            differences.add(Cause::RowSecurity, subject.name, Privilege::Select, objects);
        }
    }

    /// Says why a role has lost a privilege. Returns `None` if the restore is to grant it directly.
    fn find_cause(
        &self,
        subject: &Subject<'_>,
        pair: &RightsPair<'_>,
        privilege: Privilege,
    ) -> Option<Cause> {
        let RightsPair {
            kind,
            is_given,
            old,
            new,
        } = *pair;
        let was_its_own = subject.own.allow(kind, old, privilege);
        if was_its_own && subject.own.allow(kind, new, privilege) {
            if let Some(grant) = self.find_lost_membership(subject, pair, privilege) {
                return Some(Cause::Membership(grant.member.clone(), grant.group.clone()));
            }
            if subject.old.is_superuser && !is_given {
                return Some(Cause::WasSuperuser);
            }
        }
        if privilege != Privilege::Own && (is_given || !was_its_own) {
            return None;
        }
        if old.owner == new.owner {
            return Some(Cause::NotGranted);
        }
        Some(Cause::OtherOwner(old.owner.clone(), new.owner.clone()))
    }

    /// Finds a membership that the server lacks, and that would give a role a privilege.
    fn find_lost_membership(
        &self,
        subject: &Subject<'_>,
        pair: &RightsPair<'_>,
        privilege: Privilege,
    ) -> Option<&Membership> {
        let graph = &self.backup.roles;
        let mut grants = subject
            .new
            .roles
            .iter()
            .flat_map(|member| graph.memberships_of(member));
        grants.find(|grant| {
            subject.own.roles.contains(&grant.group)
                && !subject.new.roles.contains(&grant.group)
                && Powers {
                    is_superuser: false,
                    ..graph.find_powers_through(&grant.group, |_| true)
                }
                .allow(pair.kind, pair.new, privilege)
        })
    }
}
