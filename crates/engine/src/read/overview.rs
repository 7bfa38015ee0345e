//! The overview: totals over all queues, and the most important queues.
//!
//! There may be very many queues. [`OverviewSnapshot::last_hour`] therefore makes a cheap copy of the data it needs,
//! the queues are selected from that copy, and only the selected ones are read again for details, one
//! state or one queue at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use super::acceptable_wait::AcceptableWait;
use super::attention::{self, Activity, AttentionFlags, TaskCounts};
use super::delay_analysis::{self, DelayAnalysis};
use super::intended_waits::IntendedWaits;
use super::lane_heads;
use super::longest_wait;
use super::queue_stats::{EventTotals, oldest_submit_time};
use crate::proto::durable::QueueSettings;
use crate::queue::limits::setting_limits::SettingLimits;
use crate::store::counts::{BlockedCounts, QueueCounts, Queues};
use crate::store::queue_sizes::{QueueSizes, SizeSummary, StoredBytes};
use crate::store::rows::{DEAD, Name, is_custom_state, is_reply_queue};
use crate::store::stats::{Resolution, SubjectKind, Window};
use crate::store::{StoreError, View};

const MINUTE_NS: i64 = 60_000_000_000;
/// Events are counted over the last hour.
const WINDOW_NS: i64 = 60 * MINUTE_NS;
/// For metrics, events are counted over this many complete minutes.
const RECENT_MINUTES: i64 = 5;
/// How many queues are ranked by their bytes.
const LARGEST_QUEUES: usize = 100;

/// Whether a queue needs attention, the number of affected tasks, its name, its task counts and its attention flags.
type Ranked<'a> = (bool, u64, &'a Name, TaskCounts, AttentionFlags);

/// A copy of the parts of the state that the overview needs.
pub struct OverviewSnapshot {
    queues: Queues,
    sizes: QueueSizes,
    held_back: BlockedCounts,
    suspended: BlockedCounts,
    activity: BTreeMap<Name, Activity>,
    paused: BTreeSet<Name>,
    configured: Vec<Name>,
    preferred: Option<BTreeSet<Name>>,
    is_single_queue: bool,
    is_complete: bool,
}

/// Which queues to show.
#[derive(Default)]
pub struct QueueSelection {
    /// A substring that queue names must contain.
    pub search: String,
    /// The maximum number of queues.
    pub limit: usize,
    /// If set, queues are ordered by name, starting after this one. Otherwise they are ordered by importance.
    pub after: Option<String>,
}

/// Totals over all queues, and the selected queues.
#[derive(Default)]
pub struct Overview {
    /// How many queues there are.
    pub queue_count: u64,
    /// The live tasks of all queues.
    pub tasks: TaskCounts,
    /// The bytes of all queues, including those that have only archived tasks.
    pub sizes: SizeSummary,
    /// The events of all queues.
    pub events: EventTotals,
    /// The events of the last few minutes.
    pub lately: EventTotals,
    /// The end of the last minute in which an attempt failed, nanoseconds since 1970; 0 if none did.
    pub last_failed_ns: i64,
    /// False if so many queues were active that the events of some were not recorded separately.
    pub has_all_events: bool,
    /// The selected queues.
    pub queues: Vec<QueueSummary>,
    /// Whether more queues match.
    pub has_more: bool,
}

/// A queue in the overview.
#[derive(Default)]
pub struct QueueSummary {
    /// Its name.
    pub name: Name,
    /// Its live tasks.
    pub tasks: TaskCounts,
    /// The size of its data.
    pub bytes: StoredBytes,
    /// Its recent activity.
    pub activity: Activity,
    /// The reasons why it needs attention.
    pub needs: Vec<&'static str>,
    /// When its oldest waiting task was submitted, nanoseconds since 1970.
    pub oldest_submit_ns: Option<i64>,
    /// When its longest current wait began, in nanoseconds since 1970.
    pub waiting_since_ns: Option<i64>,
    /// The acceptable wait of the state with that wait.
    pub acceptable: AcceptableWait,
    /// Whether the search for that task reached its limit of priorities or states.
    pub may_be_older: bool,
    /// The examined states in which its tasks wait.
    pub waiting_states: Vec<Name>,
    /// Its settings.
    pub settings: Option<QueueSettings>,
    /// The settings that are stored as limits.
    pub setting_limits: SettingLimits,
    /// If its tasks have waited for a minute or a shorter acceptable wait: when they started waiting, and the analysis of the
    /// delay. A longer acceptable wait may still cover it.
    pub late: Option<(i64, DelayAnalysis)>,
    /// The start of the longest wait in each examined state, and its acceptable wait.
    waits: Vec<(i64, AcceptableWait)>,
    /// The states that [`Overview::read_next_state`] has yet to read.
    unread_states: VecDeque<Name>,
    /// The further priorities that the searches for the oldest task and for the longest wait may still read.
    looks: (usize, usize),
}

