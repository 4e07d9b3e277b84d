//! Chooses what to restore, and under which name, if the command does not specify it.

use futures::future::join_all;
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::MAINTENANCE;
use holdfast_types::{AsOf, Fault, Timestamp};
use std::collections::BTreeSet;
use std::io::{BufRead, Write, stderr, stdin};

use super::destination::{NamedDatabase, TO_CONNECT};
use super::{LATEST, RestoreInvocation};
use crate::args::RestoreTime;
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::output::printable_lines;
use crate::typed_line;

/// The maximum number of older chains to inspect. Databases may have been backed up into one
/// collection one at a time.
const CHAINS: usize = 20;

/// A chain with its scope.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ScopedChain {
    subdir: String,
    end: Option<Timestamp>,
    what: ChainScope,
}

/// The objects that a chain covers.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ChainScope {
    /// Whole servers, with their roles, and these databases.
    Everything(Vec<String>),
    Databases(Vec<String>),
    /// Individual tables, as they were requested.
    Tables(Vec<String>),
}

/// A database, and the newest chain that contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FoundDatabase {
    database: String,
    subdir: String,
}

impl ScopedChain {
    /// Reads the scope from the last layer that a restore would use.
    fn read(shown: v1::ShowBackupResponse) -> Self {
        let layers = shown.layers;
        let end = layers.last().and_then(|layer| layer.end.parse().ok());
        let read = layers.iter().rposition(|layer| layer.is_read);
        let last = read.or_else(|| layers.len().checked_sub(1));
        let layer = last.and_then(|at| layers.into_iter().nth(at));
        let layer = layer.unwrap_or_default();
        let target = layer.target.unwrap_or_default();
        let what = match (target.databases.is_empty(), target.tables.is_empty()) {
            (false, _) => ChainScope::Databases(target.databases),
            (true, false) => ChainScope::Tables(target.tables),
            (true, true) => ChainScope::Everything(databases_of(&layer.tables)),
        };
        Self {
            subdir: shown.subdir,
            end,
            what,
        }
    }

    fn databases(&self) -> &[String] {
        match &self.what {
            ChainScope::Everything(databases) | ChainScope::Databases(databases) => databases,
            ChainScope::Tables(_) => &[],
        }
    }
}

/// Returns the databases of `tables`. The maintenance database counts only if it contains a table.
fn databases_of(tables: &[v1::LayerTable]) -> Vec<String> {
    let counts = |table: &&v1::LayerTable| table.database != MAINTENANCE || !table.table.is_empty();
    let names = tables.iter().filter(counts);
    let names: BTreeSet<String> = names.map(|table| table.database.clone()).collect();
    names.into_iter().collect()
}

/// Lists each database once, with the first chain that contains it.
fn candidates<'a>(chains: impl IntoIterator<Item = &'a ScopedChain>) -> Vec<FoundDatabase> {
    let mut found: Vec<FoundDatabase> = Vec::new();
    for chain in chains {
        for database in chain.databases() {
            if found.iter().all(|known| known.database != *database) {
                found.push(FoundDatabase {
                    database: database.clone(),
                    subdir: chain.subdir.clone(),
                });
            }
        }
    }
    found
}

impl RestoreInvocation {
    /// Resolves everything that the command leaves unspecified.
    pub(crate) async fn resolve_choices(
        mut self,
        context: &Context,
        api: &dyn ControlApi,
        named: &NamedDatabase,
    ) -> Result<Self, Fault> {
        let target = &self.arguments.target;
        let databases = match (target.database.len(), target.table.len()) {
            (0, 0) if self.arguments.options.parsed.globals_only => Vec::new(),
            (0, 0) => self.choose(context, api, named).await?,
            (0, _) => {
                self.complete_tables(context, api).await?;
                Vec::new()
            }
            _ => self.arguments.target.database.clone(),
        };
        if let Some(note) = self.rename(databases, named)? {
            context.output.note(note);
        }
        Ok(self)
    }

