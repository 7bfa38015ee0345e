//! The message that explains why a queue is late.

use corndogs_clock::durations;

use super::late_stages::LateStage;
use super::stage_message::{StageMessage, describe_task};
use super::worker_messages::{IDLE_PUSH, describe_load, describe_overdue, describe_slowdown};
use crate::api::convert::formatting::{escape_bidi, format_count, format_list, format_number};
use crate::api::convert::redaction;
use crate::api::convert::responses::saturating_i64;
use crate::config::typos;
use crate::diagnostics::worker_roster::{QueueWorkers, Roster};
use crate::now::Now;
use crate::proto::v1alpha1::{BacklogTrend, LimitUse};
use crate::queue::limits::paused_functions;
use crate::read::blocking_limits::{self, BlockingLimit};
use crate::read::delay_analysis::LATE_AFTER_NS;
use crate::read::intended_waits::IntendedWaits;
use crate::read::overview::QueueSummary;
use crate::read::stage_waits::Intent;
use crate::store::rows::{DEAD, Name, group_key};
use crate::store::{StoreError, View};

/// The name of a queue with workers is suggested if it differs by at most this many typos.
const MAX_TYPOS: usize = 2;

/// Why a queue is late; empty if it is not.
#[derive(Default)]
pub struct Delay {
    /// The limits that block its next task.
    pub limits: Vec<BlockingLimit>,
    /// Set if limits block all its waiting tasks.
    pub throttled_by: Option<LimitUse>,
    /// How many of its tasks the first paused one of `limits` blocks.
    pub paused_limit_tasks: u64,
    /// Whether all its waiting tasks belong to paused functions.
    pub is_function_paused: bool,
    /// When its longest wait for a worker began, unless all its tasks wait on purpose.
    pub unintended_since_ns: Option<i64>,
    /// The late stages, if the queue is a pipeline.
    pub stages: Vec<LateStage>,
    /// Whether declared acceptable waits cover the delay, so that the queue is not late.
    pub is_acceptable: bool,
    pub text: String,
}

/// The limits and paused functions that block a late queue's tasks. They are read under the store's lock.
#[derive(Default)]
pub struct Blockers {
    limits: Vec<BlockingLimit>,
    is_throttled: bool,
    holds: u64,
    paused_limit_tasks: u64,
    /// Each paused function that has waiting tasks, with their number.
    functions: Vec<(String, u64)>,
    /// The states from and to which a timeout has moved waiting tasks.
    moved_by_timeout: Option<(Name, Name)>,
    unintended_since_ns: Option<i64>,
    stages: Vec<LateStage>,
    /// The states from which workers have ever claimed, if it is a pipeline.
    claimed_states: Vec<String>,
}

impl Blockers {
    pub fn read(
        view: &dyn View,
        intended: &IntendedWaits,
        (queue, stages): (&QueueSummary, Vec<LateStage>),
        now: Now,
    ) -> Result<Self, StoreError> {
        if queue.late.is_none() {
            return Ok(Self::default());
        }
        let name = &queue.name;
        let limits = blocking_limits::for_queue(view, name, &queue.waiting_states, now)?;
        let paused = limits.iter().find(|limit| limit.is_paused);
        let functions = paused_functions::waiting(view, name)?.into_iter();
        let functions = functions.filter(|(_, tasks)| *tasks > 0);
        Ok(Self {
            unintended_since_ns: match stages.is_empty() {
                true => intended.longest_other(name, &queue.waiting_states)?,
                false => stages.iter().find(|it| it.counts).map(|it| it.since_ns),
            },
            claimed_states: match stages.is_empty() {
                true => Vec::new(),
                false => intended.claimed_states(name).map(str::to_owned).collect(),
            },
            stages,
            moved_by_timeout: intended.moved_by_timeout(name, &queue.waiting_states)?,
            holds: view.controls().holds().count(name),
            is_throttled: !limits.is_empty()
                && blocking_limits::blocks_all_tasks(view, name, &queue.waiting_states, now)?,
            paused_limit_tasks: paused
                .map_or(0, |it| blocking_limits::count_blocked(view, name, it)),
            functions: functions
                .map(|(name, tasks)| (name.to_owned(), tasks))
                .collect(),
            limits,
        })
    }

    fn paused_function_tasks(&self) -> u64 {
        self.functions.iter().map(|(_, tasks)| tasks).sum()
    }

    /// The waiting tasks of the stages whose wait is intended.
    fn exempt_tasks(&self) -> u64 {
        let exempt = self.stages.iter().filter(|stage| !stage.counts);
        exempt.map(|stage| stage.tasks).sum()
    }