impl QueueSummary {
    fn add_states(&mut self, counts: &QueueCounts) {
        let states = lane_heads::largest_states(counts).into_iter();
        self.unread_states = states.filter(|state| ***state != *DEAD).cloned().collect();
        self.looks = (lane_heads::MAX_PRIORITIES, lane_heads::MAX_PRIORITIES);
        self.may_be_older = lane_heads::has_unexamined_states(counts);
        let mut states = counts.states.iter();
        self.activity.has_custom_states |= states.any(|(state, _)| is_custom_state(state));
    }

    /// Also examines states from which workers have claimed, if it has too many to examine all. Otherwise, larger states
    /// without workers would displace a late stage, and resolve its incident. Its states must not have been read yet.
    pub fn add_claimed_states(&mut self, intended: &IntendedWaits) {
        if !self.may_be_older {
            return;
        }
        let claimed = intended.claimed_states(&self.name);
        for state in claimed.take(lane_heads::SAMPLED_STATES).map(Name::from) {
            if *state != *DEAD && !self.unread_states.contains(&state) {
                self.unread_states.push_back(state);
            }
        }
    }

    fn read_state(&mut self, view: &dyn View, state: Name) -> Result<(), StoreError> {
        let oldest = oldest_submit_time(view, &self.name, &state, &mut self.looks.0)?;
        let Some((submit_ns, is_exact)) = oldest else {
            return Ok(());
        };
        self.oldest_submit_ns = self.oldest_submit_ns.into_iter().chain([submit_ns]).min();
        self.may_be_older |= !is_exact;
        let lane = (&*self.name, &*state);
        let since_ns = longest_wait::of_lane(view, lane, &mut self.looks.1, |_| true)?;
        if let Some(since_ns) = since_ns {
            let settings = view.controls().get(&self.name).map(|it| &it.settings);
            let acceptable = AcceptableWait::of(settings, &state);
            self.waits.push((since_ns, acceptable));
            if self.waiting_since_ns.is_none_or(|at_ns| since_ns < at_ns) {
                (self.waiting_since_ns, self.acceptable) = (Some(since_ns), acceptable);
            }
        }
        self.waiting_states.push(state);
        Ok(())
    }

    /// Adds its settings and, if it is late, the analysis of the delay. Otherwise, drops the attention reasons that apply
    /// only while tasks have waited for long. Its states must have been read.
    pub fn read_details(&mut self, view: &dyn View, now_ns: i64) {
        let control = view.controls().get(&self.name);
        self.setting_limits = SettingLimits::of(view, &self.name);
        let settings = control.map(|control| control.settings.clone());
        let has_limits = !self.setting_limits.is_empty();
        self.settings = settings.or_else(|| has_limits.then(QueueSettings::default));
        let is_delayed = self.waits.iter().any(|(at_ns, acceptable)| {
            now_ns.saturating_sub(*at_ns) >= acceptable.analyzed_after_ns()
        });
        let Some(since_ns) = self.waiting_since_ns.filter(|_| is_delayed) else {
            self.needs
                .retain(|need| !attention::ONLY_IF_DELAYED.contains(need));
            return;
        };
        let hour_ago_ns = now_ns.saturating_sub(WINDOW_NS);
        let window = view.stats().window(hour_ago_ns, now_ns, now_ns, None);
        let analysis = delay_analysis::analyze(view, window, &self.name, since_ns);
        self.needs.extend(analysis.slower.map(|_| "slower"));
        self.late = Some((since_ns, analysis));
    }

