//! Generated schemas, whose rows record their true owner in the column `truth`.
//!
//! After an undo, the customer has its old rows and everybody else the new ones. A copy has exactly the customer's
//! rows, its members and the shared rows. Only a refusal or a problem that names a table excuses a difference in those,
//! and nothing excuses another.

use holdfast_tests::Output;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Teams;

const NOUNS: [(&str, &str); 8] = [
    ("account", "accounts"),
    ("box", "boxes"),
    ("category", "categories"),
    ("line_item", "line_items"),
    ("person", "people"),
    ("report", "reports"),
    ("status", "statuses"),
    ("task", "tasks"),
];

/// A type of keys, and the key of the row with the number `:n`.
const KEYS: [(&str, &str); 4] = [
    ("int", ":n"),
    ("int8", "(:n) * 10000000000"),
    ("uuid", "md5((:n)::text)::uuid"),
    ("text", "'k' || (:n)"),
];

/// How a table refers to its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LinkStyle {
    ForeignKey,
    OptionalKey,
    /// A key on the parent's `(account_id, id)`.
    CompositeKey,
    Name,
    TypeColumn,
    /// Only the first rows have a parent in another table.
    Tree,
    /// It has no primary key, and no children.
    JoinTable,
    /// Nothing shows what the column means.
    Hidden,
    /// Its last rows have no account, and are for everybody.
    NullTenant,
    /// An heir has some of its rows.
    Inherited,
    /// A table with a longer name has the same keys as its parent, which may be misread.
    Misleading,
}

const STYLES: [LinkStyle; 13] = {
    use LinkStyle::{
        CompositeKey, ForeignKey, Hidden, Inherited, JoinTable, Misleading, Name, NullTenant,
        OptionalKey, Tree, TypeColumn,
    };
    [
        ForeignKey,
        ForeignKey,
        OptionalKey,
        CompositeKey,
        Name,
        Name,
        TypeColumn,
        Tree,
        JoinTable,
        Hidden,
        NullTenant,
        Inherited,
        Misleading,
    ]
};

/// The truth of the shared rows.
const SHARED: u32 = 8;

/// User `n` is a member of account `n % 3`, if `n` is below 6. The others are the operator's staff.
const PEOPLE: &str = "CREATE TABLE users (id int PRIMARY KEY, truth int, email text NOT NULL UNIQUE, password text NOT NULL);
    INSERT INTO users SELECT n, CASE WHEN n < 6 THEN n % 3 ELSE 9 END, n || '@mail.example', 'hash' FROM generate_series(0, 7) n;";

struct GeneratedTable {
    noun: &'static str,
    name: &'static str,
    key: (&'static str, &'static str),
    style: LinkStyle,
    /// What follows the number, the truth and the key in a row with the number `n`.
    links: Vec<String>,
}

/// A schema with three customers. The row with the number `n` belongs to `n % 3`.
struct GeneratedSchema {
    name: String,
    tables: Vec<GeneratedTable>,
    random: StdRng,
    sql: String,
}

impl GeneratedTable {
    fn spell_key(&self, number: &str) -> String {
        self.key.1.replace(":n", number)
    }

    fn write_rows(&self, schema: &str, numbers: &str) -> String {
        let values = [
            &["n, n % 3, 'first'".to_owned(), self.spell_key("n")],
            &self.links[..],
        ]
        .concat();
        format!(
            "INSERT INTO {schema}.{} SELECT {} FROM generate_series({numbers}) n",
            self.name,
            values.join(", ")
        )
    }
}

impl GeneratedSchema {
    fn new(seed: u64) -> Self {
        let name = format!("seed_{seed}");
        let mut schema = Self {
            sql: format!("CREATE SCHEMA {name}; SET search_path = {name}; {PEOPLE}"),
            name,
            tables: Vec::new(),
            random: StdRng::seed_from_u64(seed),
        };
        for (noun, name) in NOUNS {
            schema.add_table(noun, name);
        }
        let root = &schema.tables[0];
        schema.sql += &format!(
            "CREATE TABLE memberships (account_id {} REFERENCES accounts ON DELETE CASCADE, user_id int REFERENCES users, PRIMARY KEY (account_id, user_id));
            INSERT INTO memberships SELECT {}, n FROM generate_series(0, 5) n;",
            root.key.0,
            root.spell_key("n % 3")
        );
        schema
    }

