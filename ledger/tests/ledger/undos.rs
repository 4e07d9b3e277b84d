//! What the ledger keeps of an undo that chooses transactions in several chains.

use holdfast_ledger::{Action, Command};
use holdfast_types::changes::{ChangeKind, ChangeScope, RowFilter};
use holdfast_types::customer::Customer;
use holdfast_types::undo::{LaterChain, OnConflict, TransactionChoice, Undo, UndoPart};
use holdfast_types::{
    ChainKey, Digest, JobSpec, KeyId, LayerPath, RestoreJob, SealedBytes, Timestamp,
};

use crate::specs::restore;
use crate::world::World;

fn make_undo(part: UndoPart, customer: Customer) -> JobSpec {
    let JobSpec::Restore(mut spec) = restore("app", &["eu"]) else {
        unreachable!("it is a restore");
    };
    let undo = Box::new(Undo {
        scope: ChangeScope {
            database: None,
            tables: vec!["orders".to_owned()],
            since: Timestamp::from_millis(1000),
            until: Timestamp::from_millis(2000),
        },
        commit: None,
        exclude_tables: Vec::new(),
        on_conflict: OnConflict::Merge,
        fires_triggers: false,
        into_db: None,
        allows_other_database: true,
        part,
        customer,
    });
    spec.job = RestoreJob::Undo {
        undo,
        accept: Vec::new(),
    };
    spec.resolved.later_chains = vec![LaterChain {
        layers: vec![(
            LayerPath::full("2026/01/02-030405.00"),
            Digest::of(b"a manifest"),
        )],
        key: Some(ChainKey {
            id: KeyId([7; 16]),
            sealed: SealedBytes::from_sealed(vec![1; 48]),
            info: Vec::new(),
        }),
    }];
    JobSpec::Restore(spec)
}

fn run_undos() -> World {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 3 });
    let choice = TransactionChoice {
        commits: vec![7, 9],
        kinds: vec![ChangeKind::Update],
        min_rows: 2,
        rows: RowFilter {
            columns: vec!["price".to_owned()],
            condition: "price = 0".to_owned(),
        },
    };
    for part in [
        UndoPart::Transactions(choice),
        UndoPart::DroppedColumns(vec!["note".to_owned()]),
    ] {
        world.submit(make_undo(part, Customer::default()));
        world.run_to_end();
    }
    world
}

/// Returns the commands for the compatibility fixture.
pub(crate) fn commands() -> Vec<Command> {
    let log = run_undos().log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn the_keys_of_later_chains_are_forgotten_with_the_job() {
    let world = run_undos();
    let keys = world.ledger.jobs().flat_map(|job| job.spec().chain_keys());
    let lengths: Vec<_> = keys.map(|key| key.sealed.as_bytes().len()).collect();
    assert_eq!(lengths, [0, 0]);
}

/// Returns the undo of one customer's deletions.
pub(crate) fn deletion_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 6 });
    let customer = Customer {
        rows: vec!["shops=7".to_owned()],
        links: Vec::new(),
    };
    let spec = make_undo(UndoPart::Deletions, customer);
    assert!(world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the undo of one customer.
pub(crate) fn customer_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 5 });
    let customer = Customer {
        rows: vec!["shops=7".to_owned()],
        links: vec!["jobs=".to_owned()],
    };
    let spec = make_undo(UndoPart::Whole, customer);
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}
