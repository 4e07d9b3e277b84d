//! Compares the processor time of this build with that of a release, in one run on one server.
//!
//! `cargo xtask ci --long` puts a development build of the last release into `HOLDFAST_RELEASED_BIN`.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, STEP_TIMEOUT, ShopServer, holdfast_binary};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The builds take turns this many times.
const ROUNDS: usize = 5;

/// A build has lost if its best round costs this many percent of the other's worst.
const LOSS_PERCENT: u64 = 110;

/// The kernel counts in ticks of 10 ms, so a difference of up to this many says nothing.
const LEAST_LOSS_TICKS: u64 = 5;

/// The number of recovery points over which a follower is measured.
const FOLLOWED_POINTS: usize = 5;

const TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, total numeric, placed timestamptz, note text);
    INSERT INTO orders SELECT n, n / 100.0, now(), repeat(md5(n::text), 3) FROM generate_series(1, 200000) n;
    DO $$ BEGIN FOR n IN 1..50 LOOP
        EXECUTE format('CREATE TABLE small_%s (id serial PRIMARY KEY, name text)', n);
    END LOOP; END $$";

const UPDATE: &str = "UPDATE orders SET total = total + 1 WHERE id <= 10000";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Backup,
    Incremental,
    Restore,
    Follower,
}

/// Whose processor time is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Payer {
    /// This includes pg_dump.
    Holdfast,
    Server,
}

/// One build, and the ticks that it has cost in each round.
struct Contender {
    binary: PathBuf,
    ticks: BTreeMap<(Work, Payer), Vec<u64>>,
}

impl Contender {
    fn new(binary: PathBuf) -> Self {
        Self {
            binary,
            ticks: BTreeMap::new(),
        }
    }

    async fn play_round(&mut self) {
        let shop = ShopServer::with(Options::default().set("autovacuum", "off"), TABLES);
        shop.sql("VACUUM ANALYZE");
        let source = shop.server.dsn("shop");
        let chain = shop.directory.path("chain");
        let target = shop.server.dsn("back");
        let backup = ["backup", &source, "INTO", &chain];
        self.measure_command(
            &shop,
            Work::Backup,
            &[&backup[..], &["--start-chain"]].concat(),
        );
        shop.sql(UPDATE);
        self.measure_command(
            &shop,
            Work::Incremental,
            &[&backup[..], &["--append"]].concat(),
        );
        self.measure_command(&shop, Work::Restore, &["restore", &chain, "--to", &target]);
        let total = "SELECT sum(total) FROM orders";
        assert_eq!(shop.server.psql("back", total), shop.sql(total));
        self.measure_follower(&shop).await;
    }

    fn measure_command(&mut self, shop: &ShopServer, work: Work, words: &[&str]) {
        let state = shop.directory.path("state");
        let words = [words, &["--state-dir", &state]].concat();
        let words = words.into_iter().map(str::to_owned).collect();
        let server_before = count_server_ticks(&shop.server);
        let own_before = read_ticks("self").children;
        let mut command =
            Process::start_binary(&self.binary, "command", shop.directory.root(), words);
        assert_eq!(command.wait(STEP_TIMEOUT), 0, "{}", command.log());
        self.record(
            work,
            Payer::Holdfast,
            read_ticks("self").children - own_before,
        );
        self.record(
            work,
            Payer::Server,
            count_server_ticks(&shop.server).saturating_sub(server_before),
        );
    }

    /// The server's time includes the updates, which are the same for both builds.
    async fn measure_follower(&mut self, shop: &ShopServer) {
        let follower = shop.start_follower_of(&self.binary, &shop.directory.path("c"));
        shop.wait_for_log().await;
        let pid = follower.pid().to_string();
        let server_before = count_server_ticks(&shop.server);
        let own_before = read_ticks(&pid).total();
        for _ in 0..FOLLOWED_POINTS {
            shop.sql(UPDATE);
            shop.wait_for_log().await;
        }
        self.record(
            Work::Follower,
            Payer::Holdfast,
            read_ticks(&pid).total() - own_before,
        );
        self.record(
            Work::Follower,
            Payer::Server,
            count_server_ticks(&shop.server).saturating_sub(server_before),
        );
    }

    fn record(&mut self, work: Work, payer: Payer, ticks: u64) {
        self.ticks.entry((work, payer)).or_default().push(ticks);
    }
}

/// User and system time.
#[derive(Debug, Default)]
struct Ticks {
    own: u64,
    /// Only the children that have ended count.
    children: u64,
}

impl Ticks {
    fn total(&self) -> u64 {
        self.own + self.children
    }
}

/// Returns zeros for a process that has ended.
fn read_ticks(pid: &str) -> Ticks {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return Ticks::default();
    };
    let (_, fields) = stat.rsplit_once(") ").expect("a name in parentheses");
    let times = fields.split(' ').skip(11).take(4);
    let times: Vec<u64> = times
        .map(|ticks| ticks.parse().expect("a number"))
        .collect();
    Ticks {
        own: times[..2].iter().sum(),
        children: times[2..].iter().sum(),
    }
}

/// Sums the time of the postmaster, and of its running and ended processes.
fn count_server_ticks(server: &Server) -> u64 {
    let file = std::fs::read_to_string(server.data().join("postmaster.pid")).expect("a server");
    let postmaster = file.lines().next().expect("a process id");
    let running = server.psql("postgres", "SELECT pid FROM pg_stat_activity");
    let processes = running.lines().chain([postmaster]);
    processes.map(|pid| read_ticks(pid).total()).sum()
}

/// Whether every round of `new` costs clearly more than every round of `old`.
fn is_loss(old: &[u64], new: &[u64]) -> bool {
    let worst_old = old.iter().max().expect("a round");
    let best_new = new.iter().min().expect("a round");
    best_new * 100 > worst_old * LOSS_PERCENT && best_new - worst_old > LEAST_LOSS_TICKS
}

fn find_median(ticks: &[u64]) -> u64 {
    let mut sorted = ticks.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

#[test]
fn only_a_difference_beyond_the_noise_is_a_loss() {
    assert!(is_loss(&[100, 104], &[120, 130]));
    assert!(!is_loss(&[100, 125], &[120, 130]));
    assert!(!is_loss(&[100, 104], &[110, 112]));
    assert!(!is_loss(&[2, 3], &[6, 7]));
    assert!(!is_loss(&[120, 130], &[100, 104]));
}

#[tokio::test]
#[ignore = "needs a release in HOLDFAST_RELEASED_BIN"]
async fn no_work_costs_more_than_in_the_last_release() {
    let released = std::env::var_os("HOLDFAST_RELEASED_BIN").expect("HOLDFAST_RELEASED_BIN is set");
    let mut old = Contender::new(released.into());
    let mut new = Contender::new(holdfast_binary());
    for _ in 0..ROUNDS {
        old.play_round().await;
        new.play_round().await;
    }
    let mut losses = Vec::new();
    for (figure, before) in &old.ticks {
        let now = &new.ticks[figure];
        let percent = find_median(now) * 100 / find_median(before).max(1);
        println!("{figure:?}: {percent} % of the release; ticks {now:?} against {before:?}");
        if is_loss(before, now) {
            losses.push(figure);
        }
    }
    assert!(losses.is_empty(), "costlier than the release: {losses:?}");
}
