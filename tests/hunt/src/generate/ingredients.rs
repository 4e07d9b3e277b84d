//! What a seed switches on. Most ingredients are off, so that the few others meet often, and one fault
//! does not hide the rest.

use holdfast_postgres_testing::Server;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::forms;
use super::grammar::Form;
use super::types::{Oid, is_built_in};
use super::values::Values;
use crate::Result;
use crate::rehearsal::Rehearsal;
use crate::script::{Event, Setup, Statement};
use crate::servers::{self, DATABASE, LOCALES, READER, SNAPSHOT_READER};
use crate::session::{Session, quote_literal};

/// The newest and an old minor release of each version, besides this machine's.
const RELEASES: [&str; 9] = [
    "14.5", "14.23", "15.5", "16.2", "16.14", "17.4", "17.10", "18.0", "18.6",
];

/// The number of types that a seed takes in turn, so that few seeds reach all.
const TYPES_IN_TURN: usize = 4;

/// The number of groups whose first form of DDL is taken in turn.
const FORMS_IN_TURN: usize = 25;

const PLAIN_NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

const ODD_NAMES: [&str; 8] = ["A", "a b", "a.b", "a\"b", "it's", "x[text]:y", "user", "ü"];

/// The settings that a database or a role may have, each with its values.
const SETTINGS: &str = "
    SELECT name, unnest(coalesce(enumvals, '{on,off}')) FROM pg_settings
    WHERE context = 'user' AND vartype IN ('bool', 'enum') AND name !~ '^(transaction_|jit)'
        AND category ~ '^(Client Connection|Version and Platform|Error Handling|Query Tuning / Planner Method)'
    UNION ALL SELECT 'timezone', name FROM pg_timezone_names WHERE name ~ '^(Asia/K|America/S)'
    UNION ALL SELECT 'datestyle', unnest('{German,\"SQL,DMY\",\"Postgres,MDY\"}'::text[])
    UNION ALL SELECT 'extra_float_digits', unnest('{-3,0}'::text[])
    ORDER BY 1, 2";

/// Whether a database can have a locale of ICU.
const HAS_ICU: &str = "SELECT current_setting('server_version_num')::int >= 150000
    AND EXISTS (SELECT FROM pg_collation WHERE collname = 'sv-x-icu')";

/// The encodings that a client with UTF-8 can use.
const ENCODINGS: &str = "
    SELECT DISTINCT pg_encoding_to_char(conforencoding) FROM pg_conversion
    WHERE contoencoding = pg_char_to_encoding('UTF8') AND conforencoding < pg_char_to_encoding('SJIS')
    ORDER BY 1";

/// How the database is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protection {
    Fulls,
    Chain,
    Follower,
}

/// A moment in Holdfast's work at which statements are placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edge {
    /// A backup runs, wherever it is.
    Race,
    /// A backup waits for one transaction after another.
    Wait,
    /// A backup or a point has its snapshot, and has not read the schema.
    Snapshot,
    /// One transaction stays open throughout.
    LongTransaction,
    Kill,
    Compaction,
    NewFull,
    Crash,
}

const EDGES: [Edge; 8] = [
    Edge::Race,
    Edge::Wait,
    Edge::Snapshot,
    Edge::LongTransaction,
    Edge::Kill,
    Edge::Compaction,
    Edge::NewFull,
    Edge::Crash,
];

#[derive(Debug)]
pub(crate) struct Ingredients {
    pub(crate) values: Values,
    /// The types of columns, besides `integer` and `text`.
    pub(crate) column_types: Vec<Oid>,
    /// The share of those columns that are arrays.
    pub(crate) array_share: f64,
    /// The share of the groups that have a large table.
    pub(crate) large_share: f64,
    /// The names of tables, columns and other objects, not quoted.
    pub(crate) names: Vec<&'static str>,
    pub(crate) types: Vec<Form>,
    pub(crate) tables: Vec<Form>,
    pub(crate) writes: Vec<Form>,
    pub(crate) ddl: Vec<Form>,
    /// The forms whose turn it is, and that no group has taken yet.
    pub(crate) due_ddl: Vec<Form>,
    pub(crate) database_wide: Vec<Form>,
    /// Assignments, such as `timezone = 'Asia/Kabul'`.
    pub(crate) settings: Vec<String>,
    pub(crate) edges: Vec<Edge>,
}