    fn add_table(&mut self, noun: &'static str, name: &'static str) {
        let mut table = GeneratedTable {
            noun,
            name,
            key: *KEYS.choose(&mut self.random).expect("a key"),
            style: LinkStyle::ForeignKey,
            links: Vec::new(),
        };
        let mut columns = Vec::new();
        if !self.tables.is_empty() {
            table.style = *STYLES.choose(&mut self.random).expect("a style");
            columns = self.link_table(&mut table);
        }
        // Members, guests and the staff have written some rows.
        if table.style != LinkStyle::NullTenant && self.random.random_bool(0.4) {
            columns.push("author_id int NOT NULL REFERENCES users".to_owned());
            table.links.push("n % 8".to_owned());
        }
        let is_join_table = table.style == LinkStyle::JoinTable;
        let key = if is_join_table { "" } else { "PRIMARY KEY" };
        columns.insert(
            0,
            format!("number int, truth int, note text, id {} {key}", table.key.0),
        );
        self.sql += &format!("CREATE TABLE {name} ({})", columns.join(", "));
        if is_join_table {
            self.sql += &format!("; ALTER TABLE {name} REPLICA IDENTITY FULL");
        } else if ![LinkStyle::CompositeKey, LinkStyle::Inherited].contains(&table.style)
            && self.random.random_bool(0.25)
        {
            self.sql += " PARTITION BY HASH (id)";
            for part in 0..2 {
                self.sql += &format!(
                    "; CREATE TABLE {name}_{part} PARTITION OF {name} FOR VALUES WITH (MODULUS 2, REMAINDER {part})"
                );
            }
        }
        let numbers = if self.tables.is_empty() {
            "0, 2"
        } else {
            "0, 29"
        };
        self.sql += &format!("; {};", table.write_rows(&self.name, numbers));
        match table.style {
            LinkStyle::NullTenant => {
                // A person without an account is not for everybody.
                let truth = if name == "people" { 9 } else { SHARED };
                self.sql += &format!(
                    "INSERT INTO {name} SELECT n, {truth}, 'first', {} FROM generate_series(50, 51) n;",
                    table.spell_key("n")
                );
            }
            LinkStyle::Inherited => {
                self.sql += &format!(
                    "CREATE TABLE {name}_archive (PRIMARY KEY (id)) INHERITS ({name});
                    WITH old AS (DELETE FROM {name} WHERE number < 9 RETURNING *) INSERT INTO {name}_archive TABLE old;"
                );
            }
            _ => {}
        }
        self.tables.push(table);
    }

