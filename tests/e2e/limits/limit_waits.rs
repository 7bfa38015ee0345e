//! Claims that wait for a limit get their task as soon as capacity is available, without spurious wakeups.
//!
//! `CORNDOGS_LIMIT_ROUNDS` sets how often the delay of time-based releases is measured. The measurements are printed for
//! information.

use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::work_act::Act;
use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tokio::task::JoinHandle;

use super::keyed_limits::{complete, one_by, pause, prepared, remove, set, task, tokens, uses};
use crate::common::submitters::quantile_ms;
use crate::common::worker_stream::{Worker, complete_by_attempt as done, credit, hello};
use crate::common::{Api, CallResult, Server, cpu_time_s, env_number, metric};
use crate::tasks::waiting::{MINUTE_MS, SOON, claim, waiting};

const PER: Duration = Duration::from_secs(1);

type Waiter = JoinHandle<CallResult<Option<Task>>>;

fn wait(api: &Api, queue: &str) -> Waiter {
    let (mut api, request) = (api.clone(), claim(queue, MINUTE_MS));
    tokio::spawn(async move { api.claim(request).await })
}

async fn task_of(waiter: Waiter) -> Task {
    let answer = tokio::time::timeout(SOON, waiter).await;
    answer.expect("no wake-up").unwrap().unwrap().unwrap()
}

async fn turns(server: &Server) -> f64 {
    metric(server.http, "corndogs_wait_turns_total").await
}

/// A limit of one for two queues is full, and a claim waits in one of them.
async fn full(server: &Server, limit: Limit) -> (Api, Task, Waiter) {
    let mut api = server.api().await;
    set(&mut api, limit).await.unwrap();
    for queue in ["a", "b"] {
        api.submit(task(queue, "org=acme")).await.unwrap();
    }
    let held = api.claim(claim("a", 0)).await.unwrap().unwrap();
    let waiter = wait(&api, "b");
    waiting(server, 1).await;
    (api, held, waiter)
}

#[tokio::test]
async fn a_unit_comes_back_from_another_queue() {
    for by in [&["org"][..], &[]] {
        let server = Server::start().await;
        let (mut api, held, waiter) = full(&server, one_by("shared", by, &["a", "b"])).await;
        assert_eq!(turns(&server).await, 0.0);
        complete(&mut api, &held).await;
        assert_eq!(task_of(waiter).await.queue, "b");
        assert_eq!(turns(&server).await, 1.0);
    }
}

#[tokio::test]
async fn a_limit_that_is_changed_removed_or_resumed_lets_claims_go_on() {
    for by in [&["org"][..], &[]] {
        let server = Server::start().await;
        let (mut api, _, waiter) = full(&server, one_by("shared", by, &["a", "b"])).await;
        let larger = Limit {
            amount: Some(2),
            ..one_by("shared", by, &[])
        };
        set(&mut api, larger).await.unwrap();
        task_of(waiter).await;

        api.submit(task("b", "org=acme")).await.unwrap();
        let waiter = wait(&api, "b");
        waiting(&server, 1).await;
        remove(&mut api, "shared").await.unwrap();
        task_of(waiter).await;

        let brake = Limit {
            amount: None,
            ..one_by("brake", by, &["b"])
        };
        set(&mut api, brake).await.unwrap();
        prepared(&api).await;
        for (key, seconds) in [("", 600), ("", 1), ("acme", 600), ("acme", 1)] {
            if by.is_empty() && !key.is_empty() {
                continue;
            }
            let began = Instant::now();
            pause(&mut api, "brake", key, seconds).await;
            api.submit(task("b", "org=acme")).await.unwrap();
            let waiter = wait(&api, "b");
            // A short pause may be over by now.
            if seconds > 1 {
                waiting(&server, 1).await;
                pause(&mut api, "brake", key, 0).await;
            }
            task_of(waiter).await;
            let took = began.elapsed();
            assert!(seconds > 1 || took > PER / 2, "{took:?}");
        }
    }
}

#[tokio::test]
async fn a_pause_of_a_queue_ends_by_itself() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let paused = SetQueueRequest {
        queue: "q".into(),
        paused: Some(true),
        pause_for: 1,
        pause_reason: Some("the provider is down".into()),
        ..Default::default()
    };
    let began = Instant::now();
    let shown = api.client.set_queue(paused).await.unwrap().into_inner();
    let shown = shown.settings.unwrap();
    assert!(shown.paused && shown.paused_until > 0 && !shown.pause_reason.is_empty());
    api.submit(task("q", "")).await.unwrap();
    task_of(wait(&api, "q")).await;
    let took = began.elapsed();
    assert!(took > PER / 2, "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_brings_units_back_to_waiting_claims() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let paced = Limit {
        per: 1,
        ..one_by("pace", &["org"], &[])
    };
    set(&mut api, paced).await.unwrap();
    let rounds = env_number("CORNDOGS_LIMIT_ROUNDS", 3);
    let queues = (0..20).map(|queue: usize| {
        let (mut api, name) = (api.clone(), format!("q{queue}"));
        async move {
            let (mut late, mut last) = (Vec::new(), None::<(Instant, Instant)>);
            for _ in 0..=rounds {
                api.submit(task(&name, &format!("org={name}")))
                    .await
                    .unwrap();
                let asked = Instant::now();
                task_of(wait(&api, &name)).await;
                let got = Instant::now();
                if let Some((_, before)) = last {
                    late.push(got.saturating_duration_since(before + PER));
                    let asked_first = last.map(|(asked, _)| asked).unwrap();
                    assert!(got - asked_first >= PER, "two within a second");
                }
                last = Some((asked, got));
            }
            late
        }
    });
    let late = join_all(queues).await.concat();
    println!(
        "units come back {:.0} ms late, p99 {:.0} ms",
        quantile_ms(&late, 0.5),
        quantile_ms(&late, 0.99)
    );
}

