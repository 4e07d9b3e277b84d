//! Checks the guessed links against the values of a backup.
//!
//! `tokens.client_id` is named after `clients`, and also after `oauth_clients`. If only one of the two has its values,
//! that is its parent. If both or neither have them, the column decides nothing, and the user is asked.
//!
//! Small numbers are keys of many tables, so they can only confirm a name. A UUID proves its parent without one.

use holdfast_postgres_schema::Archive;
use holdfast_postgres_server::layout::Layout;
use holdfast_types::Fault;
use holdfast_types::customer::CustomerChoice;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::binding::{PLACEHOLDERS, RowValues, TableBinding};
use crate::key_form::KeyForm;
use crate::link_map::{
    DoubtReason, DoubtedColumn, LinkId, LinkMap, LinkOrigin, LinkParent, RowKey, TableId, TargetId,
    TypeColumn,
};
use crate::links::{DeclaredParents, is_vague};
use crate::names::{
    has_customer_word, has_reference_ending, is_named_after, split_class, split_words,
    strip_endings,
};
use crate::tables::{CONTENT_TYPES, LinkedTables};
use crate::vocabulary::{is_actor_column, is_holder_column};

/// The number of a column's different values that are looked up, for each type.
const MAX_VALUES: usize = 64;
/// The number of a type column's different values that are checked.
const MAX_TYPES: usize = 500;
/// The length from which a value is not a key of two tables by chance.
const RANDOM_LENGTH: usize = 16;

/// Values of a column, as text.
type Sample = BTreeSet<String>;

/// A column whose values are needed.
#[derive(Debug)]
struct Question {
    column: usize,
    /// The guess, unless the column only looks like a link.
    link: Option<LinkId>,
    type_column: Option<usize>,
    /// The table that the column is named after.
    named: Option<TargetId>,
    /// The values, by those of the type column. Without one, they are under the empty text.
    samples: BTreeMap<String, Sample>,
}

/// What the values say about a column, or about one of its types.
enum LinkEvidence {
    Parent(TargetId),
    NoLink,
    Doubt(DoubtReason, Vec<TargetId>),
}

/// The links of a database, before the guesses among them are checked.
#[derive(Debug)]
pub struct LinkSurvey {
    /// None of its links decides.
    pub(crate) map: Arc<LinkMap>,
    /// The same links with their ranks, as if all guesses held.
    draft: LinkMap,
    questions: BTreeMap<TableId, Vec<Question>>,
    /// The tables of which a row was seen.
    filled: BTreeSet<TableId>,
    /// Django's models by their numbers, as `app.model`.
    content_types: BTreeMap<String, String>,
}

/// Says whether a backup has a row with a key.
pub(crate) type KeyTest<'a> = &'a mut dyn FnMut(RowKey) -> bool;

