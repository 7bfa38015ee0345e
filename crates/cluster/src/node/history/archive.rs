//! Trims the archive to its size limit, oldest tasks first.

use std::time::Duration;

use metrics::counter;

use super::{ArchiveSurvey, may_enforce_size};
use crate::clock;
use crate::node::steps::{MOST, Steps};
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{TrimArchive, command::Kind};
use crate::queue::Outcome;

/// The most queues that one command names.
const MOST_QUEUES: usize = 100;
/// A round covers this many percent of the archive's time span. Within that part, the order is by queue and not by age.
const ROUND_PERCENT: (u64, u64) = (1, 10);
/// How long a decision holds that was made because most tasks had to be kept.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// Runs until the node stops.
pub(super) async fn enforce_size(node: Node) {
    let mut trimmer = Trimmer::default();
    count_evicted(0);
    loop {
        if may_enforce_size(&node).await
            && let Err(error) = trimmer.trim(&node).await
        {
            tracing::warn!(%error, "the archive was not trimmed to its size limit; will try again");
        }
    }
}

fn count_evicted(tasks: u64) {
    counter!("corndogs_history_evicted_total", "kind" => "archive").increment(tasks);
}

#[derive(Default)]
struct Trimmer {
    /// The tasks that were deleted and kept since the archive was last examined as a whole.
    deleted: u64,
    kept: u64,
    /// Until when tasks are deleted although they have a result, by the monotonic clock.
    deletes_results_until: Duration,
    /// Nothing is trimmed until this time, or until the archive exceeds this size.
    pause: (Duration, u64),
    was_trimmed: bool,
    had_risk: bool,
}

impl Trimmer {
    async fn trim(&mut self, node: &Node) -> Result<(), NodeError> {
        let mut steps = Steps::awaited(MOST);
        loop {
            let survey = node.archive_survey()?;
            self.log_changes(&survey);
            let is_paused = clock::monotonic() < self.pause.0 && survey.bytes <= self.pause.1;
            let target_bytes = survey
                .allowed_bytes()
                .map(|allowed| allowed.saturating_add(survey.exempt_bytes()));
            let Some(target_bytes) =
                target_bytes.filter(|target| survey.bytes > *target && !is_paused)
            else {
                return Ok(());
            };
            let examined = self.deleted + self.kept;
            if self.round(node, &mut steps, &survey, target_bytes).await?
                || self.deleted + self.kept == examined
            {
                return Ok(());
            }
            self.avoid_futile_work(&survey);
        }
    }

    /// Trims the oldest part of the archive. Returns whether that has reached the target size.
    async fn round(
        &mut self,
        node: &Node,
        steps: &mut Steps,
        survey: &ArchiveSurvey,
        target_bytes: u64,
    ) -> Result<bool, NodeError> {
        let task_bytes = (survey.bytes / survey.tasks.max(1)).max(1);
        for command in commands(survey, target_bytes) {
            let keeps_results = clock::monotonic() >= self.deletes_results_until;
            loop {
                let bytes = node.local(|view| Ok(view.ledger().history().archive_bytes()))?;
                let excess_tasks = bytes.saturating_sub(target_bytes).div_ceil(task_bytes);
                if excess_tasks == 0 {
                    return Ok(true);
                }
                let step = |limit: u32| {
                    Kind::TrimArchive(TrimArchive {
                        limit: u32::try_from(excess_tasks)
                            .map_or(limit, |tasks| tasks.max(100).min(limit)),
                        keeps_results,
                        ..command.clone()
                    })
                };
                let Outcome::Trimmed {
                    deleted,
                    kept,
                    more,
                } = steps.take(node, Envelope::default(), step).await?
                else {
                    return Err(NodeError::unexpected());
                };
                count_evicted(deleted);
                self.deleted += deleted;
                self.kept += kept;
                if !more {
                    break;
                }
            }
        }
        Ok(false)
    }

    /// If the archive consists mostly of tasks that are kept, trimming only moves them around. Then it pauses, or, if the volume can't
    /// hold them, stops keeping tasks for their results.
    fn avoid_futile_work(&mut self, survey: &ArchiveSurvey) {
        let tasks: u64 = survey.trimmable().map(|(_, size)| size.tasks).sum();
        if self.deleted + self.kept < tasks {
            return;
        }
        let is_futile = self.kept > 3 * self.deleted;
        (self.deleted, self.kept) = (0, 0);
        if !is_futile {
            return;
        }
        let now = clock::monotonic();
        let is_affordable = survey
            .affordable_bytes
            .is_none_or(|most| survey.bytes < most);
        if is_affordable || now < self.deletes_results_until {
            self.pause = (now + RETRY_AFTER, survey.bytes + survey.bytes / 4);
        } else {
            tracing::warn!(
                "tasks with results fill the archive, so the oldest are deleted before their results expire; raise --max-archive or grow the volume"
            );
            self.deletes_results_until = now + RETRY_AFTER;
        }
    }

    fn log_changes(&mut self, survey: &ArchiveSurvey) {
        let max_bytes = survey.max_bytes;
        if !std::mem::replace(&mut self.was_trimmed, survey.is_trimmed()) && self.was_trimmed {
            let reach_s = survey.reach().as_secs();
            tracing::info!(
                max_bytes,
                reach_s,
                "the archive has reached its size limit (--max-archive): its oldest tasks are deleted before their retention ends"
            );
        }
        let risk = survey.retention_risk();
        if !std::mem::replace(&mut self.had_risk, risk.is_some())
            && let Some(risk) = risk
        {
            tracing::warn!(
                queue = ?risk.queue,
                bytes = risk.bytes,
                max_bytes,
                "an explicit retention makes the archive outgrow its size limit, and submits are rejected once the disk is full; shorten the retention, or grow the volume and raise --max-archive"
            );
        }
    }
}

/// The commands of one round, without their limit: the queues with the oldest tasks first.
fn commands(survey: &ArchiveSurvey, target_bytes: u64) -> Vec<TrimArchive> {
    let mut queues: Vec<_> = survey.trimmable().collect();
    queues.sort_unstable_by_key(|(_, size)| size.oldest_ns);
    let oldest_ns = queues.first().map_or(0, |(_, size)| size.oldest_ns);
    let excess_percent = (survey.bytes - target_bytes).saturating_mul(100) / survey.bytes;
    let percent = excess_percent.clamp(ROUND_PERCENT.0, ROUND_PERCENT.1);
    let span_ns = survey.now_ns.saturating_sub(oldest_ns).max(0);
    let before_ns = oldest_ns + 1 + span_ns / 100 * percent as i64;
    queues.retain(|(_, size)| size.oldest_ns < before_ns);
    let small_below = survey.small_below_bytes();
    let (small, large): (Vec<_>, Vec<_>) = queues
        .into_iter()
        .partition(|(_, size)| size.bytes < small_below);
    let groups = [(small, true), (large, false)];
    let commands = groups.iter().flat_map(|(queues, is_small)| {
        queues.chunks(MOST_QUEUES).map(|queues| TrimArchive {
            queues: queues.iter().map(|(queue, _)| queue.to_string()).collect(),
            before_ns,
            keeps_client_uuids: *is_small,
            ..TrimArchive::default()
        })
    });
    commands.collect()
}
