//! A client that asks why a task is waiting, and removes the reported obstacles. The next claim must return that task.

use std::cmp::Reverse;

use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;

use super::{Caller, Client, MAX_TRIES, report_violation};
use crate::world::with_world;

mod held_keys;

/// The metadata key for a task's group.
const GROUP: &str = "group";
/// Tasks with the empty value lack the key. They form one group, which has the same concurrency limit as the others.
const GROUPS: [&str; 3] = ["", "a", "b"];
/// Longer than a run, also if a wall clock jumps.
const DAY_NS: i64 = 86_400_000_000_000;
const NS_PER_MS: i64 = 1_000_000;

/// A client with queues that nobody else uses, one for each question.
pub struct ExplainClient {
    caller: Caller,
    queues: u64,
    /// When its last task was submitted, by the cluster's wall time.
    now_ns: i64,
}

impl ExplainClient {
    /// A client that connects with its first call.
    pub fn new(name: &str, seed: u64) -> Self {
        Self {
            caller: Caller::new(name, seed),
            queues: 0,
            now_ns: 0,
        }
    }

    /// Works until the simulation stops it.
    pub async fn work(mut self) -> turmoil::Result {
        with_world(|world| world.working += 1);
        while !with_world(|world| world.is_over) {
            self.queues += 1;
            let queue = format!("{}-{}", self.caller.name, self.queues);
            // After a call with an unknown outcome, nobody knows what is in the queue.
            if self.caller.chance.random_bool(0.8) {
                let _ = self.run_scenario(&queue).await;
            } else if self.run_held_key_scenario(&queue).await.is_some() {
                with_world(|world| world.record_event("held key", &queue));
            }
            self.caller.pause(1..40).await;
        }
        with_world(|world| world.working -= 1);
        Ok(())
    }

    /// Fills a queue and asks one question. None if a call had no answer.
    async fn run_scenario(&mut self, queue: &str) -> Option<()> {
        let is_limited_first = self.caller.chance.random_bool(0.5);
        let mut settings = QueueSettings::default();
        if is_limited_first {
            settings = self.set_random_limits(queue).await?;
        }
        let mut waiting = self.submit(queue).await?;
        let mut in_flight = Vec::new();
        for _ in 0..self.caller.chance.random_range(0..4) {
            if let Some(claimed) = self.claim(queue).await? {
                waiting.retain(|task| task.uuid != claimed.uuid);
                in_flight.push(claimed);
            }
        }
        if !is_limited_first {
            settings = self.set_random_limits(queue).await?;
        }
        let task = match waiting.last()? {
            // Once its delay is over, it could come before any other task.
            last if last.not_before > last.submit_time => last.clone(),
            _ => waiting[self.caller.chance.random_range(0..waiting.len())].clone(),
        };
        let why = self.explain_and_wait(&task).await?;
        waiting.sort_by_key(|task| Reverse(task.priority));
        let earlier = &waiting[..waiting.iter().position(|one| one.uuid == task.uuid)?];
        let ahead = count_ahead(&task, earlier, &in_flight, settings.max_in_flight_per_group);
        if why.ahead != ahead {
            report_violation(format!(
                "{} is behind {ahead} claimable tasks, but waits for {why:?}",
                task.uuid
            ));
        }
        if !why.limits.is_empty() || !why.blocked_by.is_empty() {
            settings = self.remove_limits(queue, &why).await?;
        }
        for first in earlier {
            self.cancel(first).await?;
        }
        self.check_claimable(&task, &why, settings.max_claims_per_s > 0)
            .await
    }

    /// Submits some tasks, and returns those that can be claimed during the run. Only the last one may be delayed till then.
    async fn submit(&mut self, queue: &str) -> Option<Vec<Task>> {
        let mut tasks = Vec::new();
        for left in (0..self.caller.chance.random_range(1..7)).rev() {
            let chance = &mut self.caller.chance;
            let delay_ns = match left {
                0 => chance.random_range(50..500) * NS_PER_MS,
                _ => DAY_NS,
            };
            let is_delayed = self.now_ns > 0 && chance.random_bool(0.25);
            let group = GROUPS[chance.random_range(0..GROUPS.len())];
            let request = SubmitTaskRequest {
                queue: queue.to_owned(),
                priority: chance.random_range(0..3),
                not_before: i64::from(is_delayed) * (self.now_ns + delay_ns),
                metadata: [(GROUP.to_owned(), group.to_owned())].into(),
                ..Default::default()
            };
            let task = self.caller.submit(request).await?;
            self.now_ns = task.submit_time;
            if left == 0 || !is_delayed {
                tasks.push(task);
            }
        }
        Some(tasks)
    }

    async fn claim(&mut self, queue: &str) -> Option<Option<Task>> {
        self.claim_from(queue, "submitted").await
    }

    /// Claims a task for ever.
    async fn claim_from(&mut self, queue: &str, state: &str) -> Option<Option<Task>> {
        let request = GetNextTaskRequest {
            queue: queue.to_owned(),
            current_state: state.to_owned(),
            override_timeout: -1,
            ..Default::default()
        };
        Some(self.caller.claim(request).await?.task)
    }