impl LinkSurvey {
    /// Finds the links between the tables that `layouts` store. `archive` has their definitions.
    ///
    /// # Errors
    /// `NotFound` or `InvalidArgument` if `choice` does not fit the tables.
    pub fn new<'a>(
        layouts: impl Iterator<Item = &'a Layout>,
        archive: &Archive,
        choice: &CustomerChoice,
    ) -> Result<Self, Fault> {
        let layouts: Vec<_> = layouts.collect();
        Self::of_tables(LinkedTables::read(&layouts, archive), choice)
    }

    pub(crate) fn of_tables(tables: LinkedTables, choice: &CustomerChoice) -> Result<Self, Fault> {
        let mut map = LinkMap::of_tables(tables, choice)?;
        let mut draft = map.clone();
        draft.rank_links();
        let mut questions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for table in 0..map.roles.len() {
            for column in 0..map.tables.all[table].columns.len() {
                if let Some(question) = ask(&mut map, &draft, table, column) {
                    questions.entry(table).or_default().push(question);
                }
            }
        }
        Ok(Self {
            map: Arc::new(map),
            draft,
            questions,
            filled: BTreeSet::new(),
            content_types: BTreeMap::new(),
        })
    }

    /// Returns the tables, whose links decide nothing yet.
    #[must_use]
    pub fn map(&self) -> &Arc<LinkMap> {
        &self.map
    }

    /// Whether no value is needed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.questions.is_empty()
    }

    /// Lists the tables whose rows are sampled, and whether all are needed, so that no type is missed.
    pub(crate) fn list_sampled(&self) -> Vec<(TableId, bool)> {
        let has_type = |all: &Vec<Question>| all.iter().any(|own| own.type_column.is_some());
        let mut tables: Vec<_> = self
            .questions
            .iter()
            .map(|(table, all)| (*table, has_type(all)))
            .collect();
        if tables.iter().any(|(_, is_whole)| *is_whole) {
            tables.extend(self.find_content_types().map(|table| (table, true)));
        }
        tables
    }

    /// Whether a column of a table has had only nulls so far.
    pub(crate) fn lacks_values(&self, table: TableId) -> bool {
        let mut questions = self.questions.get(&table).into_iter().flatten();
        questions.any(|question| question.samples.is_empty())
    }

    fn find_content_types(&self) -> Option<TableId> {
        self.map
            .tables
            .all
            .iter()
            .position(|table| table.name.name == CONTENT_TYPES)
    }

    pub(crate) fn add_row(&mut self, binding: &TableBinding, row: &RowValues<'_>) {
        let own = &self.map.tables.all[binding.table];
        if own.name.name == CONTENT_TYPES {
            let read = |name| binding.read_text(row, own.find_column(name)?);
            if let [Some(id), Some(app), Some(model)] = ["id", "app_label", "model"].map(read) {
                self.content_types.insert(id, format!("{app}.{model}"));
            }
        }
        self.filled.insert(binding.table);
        for question in self.questions.get_mut(&binding.table).into_iter().flatten() {
            let type_value = question
                .type_column
                .and_then(|column| binding.read_text(row, column));
            let type_value = type_value.unwrap_or_default();
            let known = question.samples.get(&type_value).map(Sample::len);
            let has_room = known.map_or(question.samples.len() < MAX_TYPES, |count| {
                count < MAX_VALUES
            });
            if has_room
                && let Some(value) = binding.read_text(row, question.column)
                && !PLACEHOLDERS.contains(&value.as_bytes())
            {
                question
                    .samples
                    .entry(type_value)
                    .or_default()
                    .insert(value);
            }
        }
    }

    /// Returns the links that the values bear out. With a `has_row` that always says no, it asks for every key that it
    /// can need.
    pub(crate) fn conclude(&self, has_row: KeyTest<'_>) -> LinkMap {
        let mut map = LinkMap::clone(&self.map);
        let mut trial = Trial {
            survey: self,
            has_row,
        };
        for (table, questions) in &self.questions {
            for question in questions {
                trial.settle(&mut map, *table, question);
            }
        }
        map.taken_placeholders = trial.list_taken_placeholders(&map);
        map.rank_links();
        map.find_possible_paths();
        map.find_people();
        map
    }
}

/// Returns `None` if a column is no link, or certainly one.
fn ask(map: &mut LinkMap, draft: &LinkMap, table: TableId, column: usize) -> Option<Question> {
    let mut question = Question {
        column,
        link: None,
        type_column: None,
        named: None,
        samples: BTreeMap::new(),
    };
    let link = draft
        .list_links(table)
        .find(|(_, link)| link.columns == [column]);
    match link.map(|(id, link)| (id, link.origin, &link.parent)) {
        Some((id, LinkOrigin::Guess | LinkOrigin::User, LinkParent::ByType(types))) => {
            question.link = Some(id);
            question.type_column = Some(types.column);
            let named = map.guess_parent(table, column, &DeclaredParents::new());
            question.named = named.map(|(_, target)| target);
        }
        // The values of `--for projects.org_id=…` need no row.
        Some((_, _, LinkParent::Target(target))) if !map.targets[*target].is_unique => return None,
        Some((id, LinkOrigin::Guess, LinkParent::Target(target))) => {
            question.link = Some(id);
            question.named = Some(*target);
        }
        Some(_) => return None,
        None => looks_like_link(draft, table, column).then_some(())?,
    }
    Some(question)
}

/// Whether a column that is no link may still say whose some rows are.
fn looks_like_link(map: &LinkMap, table: TableId, column: usize) -> bool {
    let own = &map.tables.all[table];
    let role = &map.roles[table];
    let name = &own.columns[column].name;
    let form = own.columns[column].form;
    let is_explained = role.is_always_owned
        || map.is_shared(table)
        || role.settled.contains(&column)
        || own.key == [column] && split_words(name).len() == 1
        || map
            .list_links(table)
            .any(|(_, link)| link.columns.contains(&column));
    // A column `version` counts the updates of its row.
    let is_noun = name != "version"
        && map
            .tables
            .nouns
            .find_for_column(&split_words(name), &own.name)
            .is_some();
    let is_named =
        has_reference_ending(name) || has_customer_word(name) || is_noun || name.ends_with("_by");
    !is_explained && form.can_name(KeyForm::Text) && (is_named || form == KeyForm::Uuid)
}

