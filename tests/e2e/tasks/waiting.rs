//! Claims that wait for a task: `wait_ms`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::*;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tonic::{Code, Request};

use crate::common::{
    Api, CallResult, Server, TEST_TIMEOUT, cpu_time_s, metric, metrics, wait_until,
};

pub const MINUTE_MS: i64 = 60_000;
/// Longer than any wake-up, shorter than any wait in these tests.
pub const SOON: Duration = Duration::from_secs(30);

fn submit(queue: &str, name: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        payload: name.to_owned().into(),
        ..Default::default()
    }
}

pub fn claim(queue: &str, wait_ms: i64) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        wait_ms,
        ..Default::default()
    }
}

type Waiter = JoinHandle<CallResult<Option<Task>>>;

fn wait(api: &Api, request: GetNextTaskRequest) -> Waiter {
    let mut api = api.clone();
    tokio::spawn(async move { api.claim(request).await })
}

pub async fn waiting(server: &Server, claims: usize) {
    wait_until("the claims wait", async || {
        let waiting = metric(server.http, "corndogs_waiting_claims").await;
        (waiting == claims as f64).then_some(())
    })
    .await;
}

async fn task_of(waiter: Waiter) -> Task {
    let answer = tokio::time::timeout(SOON, waiter).await;
    answer.expect("no wake-up").unwrap().unwrap().unwrap()
}

fn name(task: &Task) -> String {
    String::from_utf8(task.payload.to_vec()).unwrap()
}

#[tokio::test]
async fn a_task_that_is_there_is_no_reason_to_wait() {
    let server = Server::start().await;
    let mut api = server.api().await;
    api.submit(submit("q", "there")).await.unwrap();
    let task = task_of(wait(&api, claim("q", MINUTE_MS))).await;
    assert_eq!((name(&task).as_str(), task.attempt), ("there", 1));
}

#[tokio::test]
async fn a_submit_wakes_the_one_that_came_first_and_nobody_else() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut waiters = Vec::new();
    for count in 1..=20 {
        waiters.push(wait(&api, claim("q", MINUTE_MS)));
        waiting(&server, count).await;
    }
    // Tasks in other queues and states don't wake the claim.
    api.submit(submit("other", "")).await.unwrap();
    let elsewhere = SubmitTaskRequest {
        current_state: "elsewhere".into(),
        ..submit("q", "")
    };
    api.submit(elsewhere).await.unwrap();
    assert_eq!(metric(server.http, "corndogs_wait_turns_total").await, 0.0);
    api.submit(submit("q", "one")).await.unwrap();
    let task = task_of(waiters.remove(0)).await;
    assert_eq!(name(&task), "one");
    waiting(&server, 19).await;
    assert_eq!(metric(server.http, "corndogs_wait_turns_total").await, 1.0);
    let empty = metric(server.http, "corndogs_wait_empty_turns_total").await;
    assert_eq!(empty, 0.0);
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
}

/// The commands of one log entry have the same time. The claim may miss the entry on a busy machine, so one is enough.
#[tokio::test]
async fn a_waiting_claim_shares_the_log_entry_of_the_submit() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut shared = 0;
    for _ in 0..20 {
        let waiter = wait(&api, claim("q", MINUTE_MS));
        waiting(&server, 1).await;
        let submitted = api.submit(submit("q", "")).await.unwrap();
        let claimed = task_of(waiter).await;
        assert_eq!(claimed.uuid, submitted.uuid);
        shared += u32::from(claimed.update_time == submitted.update_time);
    }
    assert!(shared > 0);
    let empty = metric(server.http, "corndogs_wait_empty_turns_total").await;
    assert_eq!(empty, 0.0);
}

#[tokio::test]
async fn a_submit_that_adds_no_claimable_task_wakes_no_claim() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let unique = SubmitTaskRequest {
        unique_key: "key".into(),
        ..submit("q", "")
    };
    api.submit(unique.clone()).await.unwrap();
    let running = api.claim(claim("q", 0)).await.unwrap().unwrap();
    let waiter = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 1).await;
    let delayed = SubmitTaskRequest {
        not_before: running.submit_time + 3_600_000_000_000,
        ..submit("q", "")
    };
    let dependent = SubmitTaskRequest {
        after: vec![running.uuid],
        ..submit("q", "")
    };
    for request in [unique, delayed, dependent] {
        api.submit(request).await.unwrap();
    }
    assert_eq!(metric(server.http, "corndogs_wait_turns_total").await, 0.0);
    assert!(!waiter.is_finished());
}

