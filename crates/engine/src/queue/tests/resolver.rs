//! Resolves the targets of random commands to existing tasks.

use bytes::Bytes;

use super::model::Model;
use super::random_log::{Operation, SubmitSpec, TargetSpec};
use super::{bytes_of, uuid_of};
use crate::proto::durable::bulk::Act;
use crate::proto::durable::command::Kind;
use crate::proto::durable::{
    Bulk, BulkCursor, Cancel, Complete, CompleteTasks, Deadline, DeleteSchedule, Extend, Fail,
    Forget, Found, PurgeArchive, PutSchedule, Release, Ripen, RunSchedule, Schedule, SetQueue,
    Submit, SubmitTasks, Target, Tick, TimeOut, Update,
};

const NS_PER_S: i64 = 1_000_000_000;

/// Turns operations into commands for the tasks that the model currently holds. Omits what no log of the model's version has.
#[derive(Default)]
pub struct Resolver {
    pub named: u64,
    pub completions: i64,
    pub resume: Option<Deadline>,
    pub bulk: Option<BulkCursor>,
}

impl Resolver {
    #[allow(clippy::too_many_lines)]
    pub fn resolve(&mut self, model: &Model, act: Operation) -> Kind {
        match act {
            Operation::Submit(draft) => Kind::Submit(self.submit(model, draft)),
            Operation::Claim(claim) => Kind::Claim(claim),
            Operation::Update(aim, update) => {
                let mut target = target(model, aim);
                let mut rows = model.tasks.iter().map(|entry| &entry.row);
                if let Some(row) = rows.rfind(|row| bytes_of(row.uuid) == target.uuid)
                    && target.current_state.is_empty()
                    && infers_states(model)
                {
                    target.current_state = row.state.clone();
                }
                let target = Some(target);
                Kind::Update(Update { target, ..update })
            }
            Operation::Complete(aim, next, further) => {
                let further = further.into_iter().filter(|_| model.version >= 4);
                let further = further.map(|draft| self.submit(model, draft));
                let further_tasks: Vec<Submit> = further.collect();
                let mut complete = self.complete(model, aim, next);
                wait_for(&mut complete.next_task, &further_tasks);
                Kind::Complete(Complete {
                    further_tasks,
                    ..complete
                })
            }
            Operation::Extend(aim, timeout_s) => {
                let target = Some(target(model, aim));
                Kind::Extend(Extend {
                    target,
                    timeout_s,
                    progress: None,
                    ..Default::default()
                })
            }
            Operation::Fail(aim, retry_after_s, message) => Kind::Fail(Fail {
                target: Some(target(model, aim)),
                retry_after_s,
                message: message.into(),
                operator: String::new(),
                // This field takes effect only in later cluster versions.
                not_tried: message == "not covered by this test",
                default_backoff: (!message.is_empty()).then_some(crate::proto::durable::Backoff {
                    initial_s: 1,
                    cap_s: 300,
                    factor_percent: 200,
                    jitter_percent: 0,
                }),
                ..Fail::default()
            }),
            Operation::Release(..) if model.version < 6 => Kind::Ripen(Ripen { limit: 1 }),
            Operation::Release(aim, has_begun) => Kind::Release(Release {
                target: Some(target(model, aim)),
                has_begun,
                ..Release::default()
            }),
            Operation::SubmitTasks(drafts) => {
                let tasks = drafts.into_iter().map(|draft| self.submit(model, draft));
                let tasks = tasks.collect();
                Kind::SubmitTasks(SubmitTasks { tasks })
            }
            Operation::ClaimTasks(batch) => Kind::ClaimTasks(batch),
            Operation::CompleteTasks(items) => {
                let items = items.into_iter();
                let tasks = items.map(|(aim, next)| self.complete(model, aim, next));
                let tasks = tasks.collect();
                Kind::CompleteTasks(CompleteTasks { tasks })
            }
            Operation::Cancel(aim) => {
                let target = Some(target(model, aim));
                Kind::Cancel(Cancel {
                    target,
                    ..Cancel::default()
                })
            }
            Operation::TimeOut {
                at_s,
                queue,
                resume,
                limit,
                already,
            } => Kind::TimeOut(TimeOut {
                at_time_ns: at_time_ns(model.clock, at_s),
                queue,
                after: self.resume.filter(|_| resume),
                limit,
                already,
                uses_up_timeout: already == 1,
                ..Default::default()
            }),
            Operation::Expire {
                age_s,
                limit,
                queue,
            } => {
                let before_ns = model.steady - age_s * NS_PER_S;
                Kind::PurgeArchive(PurgeArchive {
                    before_ns,
                    limit,
                    queue,
                })
            }
            Operation::Ripen => Kind::Ripen(Ripen { limit: 1 }),
            // The links of joins count towards the limit, too.
            Operation::Forget { limit } => Kind::Forget(Forget {
                limit: match model.tasks.iter().any(|entry| !entry.parts.is_empty()) {
                    true => 0,
                    false => limit,
                },
            }),
            Operation::Bulk(bulk, resume) => Kind::Bulk(Bulk {
                after: self.bulk.clone().filter(|_| resume),
                ..name_states(model, bulk)
            }),
            Operation::Set(set) => Kind::SetQueue(SetQueue {
                default_backoff: set.default_backoff.filter(|_| model.has_results()),
                // Later versions store it as a limit, which the reference scheduler checks instead of the model.
                max_claims_per_s: set.max_claims_per_s.filter(|_| model.version < 11),
                ..set
            }),
            Operation::Regroup(regroup) => Kind::Regroup(regroup),
            Operation::Raise(raise) => Kind::RaiseVersion(raise),
            act => self.resolve_schedule(model, act),
        }
    }

