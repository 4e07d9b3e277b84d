//! A whole database restores to a state that it really had, under random DDL on tables of every
//! kind, whatever is killed.

use holdfast_postgres_testing::{Options, Server, Version};
use holdfast_tests::clock;
use holdfast_types::{Millis, Timestamp};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::exactness::followed_database::{FollowedDatabase, SCHEMA};
use crate::exactness::scripts::{self, Writers};
use crate::exactness::seeds;
use crate::exactness::truth::Truth;

/// The number of instants that are restored for each seed.
const INSTANTS: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 1 min"]
async fn complete_points_are_exact_whatever_is_killed() {
    for seed in seeds() {
        compare_with_steps(seed).await;
    }
}

async fn compare_with_steps(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let options = Version::requested().map_or_else(Options::default, Options::of);
    let server = Server::start_alike(options).keep_for_test();
    let database = server.create_database("shop");
    scripts::create(server, &database);
    let publication = (seed % 4 == 3).to_string();
    let options = [("point_budget", "100%"), ("publication", &publication)];
    let mut shop = FollowedDatabase::on(server, database, "", &options).await;
    let writers = Writers::start(server, &shop.database, seed);
    let mut instants = Vec::new();
    for number in 0..INSTANTS {
        let reaching = shop.followed.reach_point(clock(server).plus(Millis(1000)));
        let point = writers.let_happen(reaching).await;
        instants.push(if number % 2 == 0 {
            point
        } else {
            clock(server)
        });
        if number % 2 == 1 {
            shop.followed.kill_something(&mut random).await;
        }
    }
    let scripts = writers.stop().await;
    shop.followed.reach_point(clock(server)).await;

    let mut points = 0;
    for instant in instants {
        let (mut copy, mut job) = shop.run_restore(instant, &[], false).await;
        if let Some(refusal) = &job.error {
            // No state lies within the recovery point. The one that the hint names must be restorable.
            let hint = refusal.hint.split_once("restore as_of ");
            let time = hint.and_then(|(_, rest)| rest.split(',').next()?.parse().ok());
            let time: Timestamp = time.unwrap_or_else(|| panic!("seed {seed}: {refusal:?}"));
            (copy, job) = shop.run_restore(time, &[], false).await;
        }
        assert_eq!(
            (&job.error, &job.problems),
            (&None, &Vec::new()),
            "seed {seed}"
        );
        points += job
            .notes
            .iter()
            .filter(|note| note.contains("the complete point of"))
            .count();
        let (repeated, last_step) = scripts.repeat_as_in(server, &copy).await;
        server.psql(&repeated, SCHEMA);
        let what = format!("seed {seed}: as of {instant}: {:?}", job.notes);
        assert!(last_step <= instant, "{what}: it has a step of {last_step}");
        Truth::read(server, &repeated).assert_is(&Truth::read(server, &copy), &what);
    }
    assert!(points > 0, "seed {seed}: no complete point was restored");

    for (event, is_failover) in [("a crash", false), ("a failover", true)] {
        server.kill();
        if is_failover {
            // The server becomes its own standby, so it has the slot as if it had synchronised it.
            server.put_file("standby.signal", b"");
        }
        server.launch();
        if is_failover {
            assert_eq!(server.psql("postgres", "SELECT pg_promote()"), "t");
        }
        let writers = Writers::start(server, &shop.database, seed + 1 + u64::from(is_failover));
        writers
            .let_happen(shop.followed.reach_point(clock(server)))
            .await;
        writers.stop().await;
        shop.followed.reach_point(clock(server)).await;
        let (copy, job) = shop.run_restore("latest", &[], false).await;
        assert_eq!(job.error, None, "seed {seed}");
        let what = format!("seed {seed}: the latest state, after {event}");
        Truth::read(server, &shop.database).assert_is(&Truth::read(server, &copy), &what);
    }
}
