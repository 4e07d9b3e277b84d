//! A random transaction of a random workload is undone. Without conflicts, the result is that of the
//! workload without it. Otherwise the conflicts and the result are those of a simple model.

use holdfast_postgres_testing::connect;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::Client;

use super::numbered;
use crate::exactness::followed_database::FollowedDatabase;
use crate::exactness::seeds;

const ROUNDS: usize = 14;

const TABLES: &str = "
CREATE TABLE parents (id int PRIMARY KEY, value int, large text);
ALTER TABLE parents ALTER large SET STORAGE EXTERNAL;
CREATE TABLE children (id int PRIMARY KEY, value int, parent int REFERENCES parents ON DELETE CASCADE) PARTITION BY HASH (id);
CREATE TABLE children_0 PARTITION OF children FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE children_1 PARTITION OF children FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE logged (value int);
ALTER TABLE logged REPLICA IDENTITY FULL;
CREATE TABLE scanned (value int);
INSERT INTO parents SELECT n, n, repeat(n::text, 9000) FROM generate_series(1, 9) n;
INSERT INTO children SELECT n, n, n % 9 + 1 FROM generate_series(1, 24) n;
INSERT INTO logged SELECT n / 2 FROM generate_series(1, 12) n;
INSERT INTO scanned SELECT n / 2 FROM generate_series(1, 12) n";

/// Each row's table and name, as a conflict has them, its content, and its parent. The content of a row
/// without a key is the number of its copies.
const STATE: &str = "SELECT 'public.parents', 'id=' || id, md5(p::text), NULL FROM parents p
    UNION ALL SELECT 'public.' || tableoid::regclass, 'id=' || id, c::text, 'id=' || parent FROM children c
    UNION ALL SELECT 'public.logged', t::text, count(*)::text, NULL FROM logged t GROUP BY 2
    UNION ALL SELECT 'public.scanned', t::text, count(*)::text, NULL FROM scanned t GROUP BY 2";

type RowName = (String, String);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    content: String,
    parent: Option<RowName>,
}

type State = BTreeMap<RowName, Row>;

async fn read_state(client: &Client) -> State {
    let read = |row: tokio_postgres::Row| {
        let parent: Option<String> = row.get(3);
        let parent = parent.map(|key| ("public.parents".to_owned(), key));
        (
            (row.get(0), row.get(1)),
            Row {
                content: row.get(2),
                parent,
            },
        )
    };
    client
        .query(STATE, &[])
        .await
        .expect("the rows")
        .into_iter()
        .map(read)
        .collect()
}

/// Makes statements about the rows that exist. No value is written twice.
struct Workload {
    random: StdRng,
    last_value: u32,
    client: Client,
}

impl Workload {
    async fn pick(&mut self, table: &str, column: &str) -> i32 {
        let rows = self
            .client
            .query(&format!("SELECT {column} FROM {table} ORDER BY 1"), &[])
            .await;
        rows.expect("the rows")
            .choose(&mut self.random)
            .map_or(0, |row| row.get(0))
    }

    async fn make_statement(&mut self) -> String {
        self.last_value += 1;
        let new = self.last_value;
        let parent = self.pick("parents", "id").await;
        let child = self.pick("children", "id").await;
        let keyless = ["logged", "scanned"][self.random.random_range(0..2)];
        let old = self.pick(keyless, "value").await;
        match self
            .random
            .random_range(if parent == 0 { 0..1 } else { 0..12 })
        {
            0 => format!("INSERT INTO parents VALUES ({new}, {new}, repeat('{new}', 3000))"),
            1 => format!("UPDATE parents SET value = {new} WHERE id = {parent}"),
            2 => format!(
                "UPDATE parents SET value = {new}, large = repeat('{new}', 3000) WHERE id = {parent}"
            ),
            3 => format!("DELETE FROM parents WHERE id = {parent}"),
            // Right after a deletion, it would look like a move to another partition.
            4 | 5 => format!(
                "INSERT INTO logged VALUES ({new}); INSERT INTO children VALUES ({new}, {new}, {parent})"
            ),
            6 => format!("UPDATE children SET value = {new}, parent = {parent} WHERE id = {child}"),
            7 => format!("UPDATE children SET id = {new} WHERE id = {child}"),
            8 => format!("DELETE FROM children WHERE id = {child}"),
            9 | 10 => format!("INSERT INTO {keyless} VALUES ({new}), ({new})"),
            _ => format!("DELETE FROM {keyless} WHERE value = {old}"),
        }
    }