/// The first submit is applied before its retry arrives, so the retry's wakeup finds no task.
#[tokio::test]
async fn a_claim_that_a_retried_submit_wakes_keeps_its_position() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut client = api.client.clone();
    let keyed = || {
        let mut request = Request::new(submit("q", "once"));
        let key = "retried".parse().unwrap();
        request.metadata_mut().insert("idempotency-key", key);
        request
    };
    client.submit_task(keyed()).await.unwrap();
    api.claim(claim("q", 0)).await.unwrap().unwrap();
    let first = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 1).await;
    let second = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 2).await;
    client.submit_task(keyed()).await.unwrap();
    wait_until("the woken claim waits again", async || {
        let empty = metric(server.http, "corndogs_wait_empty_turns_total").await;
        (empty == 1.0).then_some(())
    })
    .await;
    api.submit(submit("q", "next")).await.unwrap();
    assert_eq!(name(&task_of(first).await), "next");
    assert!(!second.is_finished());
}

/// A claim that waits for two seconds doesn't count as a call that takes two seconds.
#[tokio::test]
async fn waiting_is_no_latency() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let began = Instant::now();
    assert_eq!(api.claim(claim("q", 2000)).await.unwrap(), None);
    let waiter = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 1).await;
    api.submit(submit("q", "one")).await.unwrap();
    task_of(waiter).await;
    api.submit(submit("q", "two")).await.unwrap();
    api.claim(claim("q", MINUTE_MS)).await.unwrap().unwrap();
    let took_s = began.elapsed().as_secs_f64();

    let samples = metrics(server.http).await;
    let of_claims = |sample: &str| samples[&format!("{sample}{{method=\"GetNextTask\"}}")];
    let waited_s = samples["corndogs_claim_wait_seconds_sum"];
    assert_eq!(samples["corndogs_claim_wait_seconds_count"], 2.0);
    assert!((1.9..took_s).contains(&waited_s), "{waited_s} s");
    assert_eq!(of_claims("corndogs_call_seconds_count"), 3.0);
    let calls_s = of_claims("corndogs_call_seconds_sum");
    assert!(calls_s < took_s - 1.9, "{calls_s} s of {took_s} s");
}

#[tokio::test]
async fn fifty_are_served_in_the_order_in_which_they_came() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut waiters = Vec::new();
    for count in 1..=50 {
        waiters.push(wait(&api, claim("q", MINUTE_MS)));
        waiting(&server, count).await;
    }
    for number in 0..50 {
        api.submit(submit("q", &number.to_string())).await.unwrap();
    }
    for (number, waiter) in waiters.into_iter().enumerate() {
        assert_eq!(name(&task_of(waiter).await), number.to_string());
    }
    assert_eq!(api.claim(claim("q", 0)).await.unwrap(), None);
}

/// A claim waits exactly as long as requested, and then returns no task.
#[tokio::test]
async fn a_wait_in_vain_ends_in_time() {
    let server = Server::start().await;
    let api = server.api().await;
    for wait_ms in [1, 50, 700] {
        let asked = Instant::now();
        let answer = wait(&api, claim("q", wait_ms)).await.unwrap();
        let took = asked.elapsed();
        assert_eq!(answer.unwrap(), None);
        let wait = Duration::from_millis(wait_ms.unsigned_abs());
        assert!((wait..wait + SOON).contains(&took), "{took:?} for {wait:?}");
    }
    waiting(&server, 0).await;
}

/// Claims that wait in vain don't wait for one another.
#[tokio::test]
async fn each_waits_for_as_long_as_it_asked() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let long = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 1).await;
    let short = wait(&api, claim("q", 300)).await.unwrap();
    assert_eq!(short.unwrap(), None);
    api.submit(submit("q", "late")).await.unwrap();
    assert_eq!(name(&task_of(long).await), "late");
}

#[tokio::test]
async fn one_that_went_away_takes_no_task() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let canceled = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 1).await;
    canceled.abort();
    waiting(&server, 0).await;
    // Closes the connection with all its waiting claims.
    let lost = server.api().await;
    let lost: Vec<Waiter> = (0..5).map(|_| wait(&lost, claim("q", MINUTE_MS))).collect();
    waiting(&server, 5).await;
    let patient = wait(&api, claim("q", MINUTE_MS));
    waiting(&server, 6).await;
    lost.iter().for_each(Waiter::abort);
    join_all(lost).await;
    waiting(&server, 1).await;
    api.submit(submit("q", "kept")).await.unwrap();
    let task = task_of(patient).await;
    assert_eq!((name(&task).as_str(), task.attempt), ("kept", 1));
    assert_eq!(metric(server.http, "corndogs_wait_turns_total").await, 1.0);
}

#[tokio::test]
async fn a_shorter_deadline_ends_the_wait_in_order() {
    let server = Server::start().await;
    let api = server.api().await;
    let mut request = Request::new(claim("q", MINUTE_MS));
    request.set_timeout(Duration::from_secs(1));
    let asked = Instant::now();
    let answer = api.client.clone().get_next_task(request).await.unwrap();
    assert_eq!(answer.into_inner().task, None);
    assert!(asked.elapsed() > Duration::from_millis(800));
    waiting(&server, 0).await;
}

