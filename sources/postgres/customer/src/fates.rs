//! Decides what a copy does with each row.
//!
//! | row | fate |
//! |---|---|
//! | the customer's | is copied |
//! | a member of the customer, and the private data of one who has no other customer | is copied |
//! | one for all customers, such as a template without an account | is copied |
//! | any other that these refer to, such as a country | is copied, unless it is a stranger |
//! | an internal note that none of the customer's people wrote, with its replies and attachments | is left out |
//! | a stranger: another customer's row, another person, or the private data of either | is a null, or a placeholder |

use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::binding::PLACEHOLDERS;
use crate::link_map::{Link, LinkId, LinkMap, LinkOrigin, LinkRank, TableId, TableKind, TargetId};
use crate::owners::{KeyId, Owner, OwnerGraph, RowFacts};
use crate::people::MAX_TENANT_DEPTH;
use crate::tables::TableScope;
use crate::vocabulary::is_note_table;

/// The number of links over which a row can be a person's data. It also ends a cycle.
const MAX_PERSONAL_DEPTH: usize = 8;

/// Why a copy has a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CopyReason {
    Own,
    /// It is one of the customer's people, or their data.
    Personal,
    Shared,
    Needed,
    Placeholder,
}

/// How a row arrives in a copy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowFate {
    pub(crate) reason: CopyReason,
    /// Whether its secrets are those of this customer alone.
    pub(crate) has_own_secrets: bool,
    /// Whether it refers to a person who is not the customer's.
    pub(crate) names_stranger: bool,
    /// The columns in which it has a secret, although they are not named like one.
    pub(crate) hidden_secrets: Box<[usize]>,
    /// The links that become null, because they lead to strangers.
    pub(crate) cuts: SmallVec<LinkId, 2>,
    /// For a placeholder, the targets by which the copy refers to it.
    pub(crate) targets: SmallVec<TargetId, 2>,
}

impl RowFate {
    /// Returns the fate of a row that is copied only because its whole table is.
    pub(crate) fn of_whole_table() -> Self {
        Self::new(CopyReason::Needed)
    }

    fn new(reason: CopyReason) -> Self {
        Self {
            reason,
            has_own_secrets: false,
            names_stranger: false,
            hidden_secrets: Box::default(),
            cuts: SmallVec::new(),
            targets: SmallVec::new(),
        }
    }
}

/// Whose private data a row is. The later ones outweigh the earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Nobody,
    /// A person of this customer alone.
    Member,
    /// A person of this customer, and of another.
    CommonMember,
    Stranger,
}

/// Why the rows that refer to a key may matter to a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lead {
    /// They may say which customers a person belongs to.
    Person,
    /// The user may have attached them.
    Needed,
    /// They may be shared or personal too.
    Carried,
}

/// The fates of the rows that a graph has.
#[derive(Debug, Default)]
pub(crate) struct Fates {
    pub(crate) rows: HashMap<RowFacts, RowFate>,
    /// The keys whose rows must be read before the fates are final.
    pub(crate) missing: BTreeSet<KeyId>,
    pub(crate) leads: BTreeMap<KeyId, Lead>,
    /// The rows that stay out because they may be about their people's other customers, by their links to those people.
    pub(crate) common: BTreeMap<LinkId, u64>,
    /// The number of each table's rows that stay out because they are internal.
    pub(crate) internal: BTreeMap<TableId, u64>,
}

impl LinkMap {
    /// Lists the columns that a null in a link takes. It is empty if the link needs a parent.
    pub(crate) fn list_cut_columns(&self, link: &Link) -> Vec<usize> {
        let own = &self.tables.all[link.table];
        let is_free = |column: &usize| {
            let mut others = self
                .list_links(link.table)
                .filter(|(_, other)| other.columns != link.columns);
            let mut targets = self.roles[link.table].targets.iter();
            own.columns[*column].allows_null
                && !others.any(|(_, other)| other.columns.contains(column))
                && !targets.any(|target| self.targets[*target].columns.contains(column))
        };
        link.columns.iter().copied().filter(is_free).collect()
    }