    /// Chooses a table's parent. Returns the columns of the link, and sets their values.
    fn link_table(&mut self, table: &mut GeneratedTable) -> Vec<String> {
        let parents: Vec<_> = self
            .tables
            .iter()
            .filter(|other| other.style != LinkStyle::JoinTable)
            .collect();
        let parent = *parents.choose(&mut self.random).expect("a parent");
        let GeneratedTable {
            noun,
            name,
            key: (key_type, _),
            ..
        } = parent;
        let root = &self.tables[0];
        let number = if *name == root.name {
            "n % 3"
        } else {
            "n % 3 + n * 7 % 10 * 3"
        };
        let value = parent.spell_key(number);
        let reference = format!("REFERENCES {name} ON DELETE CASCADE");
        // A foreign key does not reach the rows of an heir.
        if parent.style == LinkStyle::Inherited && table.style != LinkStyle::TypeColumn {
            table.style = LinkStyle::Name;
        }
        let account = (
            format!("account_id {} NOT NULL", root.key.0),
            root.spell_key("n % 3"),
        );
        let links = match table.style {
            LinkStyle::ForeignKey | LinkStyle::JoinTable => {
                vec![(format!("above {key_type} NOT NULL {reference}"), value)]
            }
            LinkStyle::OptionalKey => vec![(format!("{noun}_id {key_type} {reference}"), value)],
            LinkStyle::CompositeKey if parent.style == LinkStyle::CompositeKey => {
                let key = format!(
                    "FOREIGN KEY (account_id, above) REFERENCES {name} (account_id, id) ON DELETE CASCADE"
                );
                vec![
                    account,
                    (
                        format!("above {key_type} NOT NULL, UNIQUE (account_id, id), {key}"),
                        value,
                    ),
                ]
            }
            LinkStyle::CompositeKey => {
                vec![(format!("{}, UNIQUE (account_id, id)", account.0), account.1)]
            }
            LinkStyle::Name | LinkStyle::Inherited => {
                vec![(format!("{noun}_id {key_type} NOT NULL"), value)]
            }
            LinkStyle::Misleading => {
                self.sql += &format!(
                    "CREATE TABLE {}_{name} AS SELECT id FROM {name}; ALTER TABLE {0}_{name} ADD PRIMARY KEY (id);",
                    table.noun
                );
                vec![(format!("{noun}_id {key_type} NOT NULL"), value)]
            }
            LinkStyle::NullTenant => {
                vec![(
                    format!(
                        "account_id {} REFERENCES accounts ON DELETE CASCADE",
                        root.key.0
                    ),
                    account.1,
                )]
            }
            LinkStyle::TypeColumn => {
                let class = format!("replace(initcap('{noun}'), '_', '')");
                vec![
                    ("thing_type text".to_owned(), class),
                    ("thing_id text".to_owned(), value),
                ]
            }
            LinkStyle::Tree => vec![
                (
                    format!("{noun}_id {key_type} {reference}"),
                    format!("CASE WHEN n < 6 OR n >= 30 THEN {value} END"),
                ),
                (
                    format!("parent_id {}", table.key.0),
                    format!(
                        "CASE WHEN n BETWEEN 6 AND 29 THEN {} END",
                        table.spell_key("n % 6 + (n / 6 + 1) % 5 * 6")
                    ),
                ),
            ],
            LinkStyle::Hidden => vec![(format!("above_ref {key_type} NOT NULL"), value)],
        };
        let columns;
        (columns, table.links) = links.into_iter().unzip();
        columns
    }

    /// Returns transactions of all customers, one on each line. Those that insert come first, so that their parents exist.
    fn write_changes(&mut self) -> String {
        let mut lines = Vec::new();
        for table in &self.tables[1..] {
            if self.random.random_bool(0.4) {
                lines.push(table.write_rows(&self.name, "30, 35"));
            }
        }
        for _ in 0..12 {
            let table = self.tables.choose(&mut self.random).expect("a table").name;
            let table = format!("{}.{table}", self.name);
            let truth = [1, 1, 2].choose(&mut self.random).expect("a customer");
            let share = self.random.random_range(1..4);
            lines.push(match self.random.random_range(0..3) {
                0 => format!("UPDATE {table} SET note = note || '+'"),
                1 => format!("UPDATE {table} SET note = 'changed' WHERE truth = {truth}"),
                _ => format!(
                    "DELETE FROM {table} WHERE truth = {truth} AND number / 3 % {share} = 0"
                ),
            });
        }
        lines.join("\n")
    }

    /// Returns the rows of each table that meet a condition.
    fn read_rows(&self, teams: &Teams, database: &str, condition: &str) -> Vec<String> {
        let select = |table: &GeneratedTable| {
            format!(
                "SELECT '>' || coalesce(string_agg(t::text, ' ' ORDER BY t::text), '') FROM {}.{} t WHERE {condition};",
                self.name, table.name
            )
        };
        let rows = teams.shop.server.psql(
            database,
            &self.tables.iter().map(select).collect::<String>(),
        );
        rows.lines().map(str::to_owned).collect()
    }