    /// Runs some statements, and returns them.
    async fn run(&mut self, count: usize) -> Vec<String> {
        let mut statements = Vec::new();
        for _ in 0..count {
            let sql = self.make_statement().await;
            self.client.batch_execute(&sql).await.expect(&sql);
            statements.push(sql);
        }
        statements
    }

    /// Chooses a transaction and later ones, without keeping their effects. Also returns the state
    /// that the later ones give alone, unless they need the first.
    async fn choose_round(&mut self) -> (String, String, Option<State>) {
        self.client
            .batch_execute("BEGIN")
            .await
            .expect("a transaction");
        let counts = [1..7, 0..7].map(|range| self.random.random_range(range));
        let accident = self.run(counts[0]).await.join("; ");
        let later = self.run(counts[1]).await.join("; ");
        let replayed = self
            .client
            .batch_execute(&format!("ROLLBACK; BEGIN; {later}"))
            .await;
        let replay = match replayed {
            Ok(()) => Some(read_state(&self.client).await),
            Err(_) => None,
        };
        self.client
            .batch_execute("ROLLBACK")
            .await
            .expect("a rollback");
        (accident, later, replay)
    }
}

/// Returns the old and the new key of each child that some statements move.
fn list_moves(statements: &str) -> impl Iterator<Item = [String; 2]> {
    statements.split("; ").filter_map(|sql| {
        let (new, old) = sql
            .strip_prefix("UPDATE children SET id = ")?
            .split_once(" WHERE id = ")?;
        Some([old, new].map(|id| format!("id={id}")))
    })
}

/// Returns the keys that the moves of a transaction connect with a row's own, or none.
fn find_group(accident: &str, (table, key): &RowName) -> BTreeSet<String> {
    let mut groups: Vec<BTreeSet<String>> = Vec::new();
    for [old, new] in list_moves(accident).filter(|_| table.contains("children")) {
        match groups.iter_mut().find(|group| group.contains(&old)) {
            Some(group) => group.extend([new]),
            None => groups.push([old, new].into()),
        }
    }
    groups
        .into_iter()
        .find(|group| group.contains(key))
        .unwrap_or_default()
}

/// Returns the conflicts, and the state after an undo that skips them.
fn predict(
    [before, after, live]: [&State; 3],
    accident: &str,
    later: &str,
) -> (BTreeSet<RowName>, State) {
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changed: Vec<_> = names
        .into_iter()
        .filter(|name| before.get(name) != after.get(name))
        .collect();
    let is_back = |name: &RowName| live.get(name) == before.get(name);
    // A row without a key may be half of an update.
    let needs_nothing = |name: &RowName| {
        if name.1.starts_with('(') {
            changed
                .iter()
                .all(|other| other.0 != name.0 || is_back(other))
        } else {
            is_back(name)
        }
    };
    let open = changed
        .iter()
        .filter(|name| !needs_nothing(name))
        .map(|name| (*name).clone());
    let (mut undone, mut conflicts): (BTreeSet<_>, BTreeSet<_>) =
        open.partition(|name| live.get(name) == after.get(name));
    let is_grouped = |one: &RowName, other: &RowName| {
        other.0.contains("children") && find_group(accident, one).contains(&other.1)
    };
    let has_moved_since = |name: &&&RowName| {
        name.0.contains("children")
            && find_group(accident, name).is_empty()
            && list_moves(later).any(|[old, _]| old == name.1)
    };
    conflicts.extend(
        changed
            .iter()
            .filter(has_moved_since)
            .map(|name| (*name).clone()),
    );
    let is_altered = |name: &&RowName| live.get(name) != after.get(name);
    loop {
        let troubled: Vec<_> = conflicts
            .iter()
            .chain(after.keys().filter(is_altered))
            .cloned()
            .collect();
        conflicts.extend(undone.extract_if(.., |own| {
            troubled.iter().any(|other| is_grouped(own, other))
        }));
        let mut state = live.clone();
        state.retain(|name, _| !undone.contains(name));
        state.extend(
            undone
                .iter()
                .filter_map(|name| Some((name.clone(), before.get(name)?.clone()))),
        );
        let orphans = state
            .iter()
            .filter_map(|(name, row)| Some((name, row.parent.as_ref()?)));
        let orphans = orphans.filter(|(_, parent)| !state.contains_key(parent));
        // A parent that was there stays. One that was gone keeps its child from coming back.
        let blocked = orphans.map(|(child, parent)| {
            if live.contains_key(parent) {
                parent
            } else {
                child
            }
        });
        let blocked: Vec<_> = blocked.cloned().collect();
        if blocked.is_empty() {
            return (conflicts, state);
        }
        undone.retain(|name| !blocked.contains(name));
        conflicts.extend(blocked);
    }
}