#[tokio::test]
async fn whatever_brings_a_task_into_the_state_ends_the_wait() {
    let server = Server::start_with(|setup| setup.arg("--timeout-sweep", "50ms")).await;
    let mut api = server.api().await;
    let in_state = |state: &str| GetNextTaskRequest {
        current_state: state.into(),
        ..claim("q", MINUTE_MS)
    };
    let held = api.submit(submit("held", "")).await.unwrap();
    let held = api.claim(claim(&held.queue, 0)).await.unwrap().unwrap();
    let by_failure = wait(&api, claim("held", MINUTE_MS));
    let by_update = wait(&api, in_state("review"));
    let by_timeout = wait(&api, in_state("dead"));
    let by_next_task = wait(&api, claim("next", MINUTE_MS));
    waiting(&server, 4).await;

    let fail = FailTaskRequest {
        uuid: held.uuid.clone(),
        attempt: 1,
        ..Default::default()
    };
    api.client.fail_task(fail).await.unwrap();
    let again = task_of(by_failure).await;
    assert_eq!((again.uuid.as_str(), again.attempt), (&*held.uuid, 2));

    let task = api.submit(submit("q", "updated")).await.unwrap();
    let update = UpdateTaskRequest {
        uuid: task.uuid.clone(),
        queue: "q".into(),
        new_state: "review".into(),
        ..Default::default()
    };
    api.update(update).await.unwrap().unwrap();
    assert_eq!(task_of(by_update).await.uuid, task.uuid);

    let expiring = SubmitTaskRequest {
        timeout: 1,
        auto_target_state: "dead".into(),
        ..submit("q", "expiring")
    };
    let task = api.submit(expiring).await.unwrap();
    assert_eq!(task_of(by_timeout).await.uuid, task.uuid);

    let task = api.submit(submit("q", "completed")).await.unwrap();
    let complete = CompleteTaskRequest {
        uuid: task.uuid,
        queue: task.queue,
        current_state: task.current_state,
        next_task: Some(submit("next", "next")),
        ..Default::default()
    };
    api.complete(complete).await.unwrap().unwrap();
    assert_eq!(name(&task_of(by_next_task).await), "next");
}

/// Workers that always wait, others that never do, and a submitter: each task goes to one worker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn under_load_each_task_goes_to_one() {
    const TASKS: usize = 300;
    let server = Server::start().await;
    let mut api = server.api().await;
    let claims = Arc::new(AtomicUsize::new(0));
    let workers: Vec<_> = (0..24)
        .map(|number| {
            let mut api = api.clone();
            let claims = claims.clone();
            let wait_ms = [1, 20, 3000][number % 3];
            tokio::spawn(async move {
                let mut claimed = Vec::new();
                let mut idle = Instant::now();
                while claims.load(Ordering::SeqCst) < TASKS && idle.elapsed() < TEST_TIMEOUT {
                    if let Some(task) = api.claim(claim("q", wait_ms)).await.unwrap() {
                        claimed.push(task.uuid);
                        claims.fetch_add(1, Ordering::SeqCst);
                        idle = Instant::now();
                    }
                }
                claimed
            })
        })
        .collect();
    for number in 0..TASKS {
        api.submit(submit("q", "")).await.unwrap();
        if number % 50 == 0 {
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }
    let mut claimed = Vec::new();
    for worker in workers {
        claimed.extend(worker.await.unwrap());
    }
    assert_eq!(claimed.len(), TASKS);
    claimed.sort();
    claimed.dedup();
    assert_eq!(claimed.len(), TASKS);
    waiting(&server, 0).await;
}

#[tokio::test]
async fn sigterm_ends_waits_at_once() {
    let mut server = Server::start().await;
    let api = server.api().await;
    let waiters: Vec<Waiter> = (0..20).map(|_| wait(&api, claim("q", MINUTE_MS))).collect();
    waiting(&server, 20).await;
    let code = server.stop().await;
    assert_eq!(code, Some(0), "{}", server.stderr());
    // A wait that lasted until the drain timeout would lose its connection instead.
    for waiter in waiters {
        let status = waiter.await.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        assert!(status.message().contains("nothing was done"), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_that_wait_cost_nothing() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let mut waiters = Vec::new();
    for _ in 0..4 {
        // A connection accepts about a thousand concurrent calls.
        let api = server.api().await;
        waiters.extend((0..500).map(|_| wait(&api, claim("q", MINUTE_MS))));
    }
    waiting(&server, 2000).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let before = cpu_time_s(server.pid());
    tokio::time::sleep(Duration::from_secs(2)).await;
    let took = cpu_time_s(server.pid()) - before;
    assert!(took < 0.2, "{took} s of processor time in 2 s");
    api.submit(submit("q", "")).await.unwrap();
    waiting(&server, 1999).await;
    assert_eq!(metric(server.http, "corndogs_wait_turns_total").await, 1.0);
    waiters.iter().for_each(Waiter::abort);
    waiting(&server, 0).await;
}
