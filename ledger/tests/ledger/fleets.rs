//! Jobs with several members: when they settle, and which of their tasks are leased.

use holdfast_ledger::Action;
use holdfast_types::RelationId;

use crate::specs;
use crate::world::{World, checkpoint, plan_of, settling_plan_of};

/// No member settles while another is still being read, so that all end at about the same time.
#[test]
fn all_members_settle_when_the_last_is_read() {
    let mut world = World::new();
    let spec = specs::full("app", &["eu", "us"], 10);
    let job = world.submit(holdfast_types::JobSpec::Backup(spec));
    world.done(Action::StartJob { job });
    for (plan, id) in world.lease_all(job).iter().zip([1, 2]) {
        world.accepted(plan, settling_plan_of(id));
    }
    let spans = world.lease_all(job);
    assert_eq!(spans.len(), 6, "none that settles");
    let (last, others) = spans.split_last().expect("six");
    for span in others {
        world.accepted(span, checkpoint(span, None, 60, true));
        assert!(world.lease_all(job).is_empty(), "one is still read");
    }
    world.accepted(last, checkpoint(last, None, 60, true));
    let settling = world.lease_all(job);
    assert_eq!(settling.len(), 4, "two of each member");
    for span in &settling {
        world.accepted(span, checkpoint(span, None, 60, true));
    }
    let job = world.ledger.job(job).expect("there");
    assert!(job.settled(0).is_some() && job.settled(1).is_some());
}

#[test]
fn what_is_ready_and_what_is_leased_tells_its_relation() {
    let mut world = World::new();
    let job = world.started_backup();
    for (member, view) in (1..).zip(world.lease_all(job)) {
        world.accepted(&view, plan_of(member));
    }
    let eu = RelationId(1);
    let us = RelationId(2);
    let mut ready = world.ledger.ready_tasks_of(job, Some(1));
    let last = ready.by_ref().last().expect("a task");
    assert_eq!(last.relation, Some(us));
    drop(ready);
    assert!(world.ledger.leased_relations(job, Some(1)).is_empty());
    world.lease(last.task, "us").expect("a lease");
    assert_eq!(
        world.ledger.leased_relations(job, Some(1)),
        [(us, 1)].into()
    );
    assert!(world.ledger.leased_relations(job, Some(0)).is_empty());
    let first = world.ledger.ready_tasks_of(job, Some(0)).next();
    world
        .lease(first.expect("a task").task, "eu")
        .expect("a lease");
    assert_eq!(
        world.ledger.leased_relations(job, Some(0)),
        [(eu, 1)].into()
    );
}