    /// Whether a task has exceeded a declared acceptable wait. `None` if none has, but some wait where none is declared, or
    /// if no task waits. Its states must have been read.
    pub fn exceeds_acceptable_wait(&self, now_ns: i64) -> Option<bool> {
        let mut all_declared = !self.waits.is_empty();
        for (at_ns, acceptable) in &self.waits {
            match acceptable.is_exceeded_by(now_ns.saturating_sub(*at_ns)) {
                Some(true) => return Some(true),
                Some(false) => {}
                None => all_declared = false,
            }
        }
        all_declared.then_some(false)
    }
}

impl OverviewSnapshot {
    /// Copies the data needed for the selection, with the events of the last hour, for one queue or for all.
    pub fn last_hour(view: &dyn View, now_ns: i64, only: Option<&Name>) -> Self {
        let now_ns = now_ns.max(view.header().now.wall_ns);
        let since_ns = now_ns.saturating_sub(WINDOW_NS);
        let window = view.stats().window(since_ns, now_ns, now_ns, None);
        Self::for_window(view, window, now_ns, only)
    }

    /// Takes a snapshot with the events of the last five complete minutes. The counts therefore always cover the same
    /// duration, and the copy costs a twelfth as much as for an hour.
    pub fn last_minutes(view: &dyn View, now_ns: i64) -> Self {
        let now_ns = now_ns.max(view.header().now.wall_ns);
        Self::for_window(view, recent_minutes(view, now_ns), now_ns, None)
    }

    fn for_window(view: &dyn View, window: Window, now_ns: i64, only: Option<&Name>) -> Self {
        let is_meant = |name: &Name| only.is_none_or(|only| name == only);
        let mut activity: BTreeMap<Name, Activity> = BTreeMap::new();
        let mut is_complete = true;
        for (slot, subject, cell) in view.stats().rows_in(window) {
            is_complete &= subject.kind != SubjectKind::OtherLanes;
            if subject.kind != SubjectKind::Lane || !is_meant(&subject.queue) {
                continue;
            }
            let queue = activity
                .entry(subject.queue.clone())
                .or_insert_with(|| Activity {
                    is_limited: is_limited(view, &subject.queue),
                    ..Activity::default()
                });
            let minutes_ago = now_ns.saturating_sub(slot.begin_ns()) / MINUTE_NS;
            let minutes_ago = usize::try_from(minutes_ago).unwrap_or(usize::MAX);
            queue.add(minutes_ago, &subject.state, cell);
            if cell.failures() > 0 {
                queue.last_failed_ns = queue.last_failed_ns.max(slot.end_ns().min(now_ns));
            }
        }
        let controls = view.controls().iter();
        let controls: Vec<_> = controls.filter(|(name, _)| is_meant(name)).collect();
        let paused = controls
            .iter()
            .filter(|(_, control)| control.settings.is_paused);
        let sizes = view.ledger().queue_sizes();
        Self {
            queues: match only {
                Some(only) => single_queue(view.counts().queues(), only),
                None => view.counts().queues().clone(),
            },
            sizes: only.map_or_else(|| sizes.clone(), |only| sizes.only(only)),
            held_back: view.counts().all_blocked().clone(),
            suspended: view.counts().all_suspended().clone(),
            activity,
            paused: paused.map(|(name, _)| (*name).clone()).collect(),
            configured: controls.iter().map(|(name, _)| (*name).clone()).collect(),
            preferred: None,
            is_single_queue: only.is_some(),
            is_complete,
        }
    }

    /// Selects only queues with waiting tasks, and these first.
    #[must_use]
    pub fn only_backlogs(self, preferred: BTreeSet<Name>) -> Self {
        Self {
            preferred: Some(preferred),
            ..self
        }
    }

