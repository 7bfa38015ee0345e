//! Very many due timers, expired tasks or groups in one queue don't hold up other tasks.

use super::two_stores::{TwoStores, apply_one, claim};
use super::{submit, uuid_of};
use crate::now::Now;
use crate::proto::durable::{
    ClaimTasks, Ripen, RunTimers, SetLimit, SetQueue, Submit, command::Kind,
};
use crate::queue::Outcome;
use crate::queue::limits::group_review;
use crate::store::{MemoryStore, View};

const S: i64 = 1_000_000_000;
/// More tasks than the first log entries process automatically.
const BURST: usize = 1300;

fn task(queue: &str, name: &str) -> Submit {
    Submit {
        queue: queue.into(),
        ..submit(name)
    }
}

fn burst(template: &Submit) -> impl Iterator<Item = Submit> {
    (0..BURST).map(|number| Submit {
        uuid: submit(&format!("task {number}")).uuid,
        ..template.clone()
    })
}

fn run_timers(queues: &[&str], timeouts: bool) -> Kind {
    Kind::RunTimers(RunTimers {
        queues: queues.iter().map(|queue| (*queue).to_owned()).collect(),
        limit: 16,
        timeouts,
        uses_up_timeout: false,
        ..Default::default()
    })
}

fn of_tenant(tenant: usize, task: Submit) -> Submit {
    Submit {
        metadata: [("tenant".to_owned(), tenant.to_string())].into(),
        ..task
    }
}

#[test]
fn one_step_releases_a_delayed_task_behind_another_queues_burst() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let delayed = |task| Submit {
        not_before_ns: 2 * S,
        ..task
    };
    stores.submit_all(burst(&delayed(task("burst", ""))));
    stores.submit_all([delayed(task("quiet", "reminder"))]);
    stores.restart();
    stores.now = Now::from_ns(2 * S);
    assert_eq!(stores.claim("quiet"), None);
    stores.apply(run_timers(&["burst", "quiet"], false));
    assert_eq!(stores.claim("quiet"), Some(uuid_of("reminder")));
    assert!(stores.memory.counts().any_delayed());
}

#[test]
fn one_step_ends_a_lease_behind_another_queues_burst() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    stores.submit_all(
        burst(&task("burst", ""))
            .take(100)
            .chain([task("quiet", "late")]),
    );
    let Kind::Claim(next) = claim("burst") else {
        unreachable!()
    };
    stores.apply(Kind::ClaimTasks(ClaimTasks {
        next: Some(next),
        max_tasks: 100,
        max_bytes: u64::MAX,
        ..Default::default()
    }));
    stores.claim("quiet").unwrap();
    stores.now = Now::from_ns(3 * S);
    let outcome = stores.apply(run_timers(&["burst", "quiet"], true));
    assert_eq!(
        outcome,
        Outcome::Ripened {
            tasks: 9,
            more: true
        }
    );
    assert_eq!(stores.claim("quiet"), Some(uuid_of("late")));
}

/// Release 08efa797 changed such a task twice in one step, which stopped every node, also after a restart.
#[test]
fn task_that_is_due_and_expired_in_one_step_expires() {
    let mut store = MemoryStore::new();
    let template = Submit {
        not_before_ns: 2 * S,
        expires_s: 1,
        ..submit("")
    };
    let raise = crate::proto::durable::RaiseVersion {
        version: 4,
        ..Default::default()
    };
    apply_one(&mut store, Now::from_ns(S), Some(Kind::RaiseVersion(raise)));
    for task in burst(&template) {
        apply_one(&mut store, Now::from_ns(S), Some(Kind::Submit(task)));
    }
    apply_one(
        &mut store,
        Now::from_ns(9 * S),
        Some(Kind::Ripen(Ripen { limit: 0 })),
    );
    assert_eq!(store.archived_tasks().count(), BURST);
}

#[test]
fn claims_skip_expired_tasks_that_are_not_archived_yet() {
    for tenants in [None, Some(1), Some(7)] {
        let mut stores = TwoStores::new(Now::from_ns(S));
        if tenants.is_some() {
            stores.apply(Kind::SetQueue(SetQueue {
                queue: "q".into(),
                group_by: Some("tenant".into()),
                is_fair: Some(true),
                ..SetQueue::default()
            }));
            stores.prepare();
        }
        let expiring = |expires_s, task| Submit { expires_s, ..task };
        let template = expiring(1, task("q", ""));
        let tasks = burst(&template).enumerate();
        stores
            .submit_all(tasks.map(|(number, task)| of_tenant(number % tenants.unwrap_or(1), task)));
        let survivors = [expiring(60, task("q", "later")), task("q", "never")];
        stores.submit_all(survivors.map(|task| of_tenant(0, task)));
        stores.restart();
        stores.now = Now::from_ns(5 * S);
        assert_eq!(stores.claim("q"), Some(uuid_of("later")));
        let urgent = Submit {
            priority: 1,
            ..task("q", "urgent")
        };
        stores.submit_all([of_tenant(0, urgent)]);
        assert_eq!(stores.claim("q"), Some(uuid_of("urgent")));
        stores.store().lock().check().unwrap();
        stores.restart();
        assert_eq!(stores.claim("q"), Some(uuid_of("never")));
        assert_eq!(stores.claim("q"), None);
        assert!(stores.memory.claimable("q", "submitted") > 100);
    }
}

/// Uses only the tree-based store, because the reference store is too slow for this many groups.
#[test]
fn changed_limit_pauses_only_its_large_queue_until_the_review_ends() {
    let mut stores = TwoStores::new(Now::from_ns(S));
    let limit = |amount| {
        Kind::SetLimit(SetLimit {
            name: "tokens".into(),
            queues: vec!["large".into()],
            by: vec!["tenant".into()],
            unit: "tokens".into(),
            amount: Some(amount),
            ..SetLimit::default()
        })
    };
    let tasks = (0..5001).map(|tenant| Submit {
        costs: [("tokens".to_owned(), 5)].into(),
        ..of_tenant(tenant, task("large", &format!("task {tenant}")))
    });
    stores.apply(limit(5));
    stores.submit_all(tasks.chain([task("other", "other")]));
    let apply = |kind| apply_one(&mut *stores.store().lock(), stores.now, Some(kind)).unwrap();
    for (amount, fits) in [(4, false), (5, true)] {
        apply(limit(amount));
        assert!(apply(claim("large")).is_empty());
        assert_eq!(apply(claim("other")).is_empty(), fits);
        let mut steps = 0;
        while group_review::has_pending(&*stores.store().lock()) {
            apply(run_timers(&[], false));
            steps += 1;
        }
        assert!(steps > 10, "{steps}");
        assert_eq!(
            stores.store().lock().admissible("large", "submitted").0.now,
            5001 * u64::from(fits)
        );
        assert_eq!(apply(claim("large")).is_empty(), !fits);
    }
}
