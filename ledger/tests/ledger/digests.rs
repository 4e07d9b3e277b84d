//! The chain digest ignores the text of refusals, and restarts with each command level.

use holdfast_ledger::{Action, Outcome, encode_command, encode_outcome};
use holdfast_types::{Digest, Fault};

use crate::world::World;

#[test]
fn a_refusal_counts_by_its_code() {
    let mut world = World::new();
    let before = world.ledger.chain_digest();
    let user = "nobody".parse().expect("a name");
    let fault = world.refused(Action::DropUser { user });
    let (position, command) = world.log.last().expect("a command");
    let bytes = [
        before.0.as_slice(),
        &position.term.to_le_bytes(),
        &position.index.to_le_bytes(),
        &encode_command(command),
        &encode_outcome(&Outcome::Refused(Fault::new(fault.code, ""))),
    ];
    assert_eq!(world.ledger.chain_digest(), Digest::of(&bytes.concat()));
}

#[test]
fn a_raise_restarts_the_digest() {
    let digests = |user: &str| {
        let mut world = World::new();
        let user = user.parse().expect("a name");
        world.refused(Action::DropUser { user });
        let before = world.ledger.chain_digest();
        world.done(Action::RaiseLevel { level: 2 });
        (before, world.ledger.chain_digest())
    };
    assert_ne!(digests("ann").0, digests("bob").0);
    assert_eq!(digests("ann").1, digests("bob").1);
}