/// Returns about a `share` of some items.
pub(crate) fn choose_some<T: Clone>(items: &[T], share: f64, random: &mut StdRng) -> Vec<T> {
    let chosen = items.iter().filter(|_| random.random_bool(share));
    chosen.cloned().collect()
}

/// Returns the `count` items that follow those of the previous seed.
fn take_in_turn<T: Clone>(items: &[T], count: usize, seed: u64) -> Vec<T> {
    let turn = (seed % items.len() as u64) as usize * count;
    items
        .iter()
        .cycle()
        .skip(turn)
        .take(count)
        .cloned()
        .collect()
}

fn choose_forms(texts: &[&str], share: f64, random: &mut StdRng) -> Vec<Form> {
    let chosen = choose_some(texts, share, random).into_iter();
    chosen.map(Form::read).collect()
}

fn choose<T: Copy>(items: &[T], random: &mut StdRng) -> T {
    *items.choose(random).expect("there are items")
}

/// Chooses the setup, and starts its rehearsal.
pub(crate) fn choose_setup(is_local: bool, random: &mut StdRng) -> Result<(Rehearsal, Protection)> {
    use Protection::{Chain, Follower, Fulls};
    let protection = choose(
        &[
            Fulls, Chain, Chain, Chain, Follower, Follower, Follower, Follower,
        ],
        random,
    );
    let release = choose(&RELEASES, random);
    let is_local = random.random_ratio(1, 5) || is_local;
    let roles = [None, None, Some(READER)];
    let role = match protection {
        Fulls => choose(&[None, Some(SNAPSHOT_READER)], random),
        Chain | Follower => choose(&roles, random),
    };
    let mut options = Vec::new();
    if protection == Follower {
        options.extend(["--recovery-point", "2s", "--point-budget", "100%"]);
    }
    if protection != Fulls && random.random_ratio(1, 5) {
        options.push(Setup::PUBLICATION);
    }
    let mut setup = Setup {
        release: (!is_local).then(|| release.to_owned()),
        // Only this machine's release has translations.
        language: (is_local && random.random_bool(0.5))
            .then(|| choose(&LOCALES, random).to_owned()),
        database_options: None,
        role: role.map(str::to_owned),
        small_bytes: None,
        backup_options: options.into_iter().map(str::to_owned).collect(),
    };
    let server = servers::start_other(&setup)?;
    setup.database_options = choose_database_options(&server, random)?;
    Ok((Rehearsal::start(server, setup)?, protection))
}

fn choose_database_options(server: &Server, random: &mut StdRng) -> Result<Option<String>> {
    let session = Session::open(server, "postgres")?;
    let has_icu = session.value(HAS_ICU)?;
    let encodings = session.column(ENCODINGS)?;
    let encoding = encodings
        .choose(random)
        .ok_or("the server has no encodings")?;
    Ok(match random.random_range(0..10) {
        0 => Some("ENCODING 'SQL_ASCII' LOCALE 'C'".to_owned()),
        1 | 2 => Some(format!("ENCODING '{encoding}' LOCALE 'C'")),
        3 | 4 => Some(format!("LOCALE '{}'", choose(&LOCALES, random))),
        5 if has_icu == "t" => Some("LOCALE_PROVIDER icu ICU_LOCALE 'sv'".to_owned()),
        _ => None,
    })
}