fn make_key(target: TargetId, form: KeyForm, text: &[u8]) -> RowKey {
    let mut key = RowKey::new(target);
    key.push(|bytes| KeyForm::Text.write(text, form, bytes));
    key
}

/// How many of a sample's values a table has.
struct Fit {
    target: TargetId,
    found: usize,
    is_plausible: bool,
}

/// Compares the samples with the keys of tables.
struct Trial<'a, 'b> {
    survey: &'a LinkSurvey,
    has_row: KeyTest<'b>,
}

impl Trial<'_, '_> {
    /// Lists the placeholders that are some customer's key.
    fn list_taken_placeholders(&mut self, map: &LinkMap) -> Vec<RowKey> {
        let forms: Vec<_> = map.list_forms(map.root).collect();
        let has_guess = map.links.iter().any(|own| own.origin == LinkOrigin::Guess);
        let ([form], true) = (&forms[..], has_guess) else {
            return Vec::new();
        };
        let fits =
            |value: &&[u8]| str::from_utf8(value).is_ok_and(|text| form.read(text).is_some());
        let values = PLACEHOLDERS.into_iter().filter(fits);
        let keys = values.map(|value| make_key(map.root, *form, value));
        keys.filter(|key| (self.has_row)(key.clone())).collect()
    }

    fn settle(&mut self, map: &mut LinkMap, table: TableId, question: &Question) {
        let evidence = match question.link.map(|id| &mut map.links[id].parent) {
            Some(LinkParent::ByType(types)) if self.names_tables(table, question, types) => {
                return self.explain_types(table, question, types);
            }
            _ => self.judge_column(table, question),
        };
        map.roles[table]
            .links
            .retain(|id| Some(*id) != question.link);
        match evidence {
            LinkEvidence::Parent(target) => {
                map.add_link(
                    table,
                    vec![question.column],
                    LinkParent::Target(target),
                    LinkOrigin::Guess,
                );
            }
            LinkEvidence::NoLink => {}
            LinkEvidence::Doubt(reason, candidates) => {
                map.roles[table].doubts.push(DoubtedColumn {
                    column: question.column,
                    reason,
                    candidates,
                })
            }
        }
    }

