//! The model of schedules and their ticks.

use super::{Model, ModelResponse};
use crate::proto::durable::{PutSchedule, Schedule, Tick};

impl Model {
    pub fn put_schedule(&mut self, put: &PutSchedule) -> ModelResponse {
        let Some(mut schedule) = put.schedule.clone() else {
            return ModelResponse::Malformed;
        };
        schedule.generation = self.clock as u64;
        // The model's calls name no source, like those of an application.
        if self.version >= 10 {
            let paused = |one: &&Schedule| one.is_paused != schedule.is_paused;
            let same = |one: &&Schedule| (&one.cron, &one.task) == (&schedule.cron, &schedule.task);
            let before = self.schedules.get(&put.name).filter(paused).filter(same);
            schedule.declared_by =
                before.map_or("application".into(), |one| one.declared_by.clone());
        }
        if let Some(before) = self.schedules.get(&put.name) {
            schedule.generation = schedule.generation.max(before.generation + 1);
            schedule.last_ns = before.last_ns;
            schedule.last_uuid = before.last_uuid.clone();
            (schedule.submitted, schedule.skipped) = (before.submitted, before.skipped);
            schedule.last_skipped_ns = before.last_skipped_ns;
            schedule.skip_reason = before.skip_reason.clone();
            if self.version >= 9 {
                let is_past = |ns: i64| ns > 0 && ns <= self.clock;
                schedule.next_ns = match schedule.next_ns {
                    _ if schedule.is_paused => 0,
                    _ if is_past(before.next_ns) => before.next_ns,
                    next_ns if is_past(next_ns) && is_past(before.last_ns) => {
                        next_ns.max(before.last_ns)
                    }
                    next_ns => next_ns,
                };
            }
            let ticks = |one: &Schedule| (one.cron.clone(), one.time_zone.clone(), one.is_paused);
            if ticks(before) == ticks(&schedule) && !schedule.is_paused {
                schedule.next_ns = before.next_ns;
            }
        }
        self.schedules.insert(put.name.clone(), schedule.clone());
        ModelResponse::Schedule(Some(schedule))
    }

    pub fn tick(&mut self, tick: &Tick) -> ModelResponse {
        let Some(schedule) = self.schedules.get_mut(&tick.name) else {
            return ModelResponse::Task(None);
        };
        if (schedule.generation, schedule.next_ns) != (tick.generation, tick.tick_ns) {
            return ModelResponse::Task(None);
        }
        if schedule.next_ns == 0 || schedule.is_paused || tick.tick_ns > self.clock {
            return ModelResponse::Task(None);
        }
        schedule.next_ns = tick.next_ns;
        if self.version >= 9 && tick.tick_ns == schedule.last_ns {
            return ModelResponse::Task(None);
        }
        let expires_s = schedule.task.as_ref().map_or(0, |task| task.expires_s);
        let late_s = match self.version >= 11 && expires_s > 0 && !tick.is_skipped {
            true => (self.clock - tick.tick_ns) / 1_000_000_000,
            false => 0,
        };
        let is_expired = late_s > 0 && late_s >= expires_s;
        let (submitted, replaced) = (self.submitted, self.replaced);
        let at = (tick.tick_ns, late_s);
        let answer = match tick.is_skipped || is_expired {
            true => ModelResponse::Task(None),
            false => self.scheduled(&tick.name, &tick.uuid, at, &tick.tick_time),
        };
        if self.submitted > submitted {
            return answer;
        }
        let schedule = self.schedules.get_mut(&tick.name).unwrap();
        if let ModelResponse::Task(Some(task)) = &answer
            && self.replaced > replaced
        {
            schedule.last_ns = tick.tick_ns;
            schedule.last_uuid = bytes::Bytes::copy_from_slice(task.uuid.as_bytes());
            schedule.submitted += 1;
            return answer;
        }
        schedule.skipped += 1;
        if self.version >= 4 {
            let reason = match &answer {
                _ if is_expired => "its task's time to live had already passed",
                ModelResponse::Full(_) => "its queue was full",
                ModelResponse::Task(Some(_)) => "a task with its unique key was still there",
                ModelResponse::Task(None) => "no node could handle it in time",
                _ => "its task was refused",
            };
            schedule.last_skipped_ns = tick.tick_ns;
            schedule.skip_reason = reason.into();
        }
        match answer {
            ModelResponse::Task(_) => ModelResponse::Task(None),
            refused => refused,
        }
    }

    /// Submits a schedule's task.
    pub fn scheduled(
        &mut self,
        name: &str,
        uuid: &[u8],
        (at, late_s): (i64, i64),
        time: &str,
    ) -> ModelResponse {
        let schedule = &self.schedules[name];
        let Some(mut submit) = schedule.task.clone() else {
            return ModelResponse::Task(None);
        };
        submit.uuid = uuid.to_vec().into();
        submit.expires_s -= late_s;
        submit.times_out_waiting &= self.version < 11 || submit.auto_target_state == "dead";
        for (key, value) in [("corndogs.schedule", name), ("corndogs.tick", time)] {
            submit.metadata.insert(key.into(), value.into());
        }
        let taken = self
            .tasks
            .iter()
            .find(|entry| entry.row.uuid.as_bytes() == uuid);
        if let Some(taken) = taken {
            return ModelResponse::Taken(taken.row.uuid);
        }
        let submitted = self.submitted;
        let answer = self.submit(&submit);
        if self.submitted > submitted {
            let schedule = self.schedules.get_mut(name).unwrap();
            schedule.last_ns = at;
            schedule.last_uuid = uuid.to_vec().into();
            schedule.submitted += 1;
        }
        answer
    }
}