/// Returns whether the undo had conflicts.
async fn play_round(shop: &FollowedDatabase, workload: &mut Workload) -> bool {
    workload.run(3).await;
    let (accident, later, replay) = workload.choose_round().await;
    // Only complete points tell the changes of this table apart.
    let separate = async || {
        if accident.contains("scanned") {
            shop.run_to_point("").await;
        }
    };
    separate().await;
    let before = read_state(&workload.client).await;
    let number = shop.psql(&numbered(&accident));
    let after = read_state(&workload.client).await;
    separate().await;
    shop.run(&later).await;
    let live = read_state(&workload.client).await;
    if before == after {
        return false;
    }
    println!("undoing {accident}\nafter {later}");

    let (conflicts, expected) = predict([&before, &after, &live], &accident, &later);
    let plan = shop.undo(&number, &["--on-conflict", "stop", "--json"]);
    assert_eq!(
        plan.code == 0,
        conflicts.is_empty(),
        "{}{}",
        plan.stdout,
        plan.stderr
    );
    let text = |value: &serde_json::Value| value.as_str().expect("text").to_owned();
    let plan = plan.json();
    let found = plan["conflicts"].as_array().expect("conflicts").iter();
    assert_eq!(
        found
            .map(|conflict| (text(&conflict["table"]), text(&conflict["key"])))
            .collect::<BTreeSet<_>>(),
        conflicts
    );
    assert_eq!(
        read_state(&workload.client).await,
        live,
        "a plan writes nothing"
    );

    let undone = shop.undo(&number, &["--yes", "--on-conflict", "skip"]);
    undone.assert_ok();
    let state = read_state(&workload.client).await;
    assert_eq!(state, expected);
    if conflicts.is_empty() {
        // Later statements may need a row of the accident, and then delete it.
        assert!(
            replay.is_none_or(|replay| replay == state),
            "the undo differs from the replay"
        );
        repeat_undo(shop, &workload.client, &accident, &number).await;
    }
    !conflicts.is_empty()
}

/// The application writes the accident's values on purpose. A second undo must keep them.
async fn repeat_undo(shop: &FollowedDatabase, client: &Client, accident: &str, number: &str) {
    let statements = accident.split("; ");
    let is_repeatable = |sql: &&str| {
        ["UPDATE parents", "logged", "scanned"]
            .iter()
            .any(|text| sql.contains(text))
    };
    let repeated: Vec<_> = statements.filter(is_repeatable).collect();
    if repeated.is_empty() {
        return;
    }
    shop.run(&repeated.join("; ")).await;
    let meant = read_state(client).await;
    let again = shop.undo(number, &["--yes", "--on-conflict", "merge"]);
    assert!([0, 4].contains(&again.code), "{}", again.stderr);
    assert_eq!(read_state(client).await, meant);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_undo_gives_the_workload_without_the_transaction_or_names_exactly_the_conflicts() {
    for seed in seeds() {
        let shop = FollowedDatabase::with(TABLES, &[("point_budget", "100%")]).await;
        let mut workload = Workload {
            random: StdRng::seed_from_u64(seed),
            last_value: 100,
            client: connect(shop.server, &shop.database).await,
        };
        let mut with_conflicts = 0;
        for _ in 0..ROUNDS {
            with_conflicts += usize::from(play_round(&shop, &mut workload).await);
        }
        println!("seed {seed}: {with_conflicts} of {ROUNDS} rounds had conflicts");
    }
}