    pub fn resolve_schedule(&mut self, model: &Model, act: Operation) -> Kind {
        match act {
            Operation::PutSchedule(name, draft, cron, is_paused) => {
                self.put_schedule(model, name, draft, cron, is_paused)
            }
            Operation::DeleteSchedule(name) => Kind::DeleteSchedule(DeleteSchedule {
                name: schedule_name(name),
            }),
            Operation::Tick {
                schedule,
                off,
                stale,
                next_s,
                is_skipped,
            } => {
                let name = schedule_name(schedule);
                let known = model.schedules.get(&name).cloned().unwrap_or_default();
                let tick_ns = known.next_ns + off;
                Kind::Tick(Tick {
                    // Two schedules may submit with the same uuid.
                    uuid: bytes_of(uuid_of(&format!("{tick_ns}"))),
                    name,
                    generation: known.generation - u64::from(stale && known.generation > 0),
                    tick_ns,
                    next_ns: model.clock + next_s * NS_PER_S,
                    tick_time: tick_ns.to_string(),
                    is_skipped,
                    is_author_denied: false,
                })
            }
            Operation::RunSchedule(name) => {
                self.named += 1;
                Kind::RunSchedule(RunSchedule {
                    name: schedule_name(name),
                    uuid: bytes_of(uuid_of(&format!("run {}", self.named))),
                    run_ns: model.clock,
                    run_time: "now".into(),
                })
            }
            act => panic!("{act:?} is not a schedule operation"),
        }
    }

    fn put_schedule(
        &mut self,
        model: &Model,
        name: u8,
        draft: SubmitSpec,
        cron: u8,
        is_paused: bool,
    ) -> Kind {
        let task = Submit {
            client_uuid: false,
            after: Vec::new(),
            ..self.submit(model, draft)
        };
        let schedule = Schedule {
            next_ns: model.clock,
            cron: format!("cron {cron}"),
            is_paused,
            task: Some(task),
            ..Schedule::default()
        };
        Kind::PutSchedule(PutSchedule {
            name: schedule_name(name),
            schedule: Some(schedule),
            keeps_pause: false,
        })
    }

