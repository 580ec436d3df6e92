use super::*;
use crate::reconcile::idle::IdleTimer;
use std::time::Duration;

fn is_idle(timer: &mut IdleTimer, world: &World, second: u64) -> bool {
    let now = NOW.plus(Duration::from_secs(second));
    world.with_inputs(|inputs| timer.note_iteration(&Inputs { now, ..*inputs }, &make_plan(inputs)))
}

fn quiet() -> World {
    let mut world = World::converged();
    world.postgres_mut().activity = Some(1);
    world
}

#[test]
fn a_commit_or_any_trouble_ends_idleness_for_six_seconds() {
    let changes: [fn(&mut World); 5] = [
        |world| world.postgres_mut().activity = Some(2),
        |world| world.observed.postgres = Fact::Unknown("down".to_owned()),
        |world| world.record_mut(2).state = NodeState::Leaving,
        |world| world.subscription_mut(2).enabled = false,
        |world| world.observed.peers.extend([(node(2), Reach::Down)]),
    ];
    for change in changes {
        let (mut timer, mut changed) = (IdleTimer::default(), quiet());
        change(&mut changed);
        assert!(!is_idle(&mut timer, &quiet(), 0));
        assert!(is_idle(&mut timer, &quiet(), 6));
        assert!(!is_idle(&mut timer, &changed, 7));
        assert!(!is_idle(&mut timer, &quiet(), 8));
        assert!(!is_idle(&mut timer, &quiet(), 13));
        assert!(is_idle(&mut timer, &quiet(), 14));
    }
}