    /// Asserts that the customer's rows are as expected, unless a problem names a hidden link's table.
    fn assert_whole(&self, found: &[String], expected: &[String], output: &Output) -> bool {
        let story = format!("{output:?}\n{}", self.sql);
        let is_named = |table: &&GeneratedTable| {
            let mut lines = output.stdout.lines().chain(output.stderr.lines());
            lines.any(|line| {
                line.contains("`--link ") && line.contains(&format!("{}.{}", self.name, table.name))
            })
        };
        let has_hidden_link = self
            .tables
            .iter()
            .any(|table| [LinkStyle::Hidden, LinkStyle::Misleading].contains(&table.style));
        if output.code == 0 {
            assert_eq!(found, expected, "{story}");
        } else {
            assert!(
                [4, 8].contains(&output.code)
                    && has_hidden_link
                    && self.tables.iter().any(|table| is_named(&table)),
                "{story}"
            );
        }
        output.code == 0
    }

    /// Returns how many of the copy and the undo were whole.
    fn check(&mut self, teams: &Teams, others: &str) -> usize {
        let root = &self.tables[0];
        let key = teams.shop.sql(&format!("SELECT {}", root.spell_key("1")));
        let customer = format!("--for {}.{}={key}", self.name, root.name);
        let old = self.read_rows(teams, "shop", "truth = 1");
        let with_shared = self.read_rows(teams, "shop", &format!("truth IN (1, {SHARED})"));
        let copied = teams.restore(&self.name, &format!("{customer} {others}"));
        if copied.code == 4 {
            teams
                .restore(&self.name, &format!("{customer} {others} --accept links"))
                .assert_ok();
        }
        assert!([0, 4].contains(&copied.code), "{}\n{copied:?}", self.sql);
        let strangers = self.read_rows(teams, &self.name, &format!("truth NOT IN (1, {SHARED})"));
        assert!(
            strangers.iter().all(|rows| rows == ">"),
            "{}\n{strangers:?}",
            self.sql
        );
        let people = format!(
            "SELECT string_agg(id::text, ' ' ORDER BY id) FROM {}.users WHERE email LIKE '%@mail.example' OR password = 'hash'",
            self.name
        );
        assert_eq!(
            teams.shop.server.psql(&self.name, &people),
            "1 4",
            "{}",
            self.sql
        );
        let is_copied = self.assert_whole(
            &self.read_rows(teams, &self.name, "true"),
            &with_shared,
            &copied,
        );

        let changes = self.write_changes();
        self.sql += &changes;
        let period = teams.commit(&changes);
        let new = self.read_rows(teams, "shop", "truth <> 1");
        let undone = teams.undo(&format!("{customer} --kind all {period}"));
        assert_eq!(
            self.read_rows(teams, "shop", "truth <> 1"),
            new,
            "{}\n{undone:?}",
            self.sql
        );
        let is_undone =
            self.assert_whole(&self.read_rows(teams, "shop", "truth = 1"), &old, &undone);
        usize::from(is_copied) + usize::from(is_undone)
    }
}

/// Returns the number of whole results.
async fn check_seeds(seeds: impl Iterator<Item = u64> + Clone) -> usize {
    let mut schemas: Vec<_> = seeds.clone().map(GeneratedSchema::new).collect();
    let tables: String = schemas.iter().map(|schema| schema.sql.as_str()).collect();
    let teams = Teams::begin(&format!(
        "CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; SET ROLE app; {tables}"
    ))
    .await;
    let mut whole = 0;
    for (schema, seed) in schemas.iter_mut().zip(seeds.clone()) {
        let others: String = seeds
            .clone()
            .filter(|other| *other != seed)
            .map(|other| format!(" -N seed_{other}"))
            .collect();
        whole += schema.check(&teams, &others);
    }
    whole
}

#[tokio::test]
async fn a_customer_is_whole_or_a_problem_names_the_table() {
    // In seed 158, a type column names a table whose own link is hidden. In 186, it names customer 0.
    assert!(check_seeds((3..6).chain([158, 186])).await > 0);
}

#[tokio::test]
#[ignore = "long: 8 min"]
async fn a_hundred_schemas_give_whole_customers_or_problems() {
    let start: u64 =
        std::env::var("HOLDFAST_FUZZ_SEED").map_or(100, |seed| seed.parse().expect("a seed"));
    let mut whole = 0;
    for first in (start..start + 100).step_by(10) {
        whole += check_seeds(first..first + 10).await;
    }
    println!("whole: {whole} of 100 copies and 100 undos");
    assert!(whole >= 80);
}
