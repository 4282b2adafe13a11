//! A counter that refuses to go below zero, over a log that loses uncommitted records.

use ottla_types::Millis;

use super::*;

struct Counter;

#[derive(Clone, Debug, PartialEq)]
enum Response {
    Is(i64),
    Refused,
}

impl StateMachine for Counter {
    type State = i64;
    type SoftState = Option<Millis>;
    type Command = i64;
    type Record = i64;
    type Response = Response;

    fn lead(_: &i64, now: Millis) -> Option<Millis> {
        Some(now.plus(100))
    }
    fn decide(
        state: &i64,
        _: &mut Option<Millis>,
        _: &mut Ctx<'_>,
        from: RequestToken,
        by: i64,
    ) -> Decision<i64, Response> {
        match state + by {
            _ if by == 0 => Decision::answer(from, Response::Is(*state)),
            next if next < 0 => Decision::answer(from, Response::Refused),
            next => Decision::with(vec![by], from, Response::Is(next)),
        }
    }
    fn take_audit(_: &mut Option<Millis>) -> Vec<AuditLine> {
        vec![AuditLine::default()]
    }
    fn apply(state: &mut i64, by: &i64) {
        *state += by;
    }
    fn deadline(soft: &Option<Millis>) -> Option<Millis> {
        *soft
    }
    fn due(_: &i64, soft: &mut Option<Millis>, now: Millis) -> Vec<i64> {
        if soft.is_some_and(|at| at <= now) {
            *soft = None;
            return vec![1];
        }
        vec![]
    }
}

fn draft(machine: &mut Replicated<Counter>, token: u64, by: i64) -> Option<Vec<i64>> {
    let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 4 };
    let decision = machine.draft(&mut ctx, RequestToken(token), by)?;
    let records = decision.records.clone();
    machine.accept(decision);
    machine.hold_audit();
    Some(records)
}

#[test]
fn answers_in_order_when_earlier_records_are_committed() {
    let mut machine = Replicated::<Counter>::new(0);
    assert_eq!(draft(&mut machine, 1, 5), None, "a follower decides nothing");
    machine.lead(Millis(0));
    assert_eq!(draft(&mut machine, 1, 5), Some(vec![5]));
    assert_eq!(draft(&mut machine, 2, -9), Some(vec![]), "a refusal logs nothing");
    assert_eq!(draft(&mut machine, 3, -5), Some(vec![-5]), "uncommitted records count for later decisions");
    assert_eq!(machine.poll_response(), None);
    machine.commit(&5);
    assert_eq!(machine.poll_response(), Some((RequestToken(1), Response::Is(5))));
    assert_eq!(machine.poll_response(), Some((RequestToken(2), Response::Refused)));
    assert_eq!(machine.poll_response(), None);
    machine.commit(&-5);
    assert_eq!(machine.poll_response(), Some((RequestToken(3), Response::Is(0))));
    assert_eq!(*machine.committed(), 0);
}

#[test]
fn gives_an_audit_line_once_when_its_decision_is_committed() {
    let mut machine = Replicated::<Counter>::new(0);
    machine.commit(&1);
    assert_eq!(machine.poll_audit(), None, "a follower has no lines");
    machine.lead(Millis(0));
    draft(&mut machine, 1, 5);
    draft(&mut machine, 2, 7);
    assert_eq!(machine.poll_audit(), None);
    machine.commit(&5);
    assert_eq!((machine.poll_audit(), machine.poll_audit()), (Some(AuditLine::default()), None));
    machine.stop_leading();
    machine.lead(Millis(0));
    machine.commit(&3);
    assert_eq!(machine.poll_audit(), None, "the second decision was lost");
}

#[test]
fn drops_uncommitted_records_when_leadership_is_lost() {
    let mut machine = Replicated::<Counter>::new(0);
    machine.lead(Millis(0));
    draft(&mut machine, 1, 5);
    machine.commit(&5);
    draft(&mut machine, 2, 7);
    machine.stop_leading();
    assert_eq!(machine.poll_response(), None);
    assert_eq!(machine.deadline(), None);
    machine.lead(Millis(0));
    draft(&mut machine, 3, 0);
    assert_eq!(machine.poll_response(), Some((RequestToken(3), Response::Is(5))));
    assert_eq!(machine.due(Millis(99)), Vec::<i64>::new());
    assert_eq!(machine.due(Millis(100)), vec![1]);
}
