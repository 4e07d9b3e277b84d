//! A standby has the contents of large objects before its promotion.

use holdfast_tests::{Output, assert_ends};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::StandbyPair;
use crate::exactness::seeds;

/// An object that nothing changes at the source.
const STILL: u32 = 70_004;

/// They lie at and around the boundaries of pages.
const SIZES: [u32; 8] = [0, 0, 1, 2047, 2048, 4096, 5000, 102_400];

/// A standby may lack empty objects, or have too many.
const CONTENTS: &str =
    "SELECT oid, length(lo_get(oid)), md5(lo_get(oid)) FROM pg_largeobject_metadata
    WHERE oid <> 70004 AND lo_get(oid) <> '' ORDER BY 1";

const ALL_OBJECTS: &str =
    "SELECT oid, lomowner::regrole, md5(lo_get(oid)) FROM pg_largeobject_metadata ORDER BY 1";

fn draw_change(random: &mut StdRng) -> String {
    let oid = [70_001, 70_002, 70_003, 70_005, 70_009, 80_000]
        .choose(random)
        .expect("an object");
    let [offset, length] = [(); 2].map(|()| SIZES.choose(random).expect("a size"));
    let bytes = format!(
        "repeat('{}', {length})::bytea",
        random.random_range('a'..='z')
    );
    let change = match random.random_range(0..8) {
        0..=2 => format!("lo_put({oid}, {offset}, {bytes})"),
        3 | 4 => format!("lo_truncate(lo_open({oid}, 131072), {offset})"),
        5 => format!("lo_unlink({oid})"),
        6 => format!("lo_unlink({oid}), lo_put(lo_create({oid}), {offset}, {bytes})"),
        _ => format!("lo_create({oid})"),
    };
    format!(
        "DO $$ BEGIN PERFORM {change}; EXCEPTION WHEN unique_violation THEN NULL;
         WHEN undefined_object THEN PERFORM lo_from_bytea({oid}, {bytes}); END $$;"
    )
}

impl StandbyPair {
    fn change_objects(&self, random: &mut StdRng) {
        let changes: String = (0..30).map(|_| draw_change(random)).collect();
        self.source.sql(&format!("SET ROLE app; {changes}"));
    }

    /// A point copies all objects again once their changes outweigh them, so this one is large.
    fn create_still_object(&self) {
        self.source.sql(&format!(
            "SET ROLE app; SELECT lo_from_bytea({STILL}, repeat('still', 2000000)::bytea)"
        ));
    }

    fn back_up(&self, options: &str) {
        self.source
            .types(&format!("holdfast backup $SERVER/shop INTO ./c {options}"))
            .assert_ok();
    }

    /// A step that reads all objects would undo this.
    fn mark_still_object(&self, mark: &str) {
        let sql = format!("BEGIN READ WRITE; SELECT lo_put({STILL}, 0, '{mark}'); COMMIT");
        self.spare.psql("shop", &sql);
    }

    fn promote_without_comparing(&self, options: &str) {
        self.run("promote", options).assert_ok();
        let mark = format!("SELECT convert_from(lo_get({STILL}, 0, 5), 'UTF8')");
        assert_eq!(self.spare.psql("shop", &mark), "drift");
        self.mark_still_object("still");
        self.assert_promoted();
    }
}

