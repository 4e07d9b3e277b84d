//! Writes the history of one group, a step at a time.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;

use super::catalog::{Catalog, FormerProperty, Kind};
use super::forms;
use super::grammar::Form;
use super::ingredients::Ingredients;
use super::picker::{ACCESS_METHOD, Picker, quote_name};
use super::types::Oid;
use crate::Result;
use crate::group::Group;
use crate::rehearsal::Rehearsal;
use crate::script::Statement;

/// How often a form is drawn until the server accepts it.
const ATTEMPTS: usize = 10;

/// What all groups of a seed share.
pub(crate) struct Author {
    pub(crate) rehearsal: Rehearsal,
    pub(crate) random: StdRng,
    pub(crate) ingredients: Ingredients,
    /// The texts of the forms that the server has accepted.
    pub(crate) used_forms: BTreeSet<String>,
    /// The forms that have given a statement for all groups. Such a statement is slow, and is run once.
    pub(crate) forms_for_all: BTreeSet<String>,
}

/// What a group does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Change,
    /// DDL that deploys usually have, whichever forms the group has drawn.
    Migrate,
    /// Takes back what the latest change did to names, keys, columns and the like.
    ChangeBack,
    /// A statement that concerns the whole database.
    DatabaseWide,
}

#[derive(Debug)]
pub(crate) struct History {
    group: Group,
    /// Its few forms of DDL.
    pub(crate) ddl: Vec<Form>,
    /// Whether its writes go into open transactions, and its DDL commits before them. Only DDL that
    /// locks no table can do that.
    pub(crate) overtakes_writes: bool,
    /// It is missing if a statement or a rollback may have changed it.
    catalog: Option<Catalog>,
    /// For each change, the properties before it.
    changes: Vec<Vec<FormerProperty>>,
    next_number: u32,
}

impl History {
    /// Creates a group's objects, and their first rows.
    pub(crate) fn begin(author: &mut Author, group: Group) -> Result<Self> {
        let ddl = choose_ddl(author);
        let locks_no_table = ddl.first().is_some_and(|form| {
            ["ALTER SCHEMA", "ALTER TYPE", "ALTER DOMAIN"]
                .iter()
                .any(|command| form.text.starts_with(command))
        });
        let mut history = Self {
            group,
            ddl,
            overtakes_writes: locks_no_table && author.random.random_bool(0.5),
            catalog: None,
            changes: Vec::new(),
            next_number: 1,
        };
        let needs_two = history.ddl.iter().any(|form| form.text.contains("SCHEMA"));
        for name in &author.ingredients.names[..1 + usize::from(needs_two)] {
            let name = quote_name(&format!("{group}{name}"));
            let create = Statement::new(0, format!("CREATE SCHEMA {name}"));
            author.rehearsal.try_statement(create)?;
        }
        let mut creations =
            super::ingredients::choose_some(&author.ingredients.types, 0.4, &mut author.random);
        for _ in 0..1 + usize::from(needs_two || author.random.random_ratio(1, 4)) {
            creations.extend(
                author
                    .ingredients
                    .tables
                    .choose(&mut author.random)
                    .cloned(),
            );
        }
        for form in &creations {
            history.run(author, 0, form, None)?;
        }
        if history.list_tables(author)?.is_empty() {
            history.run(author, 0, &Form::read(forms::TABLES[0]), None)?;
        }
        let prerequisites = history.ddl.iter().flat_map(forms::find_prerequisites);
        for text in prerequisites.collect::<BTreeSet<_>>() {
            history.run(author, 0, &Form::read(text), None)?;
        }
        history.fill(author)?;
        history.changes.clear();
        Ok(history)
    }

    fn list_tables(&mut self, author: &Author) -> Result<Vec<Oid>> {
        self.refresh(author, 0)?;
        let tables = self
            .catalog
            .iter()
            .flat_map(|catalog| catalog.of_kind(Kind::Table));
        Ok(tables.map(|table| table.oid).collect())
    }

    fn fill(&mut self, author: &mut Author) -> Result<()> {
        let insert = Form::read(forms::INSERT);
        let is_large = author.random.random_bool(author.ingredients.large_share);
        let mut highest = 1;
        for table in self.list_tables(author)? {
            self.next_number = 1;
            for _ in 0..2 {
                self.run(author, 0, &insert, Some(table))?;
            }
            if is_large {
                self.run(author, 0, &Form::read(forms::ENLARGE), Some(table))?;
            }
            highest = highest.max(self.next_number);
        }
        self.next_number = highest;
        Ok(())
    }