    /// Computes the totals over the queues for which `sees` is true, and selects the queues to show.
    pub fn select(self, choice: &QueueSelection, sees: impl Fn(&str) -> bool) -> Overview {
        let Self {
            queues,
            sizes,
            held_back,
            suspended,
            mut activity,
            paused,
            configured,
            preferred,
            is_single_queue,
            is_complete,
        } = self;
        let is_meant =
            |name: &Name| (choice.search.is_empty() || name.contains(&choice.search)) && sees(name);
        let is_counted = |name: &Name| is_meant(name) && (is_single_queue || !is_reply_queue(name));
        let live = queues.iter().map(|(name, counts)| {
            let held_back = held_back.get(name).map_or(0, |(_, count)| count.live);
            let suspended = suspended.get(name).map_or(0, |(_, count)| count.live);
            (name, TaskCounts::of(counts, held_back, suspended))
        });
        let idle = activity.keys().chain(&configured);
        let idle = idle.filter(|name| queues.get(name).is_none());
        let idle: BTreeSet<&Name> = idle.collect();
        let idle = idle.into_iter().map(|name| (name, TaskCounts::default()));
        let mut overview = Overview {
            has_all_events: is_complete,
            sizes: sizes.summarize(LARGEST_QUEUES, is_meant),
            ..Overview::default()
        };
        let mut ranked = Vec::new();
        for (name, tasks) in live.chain(idle).filter(|(name, _)| is_counted(name)) {
            let activity = activity.get(name);
            overview.queue_count += 1;
            overview.tasks.add(tasks);
            if let Some(activity) = activity {
                overview.events.add(&activity.cell);
                overview.lately.merge(&activity.lately);
                overview.last_failed_ns = overview.last_failed_ns.max(activity.last_failed_ns);
            }
            let needs = attention::evaluate(&tasks, activity, paused.contains(name));
            let size = attention::affected_tasks(&tasks, activity, needs);
            match &preferred {
                Some(_) if tasks.waiting == 0 => {}
                Some(names) if names.contains(name) => {
                    ranked.push((true, u64::MAX, name, tasks, needs))
                }
                _ => ranked.push((needs.contains(&true), size, name, tasks, needs)),
            }
        }
        overview.has_more = sort_and_truncate(&mut ranked, choice);
        let chosen: Vec<_> = ranked
            .into_iter()
            .map(|(_, _, name, tasks, needs)| (name.clone(), tasks, needs))
            .collect();
        for (name, tasks, needs) in chosen {
            let mut queue = QueueSummary {
                activity: activity.remove(&name).unwrap_or_default(),
                bytes: sizes.get(&name),
                name,
                tasks,
                needs: attention::reason_names(needs),
                ..QueueSummary::default()
            };
            if let Some((_, counts)) = queues.get(&queue.name) {
                queue.add_states(counts);
            }
            overview.queues.push(queue);
        }
        overview
    }
}

/// The complete minutes that metrics cover.
pub fn recent_minutes(view: &dyn View, now_ns: i64) -> Window {
    let until_ns = Resolution::Minute.slot_of(now_ns).begin_ns();
    let since_ns = until_ns.saturating_sub(RECENT_MINUTES * MINUTE_NS);
    // A window that ends exactly now would include the minute that is just starting.
    let later_ns = now_ns.saturating_add(1);
    view.stats()
        .window(since_ns, until_ns, later_ns, Some(Resolution::Minute))
}

fn is_limited(view: &dyn View, queue: &str) -> bool {
    let settings = view.controls().get(queue).map(|control| &control.settings);
    settings.is_some_and(|it| {
        it.max_in_flight > 0 || it.max_in_flight_per_group > 0 || it.max_claims_per_s > 0
    }) || view.controls().limits().for_queue(queue).next().is_some()
}

fn single_queue(queues: &Queues, name: &Name) -> Queues {
    let mut only = Queues::default();
    if let Some((name, counts)) = queues.get(name) {
        *only.get_or_default(name) = counts.clone();
    }
    only
}