    /// Whether the rows that refer to a key by a link may come with a copy, or tell something about the key's row.
    pub(crate) fn is_followed(&self, link: &Link, lead: Lead) -> bool {
        let may_be_carried = !self.roles[link.table].is_always_owned && !self.is_shared(link.table);
        link.is_membership
            || lead >= Lead::Needed && link.attaches()
            || lead == Lead::Carried && may_be_carried && (link.is_personal || link.decides())
    }
}

/// One pass over a solved graph.
struct Judge<'a> {
    graph: &'a OwnerGraph,
    map: &'a LinkMap,
    by_key: HashMap<KeyId, SmallVec<&'a RowFacts, 1>>,
    /// The rows without an owner that refer to each key.
    followers: HashMap<KeyId, Vec<&'a RowFacts>>,
    /// Each person's memberships.
    memberships: HashMap<KeyId, Vec<&'a RowFacts>>,
    /// The keys of the tenants that the named rows belong to.
    own_tenants: BTreeSet<KeyId>,
    internal_rows: HashSet<&'a RowFacts>,
    fates: Fates,
}

impl Fates {
    /// Blocking.
    pub(crate) fn decide(graph: &OwnerGraph) -> Self {
        let mut judge = Judge::new(graph);
        judge.find_own_tenants();
        judge.find_internal_rows();
        let needs_placeholders = judge.choose_rows();
        judge.add_placeholders(needs_placeholders);
        judge.count_common();
        judge.fates
    }
}

impl<'a> Judge<'a> {
    fn new(graph: &'a OwnerGraph) -> Self {
        let mut judge = Self {
            graph,
            map: &graph.map,
            by_key: HashMap::new(),
            followers: HashMap::new(),
            memberships: HashMap::new(),
            own_tenants: BTreeSet::new(),
            internal_rows: HashSet::new(),
            fates: Fates::default(),
        };
        for row in graph.rows.keys() {
            let owner = graph.judge_facts(row);
            for key in &row.keys {
                judge.by_key.entry(*key).or_default().push(row);
            }
            for (link, key) in &row.references {
                if owner == Owner::Nobody {
                    judge.followers.entry(*key).or_default().push(row);
                }
                if graph.map.links[*link].is_membership {
                    judge.memberships.entry(*key).or_default().push(row);
                }
            }
        }
        judge
    }

    fn find_kind(&self, key: KeyId) -> TableKind {
        self.map.roles[self.map.targets[self.graph.key(key).target].table].kind
    }