    /// Half of the completions have a result, which is kept for a few seconds.
    fn complete(&mut self, model: &Model, aim: TargetSpec, next: Option<SubmitSpec>) -> Complete {
        self.completions += 1;
        let number = self.completions;
        let found = Found {
            result: Bytes::from(number.to_string()),
            missing: String::new(),
        };
        Complete {
            target: Some(target(model, aim)),
            next_task: next.map(|next| self.submit(model, next)),
            found: (number % 2 > 0).then_some(found),
            kept_ns: number % 5 * NS_PER_S,
            most_bytes: 1 << 30,
            ..Complete::default()
        }
    }

    fn submit(&mut self, model: &Model, draft: SubmitSpec) -> Submit {
        let name = match draft.client {
            Some(client) => format!("client {client}"),
            None => {
                self.named += 1;
                format!("server {}", self.named)
            }
        };
        let uuid = bytes_of(uuid_of(&name));
        let not_before_ns = draft
            .delay_s
            .map_or(0, |delay_s| model.clock + delay_s * NS_PER_S);
        // A uuid that clients choose may belong to another task later.
        let tasks = model.tasks.iter().map(|entry| entry.row.uuid);
        let tasks: Vec<_> = tasks
            .filter(|uuid| !uuid.as_bytes().starts_with(b"client"))
            .collect();
        let after = draft.after.iter().filter(|_| !tasks.is_empty());
        let mut submit = Submit {
            uuid,
            not_before_ns,
            after: after.map(|pick| bytes_of(*pick.get(&tasks))).collect(),
            ..draft.submit
        };
        if model.version < 4 {
            submit.costs.clear();
        }
        if !model.has_results() {
            (submit.keeps_result, submit.expires_s, submit.unique_mode) = (false, 0, 0);
            (submit.run, submit.after) = Default::default();
        }
        submit
    }
}

/// Makes the next task depend on the tasks submitted before it, if it may have dependencies.
fn wait_for(next: &mut Option<Submit>, further: &[Submit]) {
    let next = next.as_mut();
    if let Some(next) = next.filter(|next| !next.client_uuid && next.unique_mode == 0) {
        let own = further.iter().filter(|submit| !submit.client_uuid);
        next.after.extend(own.map(|submit| submit.uuid.clone()));
    }
}

pub fn schedule_name(number: u8) -> String {
    format!("schedule {number}")
}

/// The timestamp of a cleanup: `at_s` seconds from the clock. For 0 it is unset, which means the entry's time.
pub fn at_time_ns(clock_ns: i64, at_s: i64) -> i64 {
    match at_s {
        0 => 0,
        at_s => clock_ns + at_s * NS_PER_S,
    }
}

pub fn target(model: &Model, aim: TargetSpec) -> Target {
    let Some(row) = (!model.tasks.is_empty()).then(|| &aim.pick.get(&model.tasks).row) else {
        let uuid = bytes_of(uuid_of("nobody"));
        return Target {
            uuid,
            ..Target::default()
        };
    };
    Target {
        uuid: bytes_of(row.uuid),
        queue: aim.queue.unwrap_or_else(|| row.queue.clone()),
        current_state: aim.state.unwrap_or_else(|| row.state.clone()),
        attempt: aim.attempt.map_or(0, |shift| row.attempt + shift),
        ..Target::default()
    }
}

/// From version 9, the server infers the states that a call leaves open. A model would only repeat those rules, so calls
/// here name their states, and `return_states` tests the others.
fn infers_states(model: &Model) -> bool {
    model.version >= 9
}

fn name_states(model: &Model, mut bulk: Bulk) -> Bulk {
    let filter = bulk.filter.get_or_insert_default();
    match bulk.act.as_mut().filter(|_| infers_states(model)) {
        Some(Act::Requeue(requeue)) if requeue.new_state.is_empty() => {
            (requeue.new_state, requeue.auto_target_state) = ("a".into(), "b".into());
        }
        Some(Act::Change(change))
            if !change.new_state.is_empty() && filter.current_state.is_empty() =>
        {
            filter.current_state = "a".into();
        }
        _ => {}
    }
    bulk
}