    async fn cancel(&mut self, task: &Task) -> Option<()> {
        let request = CancelTaskRequest {
            uuid: task.uuid.clone(),
            ..Default::default()
        };
        let cancel = async |client: &mut Client, request| client.cancel_task(request).await;
        self.caller.call("cancel", request, cancel).await.map(drop)
    }

    async fn set_random_limits(&mut self, queue: &str) -> Option<QueueSettings> {
        let chance = &mut self.caller.chance;
        let mut limit = |most| {
            chance
                .random_bool(0.4)
                .then(|| chance.random_range(1..=most))
        };
        let request = SetQueueRequest {
            queue: queue.to_owned(),
            paused: limit(2).map(|number| number == 1),
            max_in_flight: limit(3),
            group_by: Some(GROUP.to_owned()),
            max_in_flight_per_group: limit(2),
            max_claims_per_s: limit(3),
            ..Default::default()
        };
        self.set_queue(request).await
    }

    /// Removes the named limits and no others.
    async fn remove_limits(&mut self, queue: &str, why: &Waiting) -> Option<QueueSettings> {
        let is_named = |limit: &str| why.limits.iter().any(|named| named == limit);
        // From cluster version 11 on, `max_claims_per_s` is stored as the queue's rate limit.
        let rate_limit = format!("{queue}-rate-limit");
        let is_paced =
            is_named("max_claims_per_s") || why.blocked_by.iter().any(|it| it.limit == rate_limit);
        let request = SetQueueRequest {
            queue: queue.to_owned(),
            paused: is_named("paused").then_some(false),
            max_in_flight: is_named("max_in_flight").then_some(-1),
            max_in_flight_per_group: is_named("max_in_flight_per_group").then_some(-1),
            max_claims_per_s: is_paced.then_some(-1),
            ..Default::default()
        };
        self.set_queue(request).await
    }

    async fn set_queue(&mut self, request: SetQueueRequest) -> Option<QueueSettings> {
        let set = async |client: &mut Client, request| client.set_queue(request).await;
        let answer = self.caller.call("set queue", request, set).await?;
        answer.into_inner().settings
    }

    /// Asks why a task waits, and waits until its delay is over.
    async fn explain_and_wait(&mut self, task: &Task) -> Option<Waiting> {
        let mut why = self.explain(task).await?;
        // Only when all tasks are in their groups, it is known which groups are full.
        while why.limits.iter().any(|limit| limit == "regrouping") {
            self.caller.pause(10..100).await;
            why = self.explain(task).await?;
        }
        let mut delayed_until = why.delayed_until;
        while delayed_until > 0 {
            self.caller.pause(10..100).await;
            delayed_until = self.explain(task).await?.delayed_until;
        }
        Some(why)
    }

    async fn explain(&mut self, task: &Task) -> Option<Waiting> {
        let request = GetTaskRequest {
            uuid: task.uuid.clone(),
            explain: true,
            ..Default::default()
        };
        let ask = async |client: &mut Client, request| client.get_task(request).await;
        let answer = self.caller.call("explain", request, ask).await?;
        let waiting = answer.into_inner().waiting;
        if waiting.is_none() {
            report_violation(format!(
                "{} is waiting, but no reason is reported",
                task.uuid
            ));
        }
        waiting
    }

    /// Claims the task, from which nothing keeps it any more.
    async fn check_claimable(&mut self, task: &Task, why: &Waiting, is_paced: bool) -> Option<()> {
        let mut claimed = self.claim(&task.queue).await?;
        // The node that was asked may have seen earlier than the leader that enough time has passed since the last claim.
        for _ in 0..MAX_TRIES {
            if claimed.is_some() || !is_paced {
                break;
            }
            self.caller.pause(500..1500).await;
            claimed = self.claim(&task.queue).await?;
        }
        let claimed = claimed.map_or_else(|| "nothing".to_owned(), |task| task.uuid);
        if claimed != task.uuid {
            report_violation(format!(
                "{} waited for {why:?}, but then {claimed} was claimed",
                task.uuid
            ));
        }
        with_world(|world| world.record_event("explained", &format!("{}: {why:?}", task.uuid)));
        Some(())
    }
}

/// Counts the `earlier` tasks that will be claimed before `task`. Those beyond another group's limit will not.
fn count_ahead(task: &Task, earlier: &[Task], in_flight: &[Task], group_limit: i64) -> i64 {
    let count = |tasks: &[Task], group: &str| {
        let members = tasks.iter().filter(|task| task.metadata[GROUP] == group);
        members.count() as i64
    };
    let ahead_in = |group: &str| {
        let is_limited = group_limit > 0 && task.metadata[GROUP] != group;
        match is_limited {
            true => count(earlier, group).min((group_limit - count(in_flight, group)).max(0)),
            false => count(earlier, group),
        }
    };
    GROUPS.into_iter().map(ahead_in).sum()
}