/// Keeps only the selected queues, sorted. Returns whether any were dropped.
fn sort_and_truncate(ranked: &mut Vec<Ranked<'_>>, choice: &QueueSelection) -> bool {
    if let Some(after) = &choice.after {
        ranked.retain(|(_, _, name, ..)| ***name > **after);
    }
    let order = |a: &Ranked<'_>, b: &Ranked<'_>| match choice.after {
        Some(_) => a.2.cmp(b.2),
        None => (b.0, b.1, a.2).cmp(&(a.0, a.1, b.2)),
    };
    let has_more = ranked.len() > choice.limit;
    if has_more {
        // Partition first, so that most queues don't have to be sorted.
        ranked.select_nth_unstable_by(choice.limit, order);
        ranked.truncate(choice.limit);
    }
    ranked.sort_unstable_by(order);
    has_more
}

impl Overview {
    /// One step of a scan: reads the waits in the next state of the selected queues. Breaks when all have been read.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn read_next_state(&mut self, view: &dyn View) -> Result<ControlFlow<()>, StoreError> {
        for queue in &mut self.queues {
            if let Some(state) = queue.unread_states.pop_front() {
                return queue.read_state(view, state).map(ControlFlow::Continue);
            }
        }
        Ok(ControlFlow::Break(()))
    }

    /// Takes all steps on one view.
    #[cfg(test)]
    pub(crate) fn with_details(mut self, view: &dyn View, now_ns: i64) -> Result<Self, StoreError> {
        while self.read_next_state(view)?.is_continue() {}
        for queue in &mut self.queues {
            queue.read_details(view, now_ns);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::stats::Event;
    use crate::store::stats::StatsCell;

    fn snapshot_of(queues: &[(&str, u64, u64)]) -> OverviewSnapshot {
        let mut counts = Queues::default();
        let mut activity = BTreeMap::new();
        for (name, live, claimed) in queues {
            let name = Name::from(*name);
            let queue = counts.get_or_default(&name);
            queue.total = *live;
            let mut did = Activity::default();
            (0..*claimed).for_each(|_| did.cell.add(Event::Claimed));
            activity.insert(name, did);
        }
        OverviewSnapshot {
            held_back: BlockedCounts::default(),
            suspended: BlockedCounts::default(),
            queues: counts,
            sizes: QueueSizes::default(),
            activity,
            paused: BTreeSet::from(["paused".into()]),
            configured: vec!["paused".into()],
            preferred: None,
            is_single_queue: false,
            is_complete: true,
        }
    }

    fn names_of(overview: &Overview) -> Vec<&str> {
        overview.queues.iter().map(|queue| &*queue.name).collect()
    }

    #[test]
    fn who_needs_somebody_comes_first() {
        let queues = [("busy", 900, 5), ("alone", 3, 0), ("calm", 10, 5)];
        let all = |limit, after: Option<&str>, search: &str| {
            let choice = QueueSelection {
                search: search.into(),
                limit,
                after: after.map(str::to_owned),
            };
            snapshot_of(&queues).select(&choice, |name| name != "hidden")
        };
        let overview = all(3, None, "");
        assert_eq!(names_of(&overview), ["alone", "paused", "busy"]);
        assert_eq!(overview.queues[0].needs, ["unclaimed"]);
        assert_eq!((overview.queue_count, overview.has_more), (4, true));
        assert_eq!(overview.tasks.waiting, 913);
        assert_eq!(
            names_of(&all(9, Some("alone"), "")),
            ["busy", "calm", "paused"]
        );
        assert_eq!(names_of(&all(9, None, "al")), ["alone", "calm"]);
    }

    #[test]
    fn what_concerns_most_tasks_comes_first() {
        let mut failures = StatsCell::default();
        (0..1000).for_each(|_| failures.add(Event::Failed));
        let order = |minutes_ago| {
            let mut looked = snapshot_of(&[
                ("newsletter", 900, 0),
                ("charges", 20, 5),
                ("calm", 5000, 5),
            ]);
            let charges = looked.activity.get_mut("charges").unwrap();
            charges.add(minutes_ago, &"submitted".into(), &failures);
            let all = QueueSelection {
                limit: 9,
                ..QueueSelection::default()
            };
            names_of(&looked.select(&all, |name| name != "paused")).join(" ")
        };
        assert_eq!(order(1), "charges newsletter calm");
        // Nothing has failed for a while.
        assert_eq!(order(9), "newsletter calm charges");
    }
}