    fn is_acceptable(&self, queue: &QueueSummary, now_ns: i64) -> bool {
        match self.stages.is_empty() {
            true => queue.exceeds_acceptable_wait(now_ns) == Some(false),
            false => self.stages.iter().all(|stage| stage.is_acceptable),
        }
    }

    /// Whether its tasks only rest after their last stage. A worker whose state has never had a task suggests a typo instead.
    fn is_at_rest(&self, workers: Option<&QueueWorkers>) -> bool {
        let rests = |stage: &LateStage| match stage.intent {
            Some(Intent::Paused) => false,
            intent => stage.is_acceptable || intent == Some(Intent::Resting) && !stage.counts,
        };
        let mut awaited = workers.into_iter().flat_map(|it| it.states.keys());
        !self.claimed_states.is_empty()
            && self.stages.iter().all(rests)
            && self.functions.is_empty()
            && self.moved_by_timeout.is_none()
            && awaited.all(|state| self.claimed_states.contains(state))
    }

    fn describe_functions(&self) -> String {
        let tasks = match self.paused_function_tasks() {
            0 => return String::new(),
            1 => "1 task waits".to_owned(),
            tasks => format!("{} tasks wait", format_number(tasks)),
        };
        let names = format_list(self.functions.iter().map(|(name, _)| &**name), "function");
        let plural = if self.functions.len() > 1 { "s" } else { "" };
        format!("{tasks} for the paused function{plural} {names}")
    }

    /// Omits the limit's usage, which includes queues that the caller may not read.
    fn throttled_by(&self, may_read: bool) -> Option<LimitUse> {
        let blocking = self.limits.first().filter(|_| self.is_throttled)?;
        let (paused_until, next_back) = match blocking.is_paused {
            true => (blocking.until_ns.unwrap_or(i64::MAX), 0),
            false => (0, blocking.until_ns.unwrap_or(0)),
        };
        let usage = LimitUse {
            limit: blocking.limit.name.to_string(),
            key: visible_key(blocking, may_read),
            first_uuid: blocking.first.to_string(),
            paused_until,
            next_back,
            ..LimitUse::default()
        };
        Some(if may_read {
            usage
        } else {
            redaction::limit_use(usage)
        })
    }
}

/// The facts about all queues that explain the delay of one. They cover only what the caller may see.
pub struct DelayContext<'a> {
    pub roster: &'a Roster,
    /// The queues that have workers, but have had no task lately.
    pub unused_queues: Vec<&'a str>,
    /// Whether the caller may see a queue's statistics.
    pub sees: &'a (dyn Fn(&str) -> bool + Sync),
    /// Whether it may also learn the uuids of the queue's tasks.
    pub may_read: &'a (dyn Fn(&str) -> bool + Sync),
    pub now_ns: i64,
}

