//! Limits and settings of queues.

use std::time::Duration;

use corndogs_client::{
    Claim, Completion, Error, Failure, Job, Limit, Outcome, QueueChange, Submit, Worker,
};

use crate::common::{Cluster, until};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn what_a_task_did_cost_counts_in_place_of_its_costs() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let tokens = Limit::new("tokens").queues(["chat"]).by(["org"]);
    let tokens = tokens.unit("tokens").amount(10_000).per(MINUTE);
    client.set_limit(tokens).await.unwrap();
    for _ in 0..3 {
        let task = client.submit("chat", &"hello").metadata("org", "acme");
        task.cost("tokens", 4000).send().await.unwrap();
    }
    let [first, second] = [(), ()].map(|()| client.claim(Claim::of("chat")));
    let (first, second) = (
        first.await.unwrap().unwrap(),
        second.await.unwrap().unwrap(),
    );
    assert_eq!(first.costs["tokens"], 4000);
    assert_eq!(client.claim(Claim::of("chat")).await.unwrap(), None);
    let completion = Completion::default().used("tokens", 1000);
    let (done, next) = client.complete_with(&first, completion).await.unwrap();
    assert_eq!((done.used["tokens"], next), (1000, None));
    let busy = Failure::because("busy").not_tried().used("tokens", 10);
    let busy = busy.pause_limits(["tokens"], MINUTE);
    client.fail(&second, busy).await.unwrap();
    let taken = client.limits("tokens", 10).await.unwrap();
    assert_eq!(
        (taken.uses[0].spent, taken.uses[0].pause_reason.as_str()),
        (1010, "busy")
    );
    assert_eq!(client.claim(Claim::of("chat")).await.unwrap(), None);
    client.resume_limit("tokens", "acme").await.unwrap();
    assert!(client.claim(Claim::of("chat")).await.unwrap().is_some());
}

#[tokio::test]
async fn a_worker_adds_up_what_its_handlers_used() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let uuid = client.submit("chat", &"hello").send().await.unwrap().uuid;
    let done = until("the task's end", async || {
        let task = client.get(uuid).await.unwrap()?;
        (task.state == "completed").then_some(())
    });
    let worker = Worker::new(client.clone(), "chat");
    let handler = |job: Job| async move {
        job.used("tokens", 300);
        job.used("tokens", 40);
        Ok::<_, Error>(Outcome::Done)
    };
    worker.run_until(done, handler).await.unwrap();
    let task = client.get(uuid).await.unwrap().unwrap();
    assert_eq!(task.used, [("tokens".to_owned(), 340)].into());
}

#[tokio::test]
async fn queue_defaults_are_set_read_and_removed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let backoff = corndogs_client::RetryBackoff::starting_at(MINUTE);
    for (unit, backoff) in [(1, Some(backoff)), (0, None)] {
        let change = QueueChange::of("mail")
            .retention(MINUTE * unit)
            .default_timeout(MINUTE * 2 * unit)
            .default_claim_timeout(MINUTE * 3 * unit)
            .default_max_attempts(if unit == 0 { -1 } else { unit.into() })
            .default_retry_backoff(backoff);
        client.set_queue(change).await.unwrap();
        let read = client.queue_settings("mail").await.unwrap();
        let values = [
            read.retention,
            read.default_timeout,
            read.default_claim_timeout,
            read.default_max_attempts,
            read.default_retry_backoff.unwrap_or_default().initial,
        ];
        assert_eq!(values, [60, 120, 180, 1, 60].map(|n| n * i64::from(unit)));
    }
}

#[tokio::test]
async fn stage_settings_are_set_read_and_cleared() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let review = corndogs_client::StageChange::of("docs", "review");
    let change = review.clone().max_attempts(20).max_wait(MINUTE * 2);
    let settings = client.set_stage(change.time_limit(MINUTE)).await.unwrap();
    let read = &settings.stages[0];
    let values = [read.max_attempts, read.max_wait, read.time_limit];
    assert_eq!((read.stage.as_str(), values), ("review", [20, 120, 60]));
    let settings = client.set_stage(review.clear()).await.unwrap();
    assert!(settings.stages.is_empty());
    let api = Limit::new("api").queues(["docs"]).stage("review");
    client.set_limit(api.amount(5)).await.unwrap();
    let limits = client.limits("api", 0).await.unwrap().limits;
    assert_eq!(limits[0].stage, "review");
}

#[tokio::test]
async fn queues_take_turns_and_orders_and_pauses() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let fair = QueueChange::of("mail").group_by("customer").fair(true);
    let settings = client.set_queue(fair.weight("acme", 3)).await.unwrap();
    assert_eq!((settings.fair, settings.weights["acme"]), (true, 3));
    let paused = QueueChange::of("mail").pause(Some(MINUTE), "maintenance");
    let settings = client
        .set_queue(paused.order_by(["customer"]))
        .await
        .unwrap();
    assert!(settings.paused_until > 0);
    assert_eq!(
        (settings.pause_reason.as_str(), settings.order_by.len()),
        ("maintenance", 1)
    );
    let free = QueueChange::of("mail").resume().order_by::<String>([]);
    let settings = client.set_queue(free).await.unwrap();
    assert_eq!((settings.paused, settings.order_by.len()), (false, 0));
    let unknown = client.pause_limit("nope", "", MINUTE, "").await;
    assert!(matches!(unknown, Err(Error::Invalid(why)) if why.contains("nope")));
    client
        .set_limit(Limit::new("calls").amount(1))
        .await
        .unwrap();
    client.remove_limit("calls").await.unwrap();
    assert!(client.limits("", 0).await.unwrap().limits.is_empty());
}

#[tokio::test]
async fn tiers_apply_and_a_key_stays_paused_until_all_keys_resume() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let limit = Limit::new("calls")
        .by(["plan", "org"])
        .amount(30)
        .tier("paid/*", 300);
    let limit = limit
        .per(Duration::from_secs(60))
        .smooth(true)
        .count_from_end(true);
    client.set_limit(limit).await.unwrap();
    client
        .pause_limit("calls", "paid/1", Duration::MAX, "unpaid")
        .await
        .unwrap();
    client.resume_limit("calls", "").await.unwrap();
    let usage = client.limit_use("calls", "paid/1").await.unwrap();
    assert_eq!((usage.amount, usage.paused_until), (300, i64::MAX));
    client.resume_all_limit_keys("calls").await.unwrap();
    assert_eq!(
        client
            .limit_use("calls", "paid/1")
            .await
            .unwrap()
            .paused_until,
        0
    );
}

#[tokio::test]
async fn a_queues_rate_limit_can_be_set_and_removed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let tasks = (0..5).map(|number| Submit::json("work", &number));
    client.submit_many(tasks).await.unwrap();
    for (amount, expected) in [(2, 2), (-1, 3)] {
        let change = QueueChange::of("work").rate_limit(amount, Duration::from_secs(3600));
        client.set_queue(change).await.unwrap();
        let claimed = client.claim_many(Claim::of("work"), 5).await.unwrap();
        assert_eq!(claimed.len(), expected);
    }
}