    /// Returns the name of the class that a type value stands for.
    fn name_class<'v>(
        &'v self,
        table: TableId,
        types: &TypeColumn,
        value: &'v String,
    ) -> &'v String {
        let column = &self.survey.map.tables.all[table].columns[types.column];
        match self.survey.content_types.get(value) {
            Some(class) if column.name.ends_with("content_type_id") => class,
            _ => value,
        }
    }

    /// Whether a type column names tables. `account_type` may only say `free` or `paid`, beside an ordinary `account_id`.
    fn names_tables(&self, table: TableId, question: &Question, types: &TypeColumn) -> bool {
        let own = &self.survey.map.tables.all[table];
        let nouns = &self.survey.map.tables.nouns;
        let is_table = |value: &String| {
            let noun = split_class(value).pop().unwrap_or_default();
            nouns.find_for_class(value, &own.name).is_some()
                || value.starts_with(char::is_uppercase)
                    && !nouns.list_ending_with(&noun).is_empty()
        };
        question.named.is_none()
            || question.samples.is_empty()
            || !types.given.is_empty()
            || is_vague(&strip_endings(&own.columns[question.column].name))
            || question.samples.keys().any(is_table)
    }

    fn explain_types(&mut self, table: TableId, question: &Question, types: &mut TypeColumn) {
        let map = &self.survey.map;
        let own = &map.tables.all[table];
        let find_exact = |class: &String| {
            let found = map.tables.nouns.find_for_class(class, &own.name);
            found.filter(|parent| map.fits(table, &[question.column], *parent, KeyForm::can_name))
        };
        // Unless some type names that table, `account_id` may mean `accounts` whatever `account_type` says.
        let is_rival = |named: &TargetId| {
            let mut parents = question.samples.keys().filter_map(find_exact);
            !is_vague(&strip_endings(&own.columns[question.column].name))
                && !parents.any(|parent| parent == *named)
        };
        let rival = question.named.filter(is_rival);
        let mut values: BTreeSet<_> = question.samples.keys().collect();
        if own.columns[types.column].name.ends_with("content_type_id") {
            values.extend(self.survey.content_types.keys());
        }
        for value in values {
            let class = self.name_class(table, types, value).clone();
            let evidence = match (find_exact(&class), question.samples.get(value)) {
                _ if types.given.contains_key(value) || value.is_empty() => continue,
                (Some(exact), sample) if rival.is_none() || sample.is_none() => {
                    LinkEvidence::Parent(exact)
                }
                (_, None) => continue,
                (exact, Some(sample)) => {
                    let noun = split_class(&class).pop().unwrap_or_default();
                    let mut named =
                        exact.map_or_else(|| self.list_alike(table, &noun), |exact| vec![exact]);
                    if !named.is_empty() {
                        named.extend(rival);
                    }
                    self.judge_sample(table, question, &named, sample)
                }
            };
            let parent = match evidence {
                LinkEvidence::Parent(target) => Some(target),
                LinkEvidence::NoLink => None,
                LinkEvidence::Doubt(_, candidates) => {
                    types.doubted.insert(value.clone(), candidates);
                    continue;
                }
            };
            types.given.insert(value.clone(), parent);
        }
    }

    fn judge_column(&mut self, table: TableId, question: &Question) -> LinkEvidence {
        let map = &self.survey.map;
        let own = &map.tables.all[table];
        let name = &own.columns[question.column].name;
        let stem = strip_endings(name);
        let sample: Sample = question.samples.values().flatten().cloned().collect();
        if sample.is_empty() {
            return match question.named {
                Some(named) => LinkEvidence::Parent(named),
                None if self.survey.filled.contains(&table) || !has_reference_ending(name) => {
                    LinkEvidence::NoLink
                }
                None => {
                    LinkEvidence::Doubt(DoubtReason::Unseen, self.suggest_parents(table, question))
                }
            };
        }
        // `organization_users` is no rival of `users`, because it refers to them.
        let is_rival = |other: &TableId| {
            let refers = |named: TargetId| {
                let parent = &map.tables.all[map.targets[named].table].name.name;
                map.tables.all[*other]
                    .list_column_names()
                    .any(|column| is_named_after(column, parent))
            };
            *other != table
                && has_reference_ending(name)
                && !is_vague(&stem)
                && !question.named.is_some_and(refers)
        };
        let alike = self
            .list_alike(table, &stem.concat())
            .into_iter()
            .filter(is_rival);
        let mut named: Vec<_> = question.named.into_iter().collect();
        named.extend(alike.filter(|other| {
            question
                .named
                .is_none_or(|own| map.targets[own].table != *other)
        }));
        self.judge_sample(table, question, &named, &sample)
    }

    /// Lists the tables that the last words of a column's name stand for, as in `default_status_id`.
    fn suggest_parents(&self, table: TableId, question: &Question) -> Vec<TableId> {
        let tables = &self.survey.map.tables;
        let own = &tables.all[table];
        let words = strip_endings(&own.columns[question.column].name);
        let mut runs = (0..words.len()).map(|first| &words[first..]);
        let exact = runs.find_map(|run| tables.nouns.find_for_column(run, &own.name));
        let alike = match &words[..] {
            [_, .., noun] if exact.is_none() => self.list_alike(table, noun),
            _ => Vec::new(),
        };
        exact
            .into_iter()
            .chain(alike)
            .filter(|parent| *parent != table)
            .collect()
    }

    /// Lists the tables of a table's schema whose names end with a noun.
    fn list_alike(&self, table: TableId, noun: &str) -> Vec<TableId> {
        let tables = &self.survey.map.tables;
        let is_near =
            |other: &TableId| tables.all[*other].name.schema == tables.all[table].name.schema;
        tables
            .nouns
            .list_ending_with(noun)
            .into_iter()
            .filter(is_near)
            .collect()
    }

    /// Lists the tables that a column may mean although it is not named after them, the likeliest first.
    fn list_unnamed(&self, table: TableId, question: &Question, is_random: bool) -> Vec<TargetId> {
        let LinkSurvey {
            draft, questions, ..
        } = self.survey;
        let column = &draft.tables.all[table].columns[question.column];
        let suggested = self.suggest_parents(table, question);
        let is_person = is_actor_column(&column.name) || is_holder_column(&column.name);
        // In a table with a path, most such columns refer to lookup tables.
        let is_open = question.type_column.is_some()
            || suggested.is_empty()
                && !draft.has_path(table)
                && !column.name.to_lowercase().ends_with("key");
        let may_be_parent = |other: &TableId| {
            let may_have_path =
                draft.has_path(*other) || questions.contains_key(other) || draft.has_logins(*other);
            let is_meant = is_open
                && (!is_person
                    || question.type_column.is_some()
                    || draft.has_people(*other)
                    || draft.is_root(*other));
            // Schemas with the same tables have the same small numbers.
            let is_near = draft.is_root(*other)
                || draft.tables.all[*other].name.schema == draft.tables.all[table].name.schema;
            let is_own_key =
                *other == table && (!is_random || draft.tables.all[table].key == [question.column]);
            !is_own_key
                && (suggested.contains(other)
                    || may_have_path && (is_random || is_meant && is_near))
        };
        let mut tables: Vec<_> = (0..draft.roles.len()).filter(may_be_parent).collect();
        tables.sort_by_key(|other| {
            let is_named = suggested.contains(other) || question.named == Some(*other);
            (
                !is_named,
                is_person && !draft.has_logins(*other),
                !draft.has_path(*other),
                draft.roles[*other].order,
            )
        });
        tables
    }

    /// `named` has the targets that names suggest, the likeliest first.
    fn judge_sample(
        &mut self,
        table: TableId,
        question: &Question,
        named: &[TargetId],
        sample: &Sample,
    ) -> LinkEvidence {
        let is_random = sample.iter().all(|value| value.len() >= RANDOM_LENGTH);
        let mut unnamed = self.list_unnamed(table, question, is_random);
        unnamed.retain(|target| {
            !named.contains(target)
                && (is_random || question.named.is_none() || question.type_column.is_some())
        });
        let mut measure = |targets: &[TargetId]| -> Vec<Fit> {
            let fits = targets
                .iter()
                .filter_map(|target| self.measure(table, question, *target, sample));
            fits.collect()
        };
        let named = measure(named);
        let unnamed = measure(&unnamed);
        let list_best = |fits: &[Fit]| {
            let plausible = || {
                fits.iter()
                    .filter(|fit| fit.is_plausible || is_random && fit.found > 0)
            };
            // A table that has fewer of the values than a likelier one is not meant.
            let least = if is_random {
                plausible().map(|fit| fit.found).max()
            } else {
                plausible().map(|fit| fit.found).next()
            };
            let best = plausible().filter(|fit| Some(fit.found) >= least);
            best.map(|fit| fit.target).collect::<Vec<_>>()
        };
        let guess = question.link.and(named.first());
        match (&list_best(&named)[..], &list_best(&unnamed)[..], guess) {
            ([only], _, _) => LinkEvidence::Parent(*only),
            // Tables that share their random keys have one row in several parts.
            ([first, ..], _, _) | ([], [first, ..], _) if is_random => LinkEvidence::Parent(*first),
            (several @ [_, ..], _, _) => {
                LinkEvidence::Doubt(DoubtReason::Ambiguous, several.to_vec())
            }
            ([], _, Some(fit)) => {
                let reason = DoubtReason::Contradicted {
                    found: fit.found,
                    total: sample.len(),
                };
                LinkEvidence::Doubt(reason, vec![fit.target])
            }
            ([], [], None) => LinkEvidence::NoLink,
            ([], some, None) => LinkEvidence::Doubt(DoubtReason::Unnamed, some.to_vec()),
        }
    }

    /// Returns `None` if the column cannot hold the target's values.
    fn measure(
        &mut self,
        table: TableId,
        question: &Question,
        target: TargetId,
        sample: &Sample,
    ) -> Option<Fit> {
        let map = &self.survey.map;
        map.fits(table, &[question.column], target, KeyForm::can_name)
            .then_some(())?;
        let form = map.list_forms(target).next()?;
        let sample: Vec<_> = sample
            .iter()
            .filter(|value| form.read(value).is_some())
            .collect();
        let total = sample.len();
        let (found, missing): (Vec<_>, Vec<_>) = sample
            .into_iter()
            .partition(|value| (self.has_row)(make_key(target, form, value.as_bytes())));
        // The row of a missing key may have been deleted, but its number was hardly far above the others.
        let find_highest = |values: &[&String]| {
            values
                .iter()
                .filter_map(|value| value.parse::<i64>().ok())
                .max()
        };
        let limit =
            find_highest(&found).map(|highest| highest.saturating_mul(2).saturating_add(10));
        Some(Fit {
            target,
            found: found.len(),
            is_plausible: !found.is_empty()
                && 2 * found.len() >= total
                && (!form.is_number() || find_highest(&missing) <= limit),
        })
    }
}