    /// Chooses what to restore if no object is named. Returns the whole databases among that.
    async fn choose(
        &mut self,
        context: &Context,
        api: &dyn ControlApi,
        named: &NamedDatabase,
    ) -> Result<Vec<String>, Fault> {
        let shown = self.show_chain(api).await?;
        let newest = self.widen(api, ScopedChain::read(shown)).await?;
        if let ChainScope::Tables(tables) = newest.what {
            self.arguments.target.table = tables;
            return Ok(Vec::new());
        }
        // A restore that names no database includes the servers' roles.
        let is_whole = matches!(newest.what, ChainScope::Everything(_));
        let all = if is_whole {
            Vec::new()
        } else {
            newest.databases().to_vec()
        };
        if self.open.is_none() {
            self.arguments.target.database = all;
            return Ok(newest.databases().to_vec());
        }
        let older = if !is_whole && self.arguments.subdir == LATEST {
            self.older_chains(api, &newest.subdir).await
        } else {
            Vec::new()
        };
        let candidates = candidates(std::iter::once(&newest).chain(&older));
        let chosen = match candidates.as_slice() {
            [] => None,
            [_] if is_whole => None,
            [only] => Some(only),
            _ => self.ask_for_database(context, &candidates, named).await?,
        };
        let Some(chosen) = chosen else {
            self.arguments.target.database = all;
            return Ok(newest.databases().to_vec());
        };
        // A named chain is read alone, even if another one has the time or a newer one is lost.
        if chosen.subdir != newest.subdir {
            self.choose_chain(&chosen.subdir);
        }
        self.arguments.target.database = vec![chosen.database.clone()];
        Ok(vec![chosen.database.clone()])
    }