#[tokio::test]
async fn a_hundred_claims_at_a_full_limit_cost_nothing_and_one_unit_wakes_one() {
    for by in [&["org"][..], &[]] {
        let server = Server::start().await;
        let mut api = server.api().await;
        set(&mut api, one_by("shared", by, &[])).await.unwrap();
        let queues: Vec<String> = (0..10).map(|queue| format!("q{queue}")).collect();
        for queue in &queues {
            api.submit_tasks(vec![task(queue, "org=acme"); 3])
                .await
                .unwrap();
        }
        let held = api.claim(claim("q0", 0)).await.unwrap().unwrap();
        let each = queues.iter().cycle().take(100);
        let waiters: Vec<Waiter> = each.map(|queue| wait(&api, queue)).collect();
        waiting(&server, 100).await;
        let (turns_before, before_s) = (turns(&server).await, cpu_time_s(server.pid()));
        let rest = Duration::from_secs(2);
        tokio::time::sleep(rest).await;
        let used_s = cpu_time_s(server.pid()) - before_s;
        let percent = 100.0 * used_s / rest.as_secs_f64();
        println!("100 claims that wait for a full limit take {percent:.1} % of a core");
        assert_eq!(turns(&server).await, turns_before);
        complete(&mut api, &held).await;
        waiting(&server, 99).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let woken = turns(&server).await - turns_before;
        println!("one unit has woken {woken} claims");
        assert!(woken <= 10.0, "{woken} claims were woken");
        waiters.iter().for_each(|waiter| waiter.abort());
    }
}

#[tokio::test]
async fn a_stream_waits_for_limits_and_says_what_it_used() {
    let (server, mut clock) = Server::start_with_clock(|setup| setup).await;
    let mut api = server.api().await;
    let budget = Limit {
        unit: "tokens".into(),
        amount: Some(10),
        ..one_by("budget", &["org"], &["q"])
    };
    set(&mut api, budget).await.unwrap();
    let calls = Limit {
        amount: None,
        ..one_by("calls", &["org"], &["q"])
    };
    set(&mut api, calls).await.unwrap();
    let costly = |org: &str| SubmitTaskRequest {
        costs: tokens(6),
        ..task("q", &format!("org={org}"))
    };
    let all = vec![costly("acme"), costly("acme"), costly("globex")];
    api.submit_tasks(all).await.unwrap();
    let mut worker = Worker::open(&api, hello("s", &[])).await;
    worker.send(credit(10)).await;
    worker
        .receive_until("two tasks", |worker| worker.tasks.len() == 2)
        .await;
    worker.receive_briefly().await;
    let orgs = worker.tasks.iter().map(|task| &*task.metadata["org"]);
    assert!(orgs.eq(["acme", "globex"]), "{:?}", worker.tasks);

    let acme = worker.tasks.remove(0);
    let used = CompleteTaskRequest {
        used: tokens(4),
        ..done(&acme)
    };
    assert_eq!(
        worker
            .send_operations(vec![Some(Act::Complete(used))])
            .await[0]
            .code,
        0
    );
    assert_eq!(api.get(&acme.uuid).await.unwrap().unwrap().used, tokens(4));
    worker
        .receive_until("the next of acme", |worker| worker.tasks.len() == 2)
        .await;
    let acme = worker.tasks.remove(1);
    let fail = FailTaskRequest {
        uuid: acme.uuid.clone(),
        attempt: acme.attempt,
        message: "429".into(),
        retry_after: 30,
        pause_limits: vec!["calls".into()],
        ..Default::default()
    };
    assert_eq!(
        worker.send_operations(vec![Some(Act::Fail(fail))]).await[0].code,
        0
    );
    api.submit(costly("acme")).await.unwrap();
    assert_eq!(uses(&mut api, "calls").await[0].pause_reason, "429");
    worker.receive_briefly().await;
    assert_eq!(worker.tasks.len(), 1);
    clock.advance_s(30);
    worker
        .receive_until("acme goes on", |worker| worker.tasks.len() == 2)
        .await;
}
