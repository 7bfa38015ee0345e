//! A task has one condition at a time, which changes through other tasks and the passage of time.

use super::wait_reasons::run;
use super::{bytes_of, submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{
    Claim, RaiseVersion, Submit, Target, UniqueMode, Update, command::Kind,
};
use crate::store::rows::TaskCondition::{
    self, Behind, Claimable, Dead, Delayed, HeldBack, InFlight,
};
use crate::store::rows::{Delay, HandlerStage};
use crate::store::{MemoryStore, View};
use crate::version;

const IN_FLIGHT: TaskCondition = InFlight(HandlerStage::Unknown);
const DEAD: TaskCondition = Dead { has_payload: true };
const NAMES: [&str; 4] = ["first", "newer", "join", "later"];

fn conditions(store: &MemoryStore) -> Vec<TaskCondition> {
    let tasks = NAMES.map(|name| store.live(uuid_of(name)).unwrap());
    let live = tasks.iter().flatten();
    live.map(|task| task.condition()).collect()
}

#[test]
fn a_task_goes_through_all_conditions() {
    let mut store = MemoryStore::new();
    let mut does = |at_ns, kinds| {
        run(&mut store, Now::from_ns(at_ns), kinds);
        conditions(&store)
    };
    let version = version::NEWEST;
    let raise = Kind::RaiseVersion(RaiseVersion {
        version,
        ..RaiseVersion::default()
    });
    let first = Kind::Submit(Submit {
        unique_key: "key".into(),
        max_attempts: 1,
        ..submit("first")
    });
    assert_eq!(does(1, vec![raise, first]), [Claimable]);
    let claim = Kind::Claim(Claim {
        queue: "default".into(),
        current_state: "submitted".into(),
        ..Claim::default()
    });
    assert_eq!(does(2, vec![claim]), [IN_FLIGHT]);
    let others = [
        Submit {
            unique_key: "key".into(),
            unique_mode: UniqueMode::Replace.into(),
            ..submit("newer")
        },
        Submit {
            after: vec![bytes_of(uuid_of("first"))],
            if_part_fails: crate::proto::durable::IfPartFails::Run.into(),
            ..submit("join")
        },
        Submit {
            not_before_ns: 9,
            ..submit("later")
        },
    ];
    let others = others.map(Kind::Submit).into();
    assert_eq!(
        does(3, others),
        [IN_FLIGHT, Behind, HeldBack, Delayed(Delay::Scheduled)]
    );
    // A failure would end the task, because a newer one is waiting.
    let bury = Kind::Update(Update {
        target: Some(Target {
            uuid: bytes_of(uuid_of("first")),
            ..Target::default()
        }),
        new_state: "dead".into(),
        ..Update::default()
    });
    let buried = does(4, vec![bury]);
    assert_eq!(
        buried,
        [DEAD, Claimable, Claimable, Delayed(Delay::Scheduled)]
    );
    let in_time = does(9, Vec::new());
    assert_eq!(in_time, [DEAD, Claimable, Claimable, Claimable]);
}