    /// Returns the options with which the user can do what [`Self::choose_chain`] does.
    fn name_chain<'a>(&self, subdir: &'a str) -> Vec<&'a str> {
        let mut options = vec!["--subdir", subdir];
        if self.arguments.as_of.is_none() {
            options.extend(["--as-of", "latest"]);
        }
        options
    }

    /// Names a chain for a user who has named none, and so does not mean the end of its last backup.
    fn choose_chain(&mut self, subdir: &str) {
        subdir.clone_into(&mut self.arguments.subdir);
        self.arguments
            .as_of
            .get_or_insert(RestoreTime::At(AsOf::Latest));
    }

    /// Returns the chain whose databases or tables are restored. This is not always the newest
    /// chain: the newest may be a one-off backup of a part, while a schedule continues an older
    /// chain.
    async fn widen(
        &mut self,
        api: &dyn ControlApi,
        newest: ScopedChain,
    ) -> Result<ScopedChain, Fault> {
        let may_be_part = match newest.what {
            ChainScope::Everything(_) => false,
            // Otherwise the user is asked for the database.
            ChainScope::Databases(_) => self.open.is_none(),
            ChainScope::Tables(_) => true,
        };
        if !may_be_part || self.arguments.subdir != LATEST {
            return Ok(newest);
        }
        let older = self.older_chains(api, &newest.subdir).await;
        let is_whole = |chain: &&ScopedChain| matches!(chain.what, ChainScope::Everything(_));
        let whole = if self.open.is_none() {
            older.iter().find(is_whole)
        } else {
            None
        };
        let wants_newest = matches!(
            self.arguments.as_of,
            None | Some(RestoreTime::At(AsOf::Latest))
        );
        let other = whole
            .or(older.first())
            .filter(|chain| chain.what != newest.what);
        if let Some(continued) = other.filter(|chain| wants_newest && chain.end > newest.end) {
            self.choose_chain(&continued.subdir);
            return Ok(continued.clone());
        }
        let Some(whole) = whole else {
            return Ok(newest);
        };
        let [all, part] =
            [whole, &newest].map(|chain| typed_line::again(&self.name_chain(&chain.subdir)));
        let message = format!(
            "the newest backup in {} has only a part of the server",
            typed_collection(&self.from.0)
        );
        Err(Fault::precondition(message).hint(format!(
            "restore the whole server, or that part:\n  {all}\n  {part}"
        )))
    }

    /// Returns the readable chains before the newest. Others may be encrypted with different keys.
    async fn older_chains(&self, api: &dyn ControlApi, newest: &str) -> Vec<ScopedChain> {
        let request = v1::ListBackupsRequest {
            collection: self.from.0.clone(),
            ..v1::ListBackupsRequest::default()
        };
        let mut chains = api.list_backups(request).await.unwrap_or_default().chains;
        chains.retain(|chain| chain.subdir != newest);
        chains.sort_by(|left, right| right.end.cmp(&left.end));
        chains.truncate(CHAINS);
        let reading = chains
            .iter()
            .map(|chain| api.show_backup(self.chain(&chain.subdir)));
        let read = join_all(reading).await;
        read.into_iter().flatten().map(ScopedChain::read).collect()
    }

    /// Asks the user which database to restore (`None` means all). If it cannot prompt, fails with
    /// the commands to type.
    async fn ask_for_database<'a>(
        &self,
        context: &Context,
        candidates: &'a [FoundDatabase],
        named: &NamedDatabase,
    ) -> Result<Option<&'a FoundDatabase>, Fault> {
        let names: Vec<String> = candidates
            .iter()
            .map(|candidate| candidate.database.clone())
            .collect();
        let what = format!(
            "{} holds {} databases: {}",
            typed_collection(&self.from.0),
            names.len(),
            names.join(", ")
        );
        let has_all = is_one_chain(candidates);
        if !context.output.can_ask() {
            return Err(Fault::invalid(what).hint(self.commands(candidates, has_all, named)));
        }
        let asking = move || ask_for_database(&what, &names, has_all);
        let answer = context.env.blocking(asking).await?;
        Ok(answer.and_then(|at| candidates.get(at)))
    }

    /// Repeats the typed command for each database, and for all of them if one restore can cover
    /// them.
    fn commands(
        &self,
        candidates: &[FoundDatabase],
        has_all: bool,
        named: &NamedDatabase,
    ) -> String {
        let each = candidates.iter().map(|candidate| {
            let mut more = vec!["--database", candidate.database.as_str()];
            if !has_all {
                more.extend(self.name_chain(&candidate.subdir));
            }
            typed_line::again(&more)
        });
        let collection = self.open.as_deref().unwrap_or_default();
        let all = has_all.then(|| typed_line::again_from(collection, named.name()));
        let lines: Vec<String> = each.chain(all).collect();
        let what = if has_all {
            "restore one of them, or all"
        } else {
            "restore one of them"
        };
        format!("{what}:\n  {}", lines.join("\n  "))
    }

    /// Sends the restore into the database that the server's address names. Returns a note for the user.
    ///
    /// # Errors
    /// If the restore would leave that database alone, and create another.
    fn rename(
        &mut self,
        databases: Vec<String>,
        named: &NamedDatabase,
    ) -> Result<Option<String>, Fault> {
        let arguments = &mut self.arguments;
        let (name, is_free) = match named {
            NamedDatabase::Any => return Ok(None),
            NamedDatabase::Free(name) => (name, true),
            NamedDatabase::Taken(name) => (name, false),
        };
        if !arguments.target.table.is_empty() {
            // Tables go into the database of the address, as with pg_restore.
            if self.open.is_some() && arguments.into_db.is_none() {
                arguments.into_db = Some(name.clone());
            }
            return Ok(None);
        }
        if databases.is_empty() || databases.contains(name) || arguments.new_db_name.is_some() {
            return Ok(None);
        }
        let other = TO_CONNECT
            .into_iter()
            .find(|other| other != name)
            .unwrap_or_default();
        let to_connect =
            format!("or end the address with /{other} to keep the names of the backup");
        let [only] = databases.as_slice() else {
            let message = format!(
                "the address names database {name}, but the restore would create {}",
                databases.join(", ")
            );
            return Err(Fault::invalid(message).hint(format!(
                "choose the database for it with --database, {to_connect}"
            )));
        };
        if !is_free && !arguments.options.parsed.replace {
            let message = format!("database {name} is not empty, or belongs to another role");
            return Err(Fault::precondition(message).hint(format!(
                "add --replace to build beside it and then take its name; or name another database; {to_connect}"
            )));
        }
        let note = format!("database {only} is restored as {name}");
        arguments.target.database = databases;
        arguments.new_db_name = Some(name.clone());
        Ok(Some(note))
    }
}

/// Returns whether all candidates are in one chain, so that one restore can cover them.
fn is_one_chain(candidates: &[FoundDatabase]) -> bool {
    let mut chains = candidates.windows(2);
    chains.all(|pair| matches!(pair, [left, right] if left.subdir == right.subdir))
}

