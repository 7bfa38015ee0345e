//! Random histories of workers that report their handlers: both stores must agree on holds and suspects, also after a restart.

use super::operations::{contested_setup, random_limit_command, random_task_command};
use super::rng::SeededRng;
use crate::now::Now;
use crate::proto::durable::{
    ClaimTasks, Extend, HandlerReport, HandlerState, RunTimers, Target, command::Kind,
};
use crate::queue::Outcome;
use crate::queue::tests::two_stores::TwoStores;
use crate::queue::tests::{assert_consistent, bytes_of};
use crate::store::View;
use crate::store::rows::Task;

fn report(task: &Task, state: HandlerState) -> Kind {
    let target = Some(Target {
        uuid: bytes_of(task.uuid),
        attempt: task.attempt,
        handler: Some(HandlerReport {
            state: state.into(),
            ..HandlerReport::default()
        }),
        ..Target::default()
    });
    Kind::Extend(Extend {
        target,
        ..Extend::default()
    })
}

/// Returns the number of steps during which there was a hold.
fn run(seed: u64) -> usize {
    let (mut chance, mut stores) = (SeededRng::new(seed), TwoStores::new(Now::from_ns(1)));
    let (mut running, mut with_holds) = (Vec::<Kind>::new(), 0);
    for kind in contested_setup(&mut chance) {
        stores.apply(kind);
    }
    for step in 1..=400 {
        stores.now = Now::from_ns(step * 100_000_000);
        let mut kind = match chance.below(20) {
            0 | 1 => random_limit_command(&mut chance, &stores.memory),
            2 => Kind::RunTimers(RunTimers {
                ends_holds: true,
                ..RunTimers::default()
            }),
            3 if !running.is_empty() => running.swap_remove(0),
            _ => random_task_command(&mut chance, &stores.memory, &format!("t{step}")),
        };
        if let Kind::Claim(claim) = kind {
            kind = Kind::ClaimTasks(ClaimTasks {
                next: Some(claim),
                max_tasks: 1,
                max_bytes: u64::MAX,
                ..Default::default()
            });
        }
        if let Kind::ClaimTasks(ClaimTasks {
            next: Some(claim), ..
        }) = &mut kind
        {
            (claim.reporting_slots, claim.worker_id) = (8, 1);
            claim.confirms_late_tasks = step % 2 == 0;
        }
        if let Outcome::Tasks(tasks) = stores.apply(kind) {
            for task in tasks.iter().filter(|_| !chance.one_in(4)) {
                stores.apply(report(task, HandlerState::Starting));
                running.push(report(task, HandlerState::Ended));
            }
        }
        stores.prepare();
        with_holds += usize::from(!stores.memory.controls().holds().is_empty());
        if step % 100 == 0 {
            stores.restart();
            assert_consistent(&stores.memory);
        }
    }
    with_holds
}

#[test]
fn stores_agree_on_holds_under_random_limits() {
    assert!((0..12).map(run).sum::<usize>() > 100);
}