/// Installs those of some extensions that bring types.
fn install_extensions(rehearsal: &mut Rehearsal, random: &mut StdRng) -> Result<()> {
    const TYPES: &str = "SELECT FROM pg_type WHERE typnamespace = 'public'::regnamespace AND typtype IN ('b', 'd') AND typcategory <> 'A'";
    let session = Session::open(rehearsal.server(), DATABASE)?;
    let names = session.column("SELECT name FROM pg_available_extensions ORDER BY 1")?;
    // An extension that only some machines have does not change the choice of the others.
    let salt: u32 = random.random();
    for name in names {
        let hash = session.value(&format!("SELECT hashtext('{salt}{name}') & 7"))?;
        let create = format!("CREATE EXTENSION \"{name}\"");
        if hash != "0" {
            continue;
        }
        let before = session.rows::<0>(TYPES)?.len();
        let is_created = session.run(&format!("BEGIN; {create}")).is_ok();
        let brings_types = is_created && session.rows::<0>(TYPES)?.len() > before;
        session.run("ROLLBACK")?;
        if brings_types {
            rehearsal.try_statement(Statement::new(0, create))?;
        }
    }
    Ok(())
}

fn choose_types(
    rehearsal: &mut Rehearsal,
    values: &mut Values,
    seed: u64,
    random: &mut StdRng,
) -> Result<Vec<Oid>> {
    let all = values.column_types().map(|(oid, _)| oid);
    let (built_in, of_extensions): (Vec<_>, Vec<_>) = all.partition(|oid| is_built_in(*oid));
    let mut chosen = take_in_turn(&built_in, TYPES_IN_TURN, seed);
    chosen.extend(built_in.sample(random, 2));
    chosen.extend(of_extensions.sample(random, 3));
    for oid in chosen
        .iter()
        .chain(&[super::rows::TEXT, super::rows::BYTEA])
    {
        // Some functions of extensions crash the server for odd arguments.
        if values.explore(*oid, random).is_err() {
            rehearsal.restart(Event::Crash)?;
            values.resume(Session::open(rehearsal.server(), DATABASE)?)?;
        }
    }
    Ok(chosen)
}

fn choose_settings(session: &Session, random: &mut StdRng) -> Result<Vec<String>> {
    let mut settings: Vec<[String; 2]> = session.rows(SETTINGS)?;
    for name in ["lc_monetary", "lc_numeric", "lc_time"] {
        settings.extend(LOCALES.map(|locale| [name.to_owned(), locale.to_owned()]));
    }
    let chosen = settings.sample(random, 6);
    Ok(chosen
        .map(|[name, value]| format!("{name} = {}", quote_literal(value)))
        .collect())
}

impl Ingredients {
    /// `all_ddl` has the forms that the server supports.
    pub(crate) fn choose(
        rehearsal: &mut Rehearsal,
        all_ddl: &[Form],
        seed: u64,
        random: &mut StdRng,
    ) -> Result<Self> {
        install_extensions(rehearsal, random)?;
        let session = Session::open(rehearsal.server(), DATABASE)?;
        let settings = choose_settings(&session, random)?;
        let mut values = Values::read(session, random.random_bool(0.5))?;
        let mut names = PLAIN_NAMES.to_vec();
        if random.random_ratio(1, 4) {
            names.splice(..3, ODD_NAMES.sample(random, 3).copied());
        }
        let mut tables = choose_forms(&forms::TABLES, 0.3, random);
        tables.push(Form::read(forms::TABLES[0]));
        let mut writes = choose_forms(&forms::WRITES, 0.6, random);
        writes.extend([Form::read(forms::INSERT), Form::read(forms::INSERT)]);
        let ddl = all_ddl.iter().filter(|form| {
            let weight = f64::from(forms::weigh(form));
            random.random_bool(f64::min(0.15 + weight / 40.0, 0.6))
        });
        let ddl = ddl.cloned().collect();
        Ok(Self {
            column_types: choose_types(rehearsal, &mut values, seed, random)?,
            values,
            array_share: choose(&[0.0, 0.2, 0.5], random),
            large_share: choose(&[0.0, 0.25, 0.5], random),
            names,
            types: choose_forms(&forms::TYPES, 0.35, random),
            tables,
            writes,
            ddl,
            due_ddl: take_in_turn(all_ddl, FORMS_IN_TURN, seed),
            database_wide: choose_forms(&forms::DATABASE_WIDE, 0.25, random),
            settings,
            edges: choose_some(&EDGES, 0.3, random),
        })
    }
}