/// Prompts until the answer is a database name or `all`.
fn ask_for_database(what: &str, names: &[String], has_all: bool) -> Result<Option<usize>, Fault> {
    let all = if has_all { ", or all" } else { "" };
    loop {
        let question = format!("{what}\nWhich one do you want to restore{all}? ");
        let _ = stderr()
            .lock()
            .write_all(printable_lines(&question).as_bytes());
        let mut line = String::new();
        let length = stdin().lock().read_line(&mut line).unwrap_or_default();
        let answer = line.trim();
        if length == 0 || answer.is_empty() {
            return Err(Fault::invalid("no database was chosen"));
        }
        if let Some(at) = names.iter().position(|name| name == answer) {
            return Ok(Some(at));
        }
        if has_all && answer.eq_ignore_ascii_case("all") {
            return Ok(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;

    fn table(database: &str, table: &str) -> v1::LayerTable {
        v1::LayerTable {
            database: database.into(),
            table: table.into(),
            ..v1::LayerTable::default()
        }
    }

    fn chain(subdir: &str, databases: &[&str], tables: Vec<v1::LayerTable>) -> ScopedChain {
        let target = v1::Target {
            databases: databases.iter().map(ToString::to_string).collect(),
            tables: Vec::new(),
        };
        let layer = v1::Layer {
            tables,
            target: Some(target),
            is_read: true,
            ..v1::Layer::default()
        };
        ScopedChain::read(v1::ShowBackupResponse {
            subdir: subdir.into(),
            layers: vec![v1::Layer::default(), layer],
            ..v1::ShowBackupResponse::default()
        })
    }

    #[test]
    fn a_chain_tells_its_databases() {
        let tables = vec![
            table("shop", "public.orders"),
            table("shop", ""),
            table("empty", ""),
            table("postgres", ""),
        ];
        let whole = chain("a", &[], tables);
        assert_eq!(whole.databases(), ["empty", "shop"]);
        assert!(matches!(whole.what, ChainScope::Everything(_)));
        let used = chain("a", &[], vec![table("postgres", "public.t")]);
        assert_eq!(used.databases(), ["postgres"]);
        let newer = chain("b", &["shop"], vec![]);
        let older = chain("a", &["bank", "shop"], vec![]);
        let found = candidates([&newer, &older]);
        let found: Vec<_> = found
            .iter()
            .map(|one| (one.database.as_str(), one.subdir.as_str()))
            .collect();
        assert_eq!(found, [("shop", "b"), ("bank", "a")]);
        assert!(!is_one_chain(&candidates([&newer, &older])));
        assert!(is_one_chain(&candidates([&older])));
    }

    fn request(line: &str, open: bool) -> RestoreInvocation {
        let arguments = match Cli::try_parse_from(line.split_whitespace())
            .expect(line)
            .command
        {
            Command::Restore(arguments) => arguments,
            other => panic!("{other:?}"),
        };
        RestoreInvocation {
            shown: Default::default(),
            arguments,
            encryption: None,
            utc_offset: 0,
            from: ("file:///b".to_owned(), Vec::new()),
            open: open.then(|| "/b".to_owned()),
        }
    }

    #[test]
    fn the_address_names_what_is_restored() {
        let shop = || vec!["shop".to_owned()];
        let free = NamedDatabase::Free("copy".to_owned());
        let mut restore = request("holdfast restore /b", true);
        let note = restore
            .rename(shop(), &free)
            .expect("a free name")
            .expect("a note");
        assert!(note.contains("shop is restored as copy"), "{note}");
        assert_eq!(restore.arguments.target.database, ["shop"]);
        assert_eq!(restore.arguments.new_db_name.as_deref(), Some("copy"));

        let taken = NamedDatabase::Taken("copy".to_owned());
        let mut restore = request("holdfast restore /b", true);
        let fault = restore.rename(shop(), &taken).expect_err("a taken name");
        assert!(fault.message.contains("copy is not empty"), "{fault}");
        let two = vec!["shop".to_owned(), "wiki".to_owned()];
        let fault = restore.rename(two, &free).expect_err("two databases");
        assert!(fault.message.ends_with("create shop, wiki"), "{fault}");
        let mut restore = request("holdfast restore /b --replace", true);
        restore.rename(shop(), &taken).expect("a replacement");
        assert_eq!(restore.arguments.new_db_name.as_deref(), Some("copy"));

        for (line, only, named) in [
            ("holdfast restore /b", shop(), NamedDatabase::Any),
            (
                "holdfast restore /b",
                shop(),
                NamedDatabase::Free("shop".to_owned()),
            ),
            ("holdfast restore /b", Vec::new(), free.clone()),
            (
                "holdfast restore /b --database shop --new-db-name x",
                shop(),
                free.clone(),
            ),
        ] {
            let mut restore = request(line, true);
            let before = restore.arguments.new_db_name.clone();
            assert_eq!(restore.rename(only, &named), Ok(None), "{line}");
            assert_eq!(restore.arguments.new_db_name, before, "{line}");
        }
        let mut tables = request("holdfast restore /b --table shop.public.t", true);
        assert_eq!(tables.rename(Vec::new(), &taken), Ok(None));
        assert_eq!(tables.arguments.into_db.as_deref(), Some("copy"));
    }
}
