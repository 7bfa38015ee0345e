use super::Roster;
use super::running_tasks::{Lease, RunningTasks};
use crate::proto::peer::{PresenceResponse, WorkerDescription, WorkerPresence};
use crate::proto::v1alpha1::{ConnectedWorker, RunningTask};

const SECOND: i64 = 1_000_000_000;

/// Each report is an instance, a session, a queue, and the seconds since it was open; each comes from another node. A lease
/// is given by its session; that of the session `old` was last renewed before any worker connected.
fn assemble(reports: &[(&str, &str, &str, i64)], leases: &[&str]) -> Vec<String> {
    let nodes = (1..)
        .zip(reports)
        .map(|(node, &(instance, session, queue, ago))| {
            let worker = WorkerDescription {
                name: "w".into(),
                instance: instance.into(),
                session: session.into(),
                queues: vec![queue.into()],
                ..WorkerDescription::default()
            };
            let workers = vec![WorkerPresence {
                worker: Some(worker),
                is_open: ago == 0,
                last_seen_ns: -ago * SECOND,
                ..WorkerPresence::default()
            }];
            (
                node,
                Some(PresenceResponse {
                    workers,
                    ..PresenceResponse::default()
                }),
            )
        });
    let leases = leases.iter().map(|session| Lease {
        task: RunningTask {
            queue: "mail".into(),
            ..RunningTask::default()
        },
        worker: "w".into(),
        session: (*session).into(),
        renewed_ns: if *session == "old" { -SECOND } else { 0 },
        ..Lease::default()
    });
    let tasks = RunningTasks {
        leases: leases.collect(),
        is_truncated: false,
    };
    let workers = Roster::assemble(nodes.collect(), tasks, 0)
        .workers
        .into_iter();
    workers
        .map(|it| {
            format!(
                "{} node={} {} running={}",
                it.status,
                it.node_id,
                it.queues.join("+"),
                it.running
            )
        })
        .collect()
}

#[test]
fn worker_with_several_streams_or_nodes_is_listed_once() {
    let reports = [
        ("a", "s", "mail", 5),
        ("a", "s", "mail", 0),
        ("a", "t", "sms", 0),
    ];
    assert_eq!(
        assemble(&reports, &["s"]),
        ["connected node=2 mail+sms running=1"]
    );
}

#[test]
fn crashed_worker_keeps_its_tasks_apart_from_its_namesake() {
    assert_eq!(
        assemble(&[("a", "s", "mail", 1), ("b", "t", "mail", 0)], &["s"]),
        [
            "disconnected node=1 mail running=1",
            "connected node=2 mail running=0"
        ]
    );
    assert_eq!(
        assemble(&[], &["s"]),
        ["disconnected node=0 mail running=1"]
    );
}

#[test]
fn worker_that_reconnected_after_its_node_failed_keeps_its_tasks() {
    let reports = [("a", "t", "mail", 0)];
    assert_eq!(
        assemble(&reports, &["s"]),
        ["connected node=1 mail running=1"]
    );
    assert_eq!(
        assemble(&reports, &["old"]),
        [
            "disconnected node=0 mail running=1",
            "connected node=1 mail running=0"
        ]
    );
}

#[test]
fn restarted_worker_without_instance_drops_its_old_queues() {
    assert_eq!(
        assemble(&[("", "s", "mail", 1), ("", "t", "mial", 0)], &[]),
        ["connected node=2 mial running=0"]
    );
}

#[test]
fn polling_worker_is_connected_between_claims_and_while_it_holds_a_task() {
    assert_eq!(
        assemble(&[("", "", "mail", 29)], &[]),
        ["connected node=1 mail running=0"]
    );
    assert_eq!(
        assemble(&[("", "", "mail", 31)], &[]),
        ["disconnected node=1 mail running=0"]
    );
    assert_eq!(
        assemble(&[("", "", "mail", 600)], &[""]),
        ["connected node=1 mail running=1"]
    );
}

#[tokio::test]
async fn automatically_prefetched_tasks_occupy_no_slots() {
    let worker = |queue: &str, running, has_automatic_prefetch| ConnectedWorker {
        queues: vec![queue.into()],
        slots: 8,
        running,
        has_automatic_prefetch,
        ..ConnectedWorker::default()
    };
    let roster = Roster {
        workers: vec![
            worker("mail", 120, true),
            worker("mail", 3, false),
            worker("batches", 100, false),
        ],
        ..Roster::default()
    };
    assert_eq!(roster.max_occupied_slots(&["mail".into()]).await, Some(11));
    assert_eq!(roster.max_occupied_slots(&["batches".into()]).await, None);
}

#[test]
fn worker_with_tasks_in_many_queues_and_states_costs_no_product_of_them() {
    let leases = (0..2000).map(|number| Lease {
        task: RunningTask {
            queue: format!("queue-{number}"),
            ..RunningTask::default()
        },
        state: format!("state-{number}").into(),
        ..Lease::default()
    });
    let tasks = RunningTasks {
        leases: leases.collect(),
        is_truncated: false,
    };
    let queues = Roster::assemble(Vec::new(), tasks, 0).queues;
    assert_eq!(queues.values().filter(|it| it.tasks == 1).count(), 2000);
    assert!(queues.values().map(|it| it.states.len()).sum::<usize>() <= 10_000);
}