impl DelayContext<'_> {
    /// Explains why a queue's tasks have waited for a minute or longer.
    pub fn explain(&self, queue: &QueueSummary, blockers: Blockers) -> Delay {
        let Some((since_ns, analysis)) = &queue.late else {
            return Delay::default();
        };
        let is_acceptable = blockers.is_acceptable(queue, self.now_ns);
        if blockers.is_at_rest(self.roster.queues.get(&*queue.name)) && !is_acceptable {
            return Delay {
                stages: blockers.stages,
                ..Delay::default()
            };
        }
        let waiting = queue.tasks.waiting.saturating_sub(blockers.exempt_tasks());
        let is_function_paused = blockers.paused_function_tasks() >= waiting.max(1);
        let mut facts = vec![blockers.describe_functions()];
        if queue.needs.contains(&"paused") {
            facts.push("the queue is paused".to_owned());
        } else if !is_function_paused {
            facts.extend(self.describe_causes(queue, &blockers));
        }
        facts.extend(blockers.moved_by_timeout.as_ref().map(|(from, to)| {
            format!(
                "their timeout moved waiting tasks from {from} to {to}, so requeue that state, and submit with claim_timeout instead of timeout to limit only the lease"
            )
        }));
        let slower = analysis.slower.filter(|_| blockers.stages.is_empty());
        facts.extend(slower.map(|it| describe_slowdown(it, self.now_ns)));
        let trend =
            trend(queue, self.now_ns).filter(|it| it.added_per_minute + it.finished_per_minute > 0);
        // Resting tasks never finish, so they would make every backlog grow.
        let trend = trend.filter(|_| blockers.exempt_tasks() == 0);
        facts.extend(trend.map(|trend| format!("the backlog is {}", trend.text)));
        facts.retain(|fact| !fact.is_empty());
        // An approval that has waited for days must not inflate the delay of the other tasks.
        let other_ns = blockers
            .unintended_since_ns
            .filter(|at_ns| self.now_ns - at_ns >= LATE_AFTER_NS);
        let waited =
            durations::approximate(self.now_ns.saturating_sub(other_ns.unwrap_or(*since_ns)));
        let text = escape_bidi(&format!(
            "{} is late by {waited}: {}",
            queue.name,
            facts.join("; ")
        ));
        Delay {
            throttled_by: blockers.throttled_by((self.may_read)(&queue.name)),
            paused_limit_tasks: blockers.paused_limit_tasks,
            unintended_since_ns: blockers.unintended_since_ns,
            limits: blockers.limits,
            stages: blockers.stages,
            is_function_paused,
            is_acceptable,
            text,
        }
    }

    /// Describes the limits and the workers of a queue that is not paused.
    fn describe_causes(&self, queue: &QueueSummary, blockers: &Blockers) -> Vec<String> {
        let max_in_flight = queue.settings.as_ref().map_or(0, |it| it.max_in_flight);
        let names_tasks = (self.may_read)(&queue.name);
        let mut facts = vec![describe_blocking_limits(&blockers.limits, names_tasks)];
        if (1..=queue.tasks.in_flight + blockers.holds).contains(&max_in_flight) {
            facts.push(format!(
                "its concurrency limit of {max_in_flight} is reached"
            ));
        }
        if blockers.holds > 0 {
            let handlers = format_count(blockers.holds, "hung handler");
            facts.push(format!("keys or limits are held by {handlers}"));
        }
        let is_limited = facts.iter().any(|fact| !fact.is_empty());
        let stage_limits = blockers.limits.iter().map(|it| &*it.limit.kept.stage);
        let limited_stages: Vec<&str> = stage_limits.collect();
        let has_never_run =
            blockers.claimed_states.is_empty() && !self.roster.queues.contains_key(&*queue.name);
        if blockers.stages.is_empty() || has_never_run {
            let is_unexplained = !is_limited && blockers.paused_function_tasks() == 0;
            facts.push(self.describe_workers(queue, is_unexplained));
        } else {
            let has_backlog = blockers.stages.iter().any(|stage| stage.counts);
            let late = blockers.stages.iter().filter(|it| it.counts == has_backlog);
            let late = late.filter(|it| !it.is_acceptable);
            let message = StageMessage {
                queue: &queue.name,
                roster: self.roster,
                is_limited: facts.len() > 1 || limited_stages.contains(&""),
                limited_stages: &limited_stages,
                names_tasks,
                now_ns: self.now_ns,
            };
            facts.extend(message.describe(&late.collect::<Vec<_>>()));
        }
        facts.push(describe_limits(queue));
        facts
    }

    fn describe_workers(&self, queue: &QueueSummary, is_unexplained: bool) -> String {
        let Some(workers) = self.roster.queues.get(&*queue.name) else {
            return self.describe_absence(&queue.name);
        };
        let waiting = || queue.waiting_states.iter().map(|state| &**state);
        if let Some(overdue) = &workers.overdue {
            describe_overdue(overdue, self.roster.read_at)
        } else if waiting().any(|state| workers.states.contains_key(state)) {
            if is_unexplained && workers.idle_push == workers.connected {
                return IDLE_PUSH.to_owned();
            }
            describe_load(workers) + &self.describe_occupant(workers)
        } else {
            let claimed = format_list(workers.states.keys().map(String::as_str), "state");
            format!(
                "its tasks wait in the state {}, but its workers claim from {claimed}",
                format_list(waiting(), "state")
            )
        }
    }

    /// Names the function that occupies most slots, which may belong to another queue.
    fn describe_occupant(&self, workers: &QueueWorkers) -> String {
        let most = workers.running.iter().max_by_key(|(_, tasks)| **tasks);
        match most.filter(|((queue, _), _)| workers.busy == workers.connected && (self.sees)(queue))
        {
            Some(((_, function), tasks)) => {
                format!(", with {} of {function}", format_count(*tasks, "task"))
            }
            None => String::new(),
        }
    }

    fn describe_absence(&self, queue: &str) -> String {
        let mut text = format!("no worker is connected to {queue}");
        if !self.roster.is_complete() {
            text += " (not all nodes have reported all their workers)";
        }
        let typed = queue.to_lowercase();
        let similar = self.unused_queues.iter().filter_map(|other| {
            let typos = typos::count(&typed, &other.to_lowercase(), MAX_TYPOS)?;
            Some((typos, *other))
        });
        if let Some((_, similar)) = similar.min() {
            text += &match self.roster.queues.get(similar).map_or(0, |it| it.connected) {
                1 => format!("; one listens to {similar}"),
                count => format!("; {count} listen to {similar}"),
            };
        }
        text
    }
}

