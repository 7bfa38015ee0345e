//! When wall clocks jump, durations stay correct, and timestamps become due at the right time.

use std::time::{Duration, Instant};

use corndogs::proto::v1alpha1::*;

use crate::cli::commands::read;
use crate::common::schedules::every_second_schedule;
use crate::common::wall_clock::FakeWallClock;
use crate::common::{Api, Server, http_get, now_ns, wait_until, with_idempotency_key};
use crate::tasks::additions::{claim, submit};

const HOUR_S: i64 = 3600;
/// The length of leases, backoffs and idempotency windows in these tests.
const LENGTH: Duration = Duration::from_secs(5);

/// A server with its own wall clock.
async fn server_by(clock: &FakeWallClock) -> Server {
    let window = format!("{}s", LENGTH.as_secs());
    Server::start_with(|setup| {
        let setup = setup.arg("--idempotency-window", &window);
        clock.apply_to(setup.arg("--timeout-sweep", "50ms"))
    })
    .await
}

/// A lease, a backoff and an idempotency window that begin at the same time.
struct Lengths {
    began: Instant,
    /// Each has its own, or the window of an earlier one would still count.
    key: String,
    /// The answer under the key.
    first: String,
}

async fn submit_by_key(api: &mut Api, key: &str) -> String {
    let answer = api
        .client
        .submit_task(with_idempotency_key(key, submit("keyed")))
        .await;
    answer.unwrap().into_inner().task.unwrap().uuid
}

fn claim_from(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        ..claim("w")
    }
}

impl Lengths {
    async fn begin(api: &mut Api) -> Self {
        for queue in ["lease", "backoff"] {
            api.submit(submit(queue)).await.unwrap();
        }
        let failed = api.claim(claim_from("backoff")).await.unwrap().unwrap();
        let began = Instant::now();
        let lease = GetNextTaskRequest {
            override_timeout: LENGTH.as_secs() as i64,
            ..claim_from("lease")
        };
        api.claim(lease).await.unwrap().unwrap();
        let fail = FailTaskRequest {
            uuid: failed.uuid,
            queue: failed.queue,
            current_state: failed.current_state,
            retry_after: LENGTH.as_secs() as i64,
            ..Default::default()
        };
        api.fail(fail).await.unwrap().unwrap();
        let key = now_ns().to_string();
        let first = submit_by_key(api, &key).await;
        Self { began, key, first }
    }

    /// Waits until all three are over: none may end more than a twentieth early.
    async fn assert_last(&self, server: &Server) {
        let (mut lease, mut backoff, mut window) =
            (server.api().await, server.api().await, server.api().await);
        tokio::join!(
            self.assert_lasts("the lease", async || {
                lease.claim(claim_from("lease")).await.unwrap().is_some()
            }),
            self.assert_lasts("the backoff", async || {
                backoff
                    .claim(claim_from("backoff"))
                    .await
                    .unwrap()
                    .is_some()
            }),
            self.assert_lasts("the window", async || {
                submit_by_key(&mut window, &self.key).await != self.first
            }),
        );
    }

