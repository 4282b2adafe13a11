//! A commit must be published before its line is written to the audit log.

use ottla_controller_core::Command;
use ottla_raft::Output;

use crate::{logs, support, world::World};

#[test]
fn publishes_a_commit_first_when_it_has_an_audit_line() {
    let mut world = World::new(1, 1);
    let leader = world.elected();
    world.run(10);
    logs::take();
    world.submit(leader, Command::RegisterBroker(support::registration(-1)));
    let processed = world.with(leader, |core, ctx| {
        core.process(ctx, &mut |output| match output {
            Output::Committed(_) => logs::add("published"),
            Output::Response(..) => logs::add("answered"),
            _ => {}
        })
    });
    processed.expect("runs").expect("no fault");
    assert_eq!(logs::take(), ["published", "logged", "answered"]);
}