    /// Returns the rows with a key, and asks for them if they were not looked for.
    fn find_rows(&mut self, key: KeyId) -> SmallVec<&'a RowFacts, 1> {
        if !self.graph.is_searched(key) {
            self.fates.missing.insert(key);
        }
        self.by_key.get(&key).cloned().unwrap_or_default()
    }

    fn add_lead(&mut self, key: KeyId, lead: Lead) {
        let known = self.fates.leads.entry(key).or_insert(lead);
        *known = lead.max(*known);
    }

    fn find_own_tenants(&mut self) {
        let mut pending: Vec<_> = self.graph.rows.keys().filter(|row| row.is_named).collect();
        while let Some(row) = pending.pop() {
            for (_, key) in &row.references {
                if self.find_kind(*key) == TableKind::Tenants && self.own_tenants.insert(*key) {
                    let tenants = self.find_rows(*key);
                    self.own_tenants
                        .extend(tenants.iter().flat_map(|tenant| &tenant.keys));
                    pending.extend(tenants);
                }
            }
        }
    }

    /// Says whose tenant a row without an owner is a part of.
    fn find_tenant(&mut self, row: &RowFacts, depth: usize) -> Owner {
        let mut owner = Owner::Nobody;
        if depth == 0 {
            return owner;
        }
        for (link, key) in &row.references {
            match self.find_kind(*key) {
                TableKind::Tenants if self.own_tenants.contains(key) => {
                    owner = owner.join(Owner::Customer)
                }
                TableKind::Tenants => owner = owner.join(Owner::Another),
                TableKind::Things if self.map.is_required(&self.map.links[*link]) => {
                    for parent in self.find_rows(*key) {
                        owner = owner.join(self.find_tenant(parent, depth - 1));
                    }
                }
                _ => {}
            }
        }
        owner
    }

    /// Returns the customers that a person belongs to. The members of the customer's tenant count as its own.
    fn find_customers(&mut self, person: &RowFacts) -> Owner {
        let mut customers = self.graph.judge_facts(person);
        if customers != Owner::Nobody {
            return customers;
        }
        for key in &person.keys {
            self.add_lead(*key, Lead::Person);
            for membership in self.memberships.get(key).cloned().unwrap_or_default() {
                customers = customers.join(match self.graph.judge_facts(membership) {
                    Owner::Nobody => self.find_tenant(membership, MAX_TENANT_DEPTH),
                    owner => owner,
                });
            }
        }
        customers
    }

    fn find_holder(&mut self, row: &RowFacts, depth: usize) -> Holder {
        let is_other_tenant = |judge: &Self, key: &KeyId| {
            judge.find_kind(*key) == TableKind::Tenants && !judge.own_tenants.contains(key)
        };
        match self.map.roles[row.table].kind {
            TableKind::People => {
                return match self.find_customers(row) {
                    Owner::Customer => Holder::Member,
                    Owner::Disputed if self.graph.judge_facts(row) == Owner::Nobody => {
                        Holder::CommonMember
                    }
                    _ => Holder::Stranger,
                };
            }
            TableKind::Tenants if row.keys.iter().any(|key| is_other_tenant(self, key)) => {
                return Holder::Stranger;
            }
            TableKind::Tenants => return Holder::Nobody,
            TableKind::Things | TableKind::PersonalData => {}
        }
        let is_ownerless = self.graph.judge_facts(row) == Owner::Nobody;
        if is_ownerless
            && matches!(
                self.find_tenant(row, MAX_TENANT_DEPTH),
                Owner::Another | Owner::Disputed
            )
        {
            return Holder::Stranger;
        }
        let mut holder = Holder::Nobody;
        for (link, key) in &row.references {
            let kind = self.find_kind(*key);
            if self.map.links[*link].is_personal
                && matches!(kind, TableKind::People | TableKind::PersonalData)
                && depth < MAX_PERSONAL_DEPTH
            {
                let parents = self.find_rows(*key);
                let is_none = self
                    .graph
                    .key(*key)
                    .list_values()
                    .all(|value| PLACEHOLDERS.contains(&value));
                let missing = if is_none {
                    Holder::Nobody
                } else {
                    Holder::Stranger
                };
                let holders = parents
                    .into_iter()
                    .map(|parent| self.find_holder(parent, depth + 1));
                holder = holder.max(holders.max().unwrap_or(missing));
            }
        }
        holder
    }

    /// Whether one of the people that a row names is the customer's.
    fn names_member(&mut self, row: &RowFacts) -> bool {
        row.references.iter().any(|(_, key)| {
            self.find_kind(*key) == TableKind::People
                && self
                    .find_rows(*key)
                    .into_iter()
                    .any(|person| self.find_customers(person).has_customer())
        })
    }

    /// A customer's own people write internal notes too, and those are the customer's.
    fn find_internal_rows(&mut self) {
        let graph = self.graph;
        let mut pending: Vec<_> = graph
            .rows
            .keys()
            .filter(|row| row.is_marked_internal)
            .collect();
        pending.retain(|row| graph.judge_facts(row) == Owner::Customer && !self.names_member(row));
        if pending.is_empty() {
            return;
        }
        let mut parts: HashMap<KeyId, Vec<&RowFacts>> = HashMap::new();
        for row in graph.rows.keys() {
            // A ticket is no part of its `last_message_id`.
            let is_note = is_note_table(&self.map.tables.all[row.table].name.name);
            for (link, key) in &row.references {
                let rank = self.map.links[*link].rank;
                if rank == LinkRank::First || rank == LinkRank::Second && is_note {
                    parts.entry(*key).or_default().push(row);
                }
            }
        }
        while let Some(row) = pending.pop() {
            if self.internal_rows.insert(row) {
                *self.fates.internal.entry(row.table).or_default() += graph.rows[row];
                pending.extend(
                    row.keys
                        .iter()
                        .filter_map(|key| parts.remove(key))
                        .flatten(),
                );
            }
        }
    }

    fn is_internal(&self, row: &RowFacts) -> bool {
        self.map.is_internal(row.table) || self.internal_rows.contains(row)
    }

    fn is_stranger(&mut self, row: &RowFacts) -> bool {
        match self.graph.judge_facts(row) {
            _ if self.map.tables.all[row.table].scope == TableScope::Whole => false,
            _ if self.is_internal(row) => true,
            Owner::Customer => false,
            Owner::Another | Owner::Disputed => true,
            Owner::Nobody => self.find_holder(row, 0) == Holder::Stranger,
        }
    }

    /// Whether a row refers to a person of another customer, and so is not for everybody.
    fn has_foreign_author(&mut self, row: &RowFacts) -> bool {
        row.references.iter().any(|(link, key)| {
            self.map.links[*link].origin != LinkOrigin::StoppedKey
                && self.find_kind(*key) == TableKind::People
                && self
                    .find_rows(*key)
                    .into_iter()
                    .any(|person| self.find_customers(person) == Owner::Another)
        })
    }

    /// Whether a row is about something that is gone, and that may have been any customer's.
    fn has_lost_subject(&mut self, row: &RowFacts) -> bool {
        row.references.iter().any(|(link, key)| {
            let mut values = self.graph.key(*key).list_values();
            self.map.links[*link].decides()
                && !values.all(|value| PLACEHOLDERS.contains(&value))
                && self.find_rows(*key).is_empty()
        })
    }

    fn find_reason_of(&self, key: KeyId) -> Option<CopyReason> {
        let rows = self.by_key.get(&key).into_iter().flatten();
        rows.filter_map(|row| Some(self.fates.rows.get(*row)?.reason))
            .min()
    }

    /// Says why a copy has a row that belongs to no customer, even if none of its rows refers to it.
    fn find_reason(&mut self, row: &RowFacts) -> Option<CopyReason> {
        let map = self.map;
        let holder = self.find_holder(row, 0);
        let is_person = map.roles[row.table].kind == TableKind::People;
        let links = || {
            row.references
                .iter()
                .map(|(link, key)| (&map.links[*link], *key))
        };
        let is_attached =
            links().any(|(link, key)| link.attaches() && self.find_reason_of(key).is_some());
        let is_only_one = links().any(|(link, key)| {
            (link.is_membership || map.is_one_to_one(link))
                && self.find_reason_of(key) == Some(CopyReason::Personal)
        });
        let mut parents = links().filter(|(link, _)| link.decides()).peekable();
        let may_be_shared = match parents.peek() {
            None => map.roles[row.table].has_global_rows,
            Some(_) => {
                map.may_share_rows(row.table)
                    && parents.all(|(_, key)| self.find_reason_of(key) == Some(CopyReason::Shared))
            }
        };
        match holder {
            Holder::Stranger => None,
            _ if !is_person && !is_attached && self.has_lost_subject(row) => None,
            Holder::Member if !map.is_shared(row.table) || is_person => Some(CopyReason::Personal),
            Holder::CommonMember if is_person || is_only_one || is_attached => {
                Some(CopyReason::Personal)
            }
            Holder::Nobody if may_be_shared && !self.has_foreign_author(row) => {
                Some(CopyReason::Shared)
            }
            _ => is_attached.then_some(CopyReason::Needed),
        }
    }

    /// Chooses the rows that keep their values. Returns the keys of the strangers that those cannot do without.
    fn choose_rows(&mut self) -> Vec<KeyId> {
        let mut pending: Vec<(&RowFacts, Option<CopyReason>)> = Vec::new();
        for row in self.graph.rows.keys() {
            match self.graph.judge_facts(row) {
                _ if self.map.tables.all[row.table].scope == TableScope::Whole => {
                    pending.push((row, Some(CopyReason::Needed)))
                }
                Owner::Customer => pending.push((row, Some(CopyReason::Own))),
                Owner::Nobody => pending.push((row, None)),
                Owner::Another | Owner::Disputed => {}
            }
        }
        let mut strangers = Vec::new();
        while let Some((row, least)) = pending.pop() {
            if self.is_internal(row) {
                continue;
            }
            let is_open =
                least != Some(CopyReason::Own) && self.graph.judge_facts(row) == Owner::Nobody;
            let found = if is_open { self.find_reason(row) } else { None };
            let Some(reason) = found.into_iter().chain(least).min() else {
                continue;
            };
            if self
                .fates
                .rows
                .get(row)
                .is_some_and(|fate| fate.reason <= reason)
            {
                continue;
            }
            let mut cuts = SmallVec::new();
            let mut names_stranger = false;
            for (link, key) in &row.references {
                let target = &self.map.targets[self.graph.key(*key).target];
                if !target.is_unique
                    || self.map.tables.all[target.table].scope == TableScope::Whole
                        && !self.map.links[*link].attaches()
                {
                    continue;
                }
                for parent in self.find_rows(*key) {
                    let own = &self.map.links[*link];
                    let is_stranger = self.is_stranger(parent);
                    names_stranger |= is_stranger && self.map.has_logins(parent.table);
                    if !is_stranger {
                        let is_new = !self.fates.rows.contains_key(parent)
                            && self.graph.judge_facts(parent) == Owner::Nobody;
                        pending.extend(is_new.then_some((parent, Some(CopyReason::Needed))));
                    // A wrong guess must not cost the customer a value.
                    } else if own.origin != LinkOrigin::Guess
                        && !self.map.list_cut_columns(own).is_empty()
                    {
                        cuts.push(*link);
                    } else {
                        strangers.push(*key);
                    }
                }
            }
            let has_own_secrets = match self.find_holder(row, 0) {
                Holder::Member => true,
                Holder::Nobody => reason == CopyReason::Own,
                Holder::CommonMember | Holder::Stranger => false,
            };
            let fate = RowFate {
                has_own_secrets: has_own_secrets && !row.quotes_staff_note,
                names_stranger,
                hidden_secrets: row.hidden_secrets.clone(),
                cuts,
                ..RowFate::new(reason)
            };
            self.fates.rows.insert(row.clone(), fate);
            let lead = match reason {
                CopyReason::Own => continue,
                CopyReason::Needed => Lead::Needed,
                _ => Lead::Carried,
            };
            for key in &row.keys {
                self.add_lead(*key, lead);
                let followers = self.followers.get(key).into_iter().flatten();
                pending.extend(followers.map(|follower| (*follower, None)));
            }
        }
        strangers
    }

    /// A placeholder's required parents are placeholders too, unless the copy has them anyway.
    fn add_placeholders(&mut self, mut keys: Vec<KeyId>) {
        let mut seen = BTreeSet::new();
        while let Some(key) = keys.pop() {
            let target = self.graph.key(key).target;
            let own = &self.map.targets[target];
            if !seen.insert(key)
                || !own.is_unique
                || self.map.tables.all[own.table].scope == TableScope::Whole
            {
                continue;
            }
            for row in self.find_rows(key) {
                let fate = self
                    .fates
                    .rows
                    .entry(row.clone())
                    .or_insert_with(|| RowFate::new(CopyReason::Placeholder));
                if fate.reason == CopyReason::Placeholder {
                    fate.targets.push(target);
                    let is_required = |link: &LinkId| {
                        self.map.list_cut_columns(&self.map.links[*link]).is_empty()
                    };
                    keys.extend(
                        row.references
                            .iter()
                            .filter(|(link, _)| is_required(link))
                            .map(|(_, key)| key),
                    );
                }
            }
        }
    }

    fn count_common(&mut self) {
        for (row, copies) in &self.graph.rows {
            let mut links = row.references.iter();
            if self.graph.judge_facts(row) == Owner::Nobody
                && !self.fates.rows.contains_key(row)
                && let Some((link, _)) =
                    links.find(|(_, key)| self.find_reason_of(*key) == Some(CopyReason::Personal))
            {
                *self.fates.common.entry(*link).or_default() += copies;
            }
        }
    }
}