    async fn assert_lasts(&self, what: &str, mut is_over: impl AsyncFnMut() -> bool) {
        wait_until(what, async || is_over().await.then_some(())).await;
        let lasted = self.began.elapsed();
        assert!(lasted >= LENGTH * 19 / 20, "{what} lasted {lasted:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn no_length_of_time_ends_early_when_the_wall_clock_jumps_ahead() {
    let clock = FakeWallClock::new();
    let server = server_by(&clock).await;
    let lengths = Lengths::begin(&mut server.api().await).await;
    clock.set_offset(HOUR_S);
    lengths.assert_last(&server).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn nor_when_it_is_wrong_after_a_restart() {
    let clock = FakeWallClock::new();
    let mut server = server_by(&clock).await;
    let lengths = Lengths::begin(&mut server.api().await).await;
    server.kill();
    clock.set_offset(HOUR_S);
    let server = server.restart().await;
    lengths.assert_last(&server).await;
    // The clock is corrected while the server runs: a lease that began an hour ahead is not shorter.
    let lengths = Lengths::begin(&mut server.api().await).await;
    clock.set_offset(0);
    lengths.assert_last(&server).await;
}

/// The running time of each start counts towards a lease, even if nothing else happens.
#[tokio::test]
#[ignore = "slow"]
async fn a_lease_ends_however_often_the_server_is_started_again() {
    const LIFE: Duration = Duration::from_millis(2200);
    const MOST_LIVES: usize = 12;
    let mut server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(submit("q")).await.unwrap();
    let lease = GetNextTaskRequest {
        override_timeout: 4,
        ..claim("w")
    };
    api.claim(lease).await.unwrap().unwrap();
    for _ in 0..MOST_LIVES {
        tokio::time::sleep(LIFE).await;
        server.kill();
        server = server.restart().await;
        let found = server.api().await.get(&task.uuid).await.unwrap().unwrap();
        if found.current_state == "submitted" {
            return;
        }
    }
    panic!("a lease of 4 s runs after {MOST_LIVES} lives of {LIFE:?}");
}

#[tokio::test]
async fn what_is_due_after_a_night_comes_at_once() {
    let clock = FakeWallClock::new();
    let mut server = server_by(&clock).await;
    let mut api = server.api().await;
    let delayed = SubmitTaskRequest {
        not_before: now_ns() as i64 + 7 * HOUR_S * 1_000_000_000,
        ..submit("q")
    };
    let delayed = api.submit(delayed).await.unwrap();
    let schedule = PutScheduleRequest {
        cron: "0 * * * *".into(),
        ..every_second_schedule("hourly", "hourly", MissedTicks::Last)
    };
    api.schedules.put_schedule(schedule).await.unwrap();
    assert_eq!(api.claim(claim("w")).await.unwrap(), None);
    server.kill();
    clock.set_offset(8 * HOUR_S);
    let server = server.restart().await;
    let mut api = server.api().await;
    let found = wait_until("the delayed task", async || {
        api.claim(claim("w")).await.unwrap()
    })
    .await;
    assert_eq!(found.uuid, delayed.uuid);
    assert!(found.update_time >= delayed.not_before);
    wait_until("the tick", async || {
        api.claim(claim_from("hourly")).await.unwrap()
    })
    .await;
}

const DAY_S: i64 = 24 * HOUR_S;
const NS_PER_S: i64 = 1_000_000_000;

async fn done(server: &Server, line: &str) -> String {
    let ran = read(server, line, "").await;
    assert_eq!(ran.code, Some(0), "{line}: {}", ran.stderr);
    ran.stdout
}

fn off_s(time_ns: i64) -> i64 {
    (time_ns - now_ns() as i64) / NS_PER_S
}

/// That the cluster's time is a month ahead.
async fn assert_told(server: &Server) {
    let said = wait_until("a warning", async || {
        let (code, text) = server.readyz().await;
        assert_eq!(code, 200);
        text.contains("clock").then_some(text)
    })
    .await;
    for said in [
        &*said,
        &done(server, "cluster status").await,
        &server.stderr(),
    ] {
        assert!(
            said.contains("30 days ahead of the machine's clock"),
            "{said}"
        );
        assert!(said.contains("run early") && said.contains("corndogs cluster set-clock"));
    }

    let (_, metrics) = http_get(server.http, "/metrics").await.unwrap();
    let metric = "corndogs_clock_wall_ahead_seconds -2591";
    assert!(metrics.contains(metric), "{metrics}");
}

async fn assert_ticks_soon(api: &mut Api) {
    let next = wait_until("the next tick", async || {
        let request = GetScheduleRequest {
            name: "hourly".into(),
            ticks: 0,
        };
        let found = api.schedules.get_schedule(request).await.unwrap();
        let next = found.into_inner().schedule.unwrap().next_tick;
        (off_s(next) <= HOUR_S).then_some(next)
    })
    .await;
    assert!(off_s(next) >= -1);
}

/// The clock was a month ahead at boot, and was set right later.
#[tokio::test]
#[ignore = "slow"]
async fn a_clock_that_was_ahead_is_told_of_and_mended() {
    let clock = FakeWallClock::new();
    clock.set_offset(30 * DAY_S);
    let server = server_by(&clock).await;
    let mut api = server.api().await;
    let in_days = |days: i64, queue: &str| SubmitTaskRequest {
        not_before: now_ns() as i64 + days * DAY_S * NS_PER_S,
        ..submit(queue)
    };
    let old = api.submit(submit("q")).await.unwrap();
    assert!(off_s(old.submit_time) > 29 * DAY_S);
    let urgent = SubmitTaskRequest {
        priority: 5,
        ..submit("urgent")
    };
    let urgent = api.submit(urgent).await.unwrap();
    // It is due too early, and stays so.
    api.submit(in_days(10, "early")).await.unwrap();
    api.submit(in_days(40, "late")).await.unwrap();
    let hourly = PutScheduleRequest {
        cron: "0 * * * *".into(),
        ..every_second_schedule("hourly", "hourly", MissedTicks::Last)
    };
    api.schedules.put_schedule(hourly).await.unwrap();
    clock.set_offset(0);
    assert_told(&server).await;
    let lease = GetNextTaskRequest {
        override_timeout: LENGTH.as_secs() as i64,
        ..claim_from("early")
    };
    let began = Instant::now();
    api.claim(lease).await.unwrap().unwrap();
    let said = done(&server, "cluster set-clock").await;
    assert!(
        said.contains("30d ahead") || said.contains("29d23h59m"),
        "{said}"
    );
    assert!(
        said.contains("\n3 waiting tasks have a submit time in the future"),
        "{said}"
    );
    let new = api.submit(submit("q")).await.unwrap();
    assert!(off_s(new.submit_time).abs() < 60);
    let tomorrow = api.submit(in_days(1, "tomorrow")).await.unwrap();
    assert_eq!(api.claim(claim_from("tomorrow")).await.unwrap(), None);
    assert!(tomorrow.uuid < old.uuid, "uuids have the right time again");
    // As printed, for all queues.
    let command = said.lines().last().unwrap().trim();
    let command = command.strip_prefix("corndogs ").unwrap();
    let command = command.split(" --address").next().unwrap();
    done(&server, command).await;
    assert_eq!(
        api.claim(claim_from("q")).await.unwrap().unwrap().uuid,
        old.uuid
    );
    api.submit(submit("urgent")).await.unwrap();
    let first = api.claim(claim_from("urgent")).await.unwrap().unwrap();
    assert_eq!(first.uuid, urgent.uuid);

    assert_ticks_soon(&mut api).await;
    wait_until("silence", async || {
        (server.readyz().await.1 == "ok\n").then_some(())
    })
    .await;
    let status = done(&server, "cluster status --format json").await;
    assert!(status.contains(r#""clock_trouble":"""#), "{status}");
    // The lease didn't notice.
    wait_until("the end of the lease", async || {
        api.claim(claim_from("early")).await.unwrap()
    })
    .await;
    assert!(began.elapsed() >= LENGTH * 19 / 20);
    assert_stays_right(server, &new).await;
}

/// After a kill and a replay of the log, and as far as figures go.
async fn assert_stays_right(mut server: Server, new: &Task) {
    server.kill();
    let server = server.restart().await;
    let mut api = server.api().await;
    let task = api.submit(submit("after")).await.unwrap();
    assert!(off_s(task.submit_time).abs() < 60 && task.submit_time > new.submit_time);
    let line = "stats queues --since 1h --format json";
    let figures: serde_json::Value = serde_json::from_str(&done(&server, line).await).unwrap();
    let lines = figures["lines"].as_array().unwrap().iter();
    let submitted = lines.map(|line| line["events"]["submitted"].as_i64().unwrap_or(0));
    // The schedule's task may be among them.
    assert!((8..=9).contains(&submitted.sum::<i64>()), "{figures}");
    let audit = done(&server, "audit").await;
    assert!(
        audit.contains("PutSchedule") && !audit.contains("(in "),
        "{audit}"
    );
}

/// A clock that was behind, for example at 1970 until the network was there.
#[tokio::test]
async fn a_cluster_that_is_behind_is_set_forward() {
    let clock = FakeWallClock::new();
    clock.set_offset(-400 * DAY_S);
    let server = server_by(&clock).await;
    let mut api = server.api().await;
    let delayed = SubmitTaskRequest {
        not_before: now_ns() as i64 - HOUR_S * NS_PER_S,
        ..submit("q")
    };
    api.submit(delayed).await.unwrap();
    let refused = read(&server, "cluster set-clock", "").await;
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("correct the wrong clock first"));
    clock.set_offset(0);
    wait_until("a warning", async || {
        server.readyz().await.1.contains("run late").then_some(())
    })
    .await;
    assert_eq!(api.claim(claim_from("q")).await.unwrap(), None);
    let said = done(&server, "cluster set-clock").await;
    assert!(
        said.contains("behind") && said.lines().count() == 1,
        "{said}"
    );
    api.claim(claim_from("q")).await.unwrap().unwrap();
    let again = done(&server, "cluster set-clock").await;
    assert!(again.contains("was already correct"), "{again}");
}