    /// Takes a step in a session. Returns whether the server accepted a statement.
    pub(crate) fn act(
        &mut self,
        author: &mut Author,
        session: usize,
        action: Action,
    ) -> Result<bool> {
        let migrations;
        let forms = match action {
            Action::Write => &author.ingredients.writes,
            Action::Change => &self.ddl,
            Action::Migrate => {
                migrations = forms::MIGRATIONS.map(Form::read).to_vec();
                &migrations
            }
            Action::DatabaseWide => &author.ingredients.database_wide,
            Action::ChangeBack => return self.change_back(author, session),
        };
        let candidates: Vec<_> = forms.sample(&mut author.random, 3).cloned().collect();
        for form in &candidates {
            if self.run(author, session, form, None)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Says that a rollback has taken back statements of this group.
    pub(crate) fn forget_catalog(&mut self) {
        self.catalog = None;
    }

    /// Reads the catalog if necessary. It stays missing if another session locks a table.
    fn refresh(&mut self, author: &Author, session: usize) -> Result<()> {
        if self.catalog.is_none() {
            let read = author
                .rehearsal
                .isolate(session, |connection| Catalog::read(connection, self.group))?;
            self.catalog = match read {
                Err(error) if error.is_lock_timeout() || error.is_about_rows() => None,
                other => Some(other?),
            };
        }
        Ok(())
    }

    fn change_back(&mut self, author: &mut Author, session: usize) -> Result<bool> {
        let mut is_accepted = false;
        for former in self.changes.pop().into_iter().flatten() {
            self.refresh(author, session)?;
            if let Some(sql) = self
                .catalog
                .as_ref()
                .and_then(|catalog| catalog.change_back(&former))
            {
                let error = author
                    .rehearsal
                    .try_statement(Statement::new(session, sql))?;
                is_accepted |= error.is_none();
                self.catalog = None;
            }
        }
        Ok(is_accepted)
    }

    /// Draws a form until the server accepts its first statement, and then runs the others.
    fn run(
        &mut self,
        author: &mut Author,
        session: usize,
        form: &Form,
        table: Option<Oid>,
    ) -> Result<bool> {
        self.refresh(author, session)?;
        let Some(catalog) = &self.catalog else {
            return Ok(false);
        };
        let table = catalog
            .of_kind(Kind::Table)
            .find(|object| Some(object.oid) == table);
        for _ in 0..ATTEMPTS {
            let mut next_number = self.next_number;
            let picker = Picker::new(
                &mut author.random,
                &author.ingredients,
                self.group,
                catalog,
                &mut next_number,
            );
            let Some(texts) = form.draw(&mut picker.about(table)) else {
                continue;
            };
            let statements: Vec<_> = texts
                .into_iter()
                .map(|sql| Statement::new(session, sql))
                .collect();
            let is_for_all = statements[0].is_ddl()
                && Group::named_in(&statements[0].sql).is_none()
                && !forms::DATABASE_WIDE.contains(&form.text.as_str());
            // It would wait for seconds to truncate a table that an open transaction has used.
            let would_wait = statements[0].sql.starts_with("VACUUM") && author.rehearsal.has_open();
            if would_wait || is_for_all && author.forms_for_all.contains(&form.text) {
                continue;
            }
            if statements[0].sql.contains(ACCESS_METHOD) && !author.rehearsal.is_open(session) {
                let create = format!(
                    "CREATE ACCESS METHOD {ACCESS_METHOD} TYPE TABLE HANDLER heap_tableam_handler"
                );
                author
                    .rehearsal
                    .try_statement(Statement::new(session, create))?;
            }
            match author.rehearsal.try_statement(statements[0].clone())? {
                Some(error) if error.is_lock_timeout() => return Ok(false),
                Some(_) => continue,
                None => {}
            }
            for statement in &statements[1..] {
                author.rehearsal.try_statement(statement.clone())?;
            }
            if is_for_all {
                author.forms_for_all.insert(form.text.clone());
            }
            author.used_forms.insert(form.text.clone());
            self.next_number = next_number;
            if statements[0].is_ddl() {
                self.note_change(author, session)?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn note_change(&mut self, author: &Author, session: usize) -> Result<()> {
        let before = self.catalog.take();
        self.refresh(author, session)?;
        if let Some((before, after)) = before.zip(self.catalog.as_ref()) {
            let changes = before.find_changes(after);
            if !changes.is_empty() {
                self.changes.push(changes);
            }
        }
        Ok(())
    }
}

/// Chooses up to three forms. The others are often of the first one's command, to act on its objects.
fn choose_ddl(author: &mut Author) -> Vec<Form> {
    let command = |form: &Form| form.text.split(' ').take(2).collect::<String>();
    let count = *[0, 1, 2, 2, 3, 3]
        .choose(&mut author.random)
        .expect("counts");
    let mut chosen = Vec::new();
    if author.random.random_ratio(1, 3) {
        chosen.extend(author.ingredients.due_ddl.pop());
    }
    while chosen.len() < count {
        let kin = chosen
            .first()
            .map(command)
            .filter(|_| author.random.random_bool(0.5));
        let all = author.ingredients.ddl.iter();
        let forms: Vec<_> = all
            .filter(|form| kin.as_ref().is_none_or(|kin| *kin == command(form)))
            .collect();
        match forms.choose_weighted(&mut author.random, |form| forms::weigh(form)) {
            Ok(form) => chosen.push((*form).clone()),
            Err(_) => break,
        }
    }
    chosen
}