/// How the backlog of a late queue develops.
pub fn trend(queue: &QueueSummary, now_ns: i64) -> Option<BacklogTrend> {
    let since = queue.late.as_ref()?.1.began_ns;
    let (change, done_at) = (
        queue.activity.trend(),
        estimate_drain_time(&[queue], now_ns),
    );
    let direction = match change.growth() {
        0 => "steady",
        1.. => "growing",
        _ => "shrinking",
    };
    let mut text = match change.growth().unsigned_abs() {
        0 => direction.to_owned(),
        rate => format!("{direction} by {} a minute", format_number(rate)),
    };
    if done_at != 0 {
        text += &format!(
            ", empty in about {}",
            durations::approximate(done_at - now_ns)
        );
    }
    Some(BacklogTrend {
        direction: direction.to_owned(),
        added_per_minute: saturating_i64(change.added),
        finished_per_minute: saturating_i64(change.finished),
        since,
        done_at,
        text,
    })
}

/// Estimates when the queues' backlog will be drained at the rate of the last few minutes; 0 if it would not be drained
/// within a week.
pub fn estimate_drain_time(queues: &[&QueueSummary], now_ns: i64) -> i64 {
    const MINUTE_NS: u64 = 60_000_000_000;
    const MAX_ESTIMATE_MINUTES: u64 = 7 * 24 * 60;
    let waiting: u64 = queues.iter().map(|queue| queue.tasks.waiting).sum();
    let less: u64 = queues
        .iter()
        .map(|queue| queue.activity.trend().growth().min(0).unsigned_abs())
        .sum();
    if waiting == 0 || less == 0 || waiting / less > MAX_ESTIMATE_MINUTES {
        return 0;
    }
    let left_ns = waiting.saturating_mul(MINUTE_NS) / less;
    now_ns.saturating_add(i64::try_from(left_ns).unwrap_or(i64::MAX))
}

/// Describes the settings that may block tasks although workers are available. Which of them applies is known only at
/// claim time.
fn describe_limits(queue: &QueueSummary) -> String {
    let Some(settings) = &queue.settings else {
        return String::new();
    };
    let limits = [
        (settings.max_in_flight_per_group, "running per group"),
        (settings.max_claims_per_s, "claims per second"),
    ];
    let limits = limits.iter().filter(|(limit, _)| *limit > 0);
    let limits: Vec<String> = limits.map(|(limit, of)| format!("{limit} {of}")).collect();
    match &limits[..] {
        [] if !settings.order_by.is_empty() => {
            let keys = settings.order_by.join("/");
            let skips_dead = settings.stages.get(DEAD).is_some_and(|it| it.releases_key);
            let dead = match !skips_dead && queue.tasks.dead > 0 {
                true => ", and a dead task blocks later ones until it is requeued or canceled",
                false => "",
            };
            format!("tasks with the same {keys} run in order{dead}")
        }
        [] => String::new(),
        limits => format!(
            "its limit of {} may be delaying tasks",
            limits.join(" and ")
        ),
    }
}

fn visible_key(blocking: &BlockingLimit, may_read: bool) -> String {
    match may_read || !redaction::hides_keys(&blocking.limit) {
        true => group_key::for_display(&group_key::to_text(&blocking.key)),
        false => String::new(),
    }
}

fn describe_blocking_limits(blocking: &[BlockingLimit], names_tasks: bool) -> String {
    let limits = blocking.iter().take(3).map(|blocking| {
        let (name, key) = (&*blocking.limit.name, visible_key(blocking, names_tasks));
        let of = if key.is_empty() { "" } else { " for " };
        let state = match blocking.oversized {
            Some(uuid) => format!(
                "lower than the cost of {}: it can never fit, so raise the amount or cancel the task",
                describe_task(uuid, names_tasks)
            ),
            None if blocking.is_paused => "paused".to_owned(),
            None => "at capacity".to_owned(),
        };
        let stage = match &*blocking.limit.kept.stage {
            "" => String::new(),
            stage => format!(" in the stage {stage}"),
        };
        format!("{name:?}{of}{key}{stage}, which is {state}")
    });
    let mut limits: Vec<String> = limits.collect();
    // One limit can block several stages.
    limits.dedup();
    match limits.is_empty() {
        true => String::new(),
        false => format!(
            "its next task is blocked by the limit {}",
            limits.join(", and by ")
        ),
    }
}