#[tokio::test]
#[ignore = "long: 1 min"]
async fn steps_between_points_write_only_the_pages_that_have_changed() {
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut shop = StandbyPair::new().await;
        shop.create_still_object();
        let keeper = shop.keep(&[]);
        // The first objects come with an incremental, and the step from there to a point compares them all.
        for _ in 0..2 {
            shop.change_objects(&mut random);
            shop.wait_until_equal(CONTENTS).await;
        }
        shop.mark_still_object("drift");
        for round in 0..12 {
            shop.change_objects(&mut random);
            shop.wait_until_equal(CONTENTS).await;
            if round == 3 {
                shop.source.sql("ALTER TABLE lines ADD note text");
                shop.wait_for_incremental().await;
            }
        }
        // The promotion's own step leads from a point to a layer.
        drop(keeper);
        shop.follower.kill();
        shop.change_objects(&mut random);
        shop.back_up("--append --state-dir follower");
        let shown = shop.source.types("holdfast backups show ./c --json").json();
        let last = shown["layers"].as_array().and_then(|layers| layers.last());
        let end = last
            .and_then(|layer| layer["end"].as_str())
            .expect("a layer");
        shop.promote_without_comparing(&format!("--as-of {end}"));
    }
}

#[tokio::test]
#[ignore = "long"]
async fn steps_between_layers_write_only_the_objects_that_have_changed() {
    for seed in seeds() {
        let mut random = StdRng::seed_from_u64(seed);
        let mut shop = StandbyPair::new().await;
        shop.follower.kill();
        shop.create_still_object();
        shop.change_objects(&mut random);
        shop.back_up("--start-chain");
        let keeper = shop.keep(&[]);
        shop.wait_until_equal(CONTENTS).await;
        shop.mark_still_object("drift");
        for _ in 0..4 {
            shop.change_objects(&mut random);
            shop.back_up("--append");
            shop.wait_until_equal(CONTENTS).await;
        }
        drop(keeper);
        for _ in 0..2 {
            shop.change_objects(&mut random);
            shop.back_up("--append");
        }
        shop.promote_without_comparing("");
    }
}

/// Names the point `good`, and lets the standby's objects leave it. Returns the objects of that point.
pub(super) async fn change_objects_after_good_point(shop: &StandbyPair) -> String {
    let mut random = StdRng::seed_from_u64(1);
    shop.create_still_object();
    shop.change_objects(&mut random);
    shop.name_point("good");
    let good = shop.source.sql(ALL_OBJECTS);
    shop.change_objects(&mut random);
    shop.wait_until_equal(CONTENTS).await;
    shop.mark_still_object("drifted");
    good
}

pub(super) fn a_promotion_that_goes_back_compares_all_large_objects(
    shop: &StandbyPair,
    good: &str,
) {
    assert_eq!(shop.spare.psql("shop", ALL_OBJECTS), good);
}

#[tokio::test]
#[ignore = "long"]
async fn a_step_may_lose_more_large_objects_than_the_server_has_locks() {
    const COUNT: u32 = 30_000;
    const SUM: &str = "SELECT count(*), sum(length(data)) FROM pg_largeobject WHERE data <> ''";
    let shop = StandbyPair::new().await;
    shop.source.sql(&format!(
        "SET ROLE app; SELECT count(lo_from_bytea(0, 'x')) FROM generate_series(0, {COUNT})"
    ));
    let mut keeper = shop.keep(&[]);
    shop.wait_until_equal(SUM).await;
    keeper.kill();
    for _ in 0..COUNT / 1000 {
        shop.source
            .sql("SELECT lo_unlink(oid) FROM pg_largeobject_metadata LIMIT 1000");
    }
    shop.name_point("last");
    keeper.restart();
    shop.wait_until_equal(SUM).await;
    shop.run("promote", "").assert_ok();
    shop.assert_promoted();
}

pub(super) const SHARED_OBJECT: &str = "RESET ROLE; CREATE ROLE web; SET ROLE app;
    SELECT lo_from_bytea(7, 'shared'); GRANT SELECT ON LARGE OBJECT 7 TO web";

/// The standby's role must have got `CREATEROLE` between the plan and the promotion.
pub(super) fn a_role_that_only_a_large_object_names_is_created_or_named(
    shop: &StandbyPair,
    plan: &Output,
) {
    assert_ends(plan, 0, "left out for roles that do not exist: web");
    let read = "SET ROLE web; SELECT length(lo_get(7))";
    assert_eq!(shop.spare.psql("shop", read), "6");
}
