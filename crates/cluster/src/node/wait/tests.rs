//! Compares [`WaitLists`] with a plain list of claims that checks every lane after each step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::lane_capacity::LaneCapacity;
use super::wait_lists::{WaitLists, Wakeup};
use crate::store::claim_wakeups::Lane;

/// How long a wakeup may be outstanding.
const WAKEUP_TIMEOUT: Duration = Duration::from_secs(1);
const NODES: u64 = 3;

/// Capacity for this many tasks, in a queue without a limit.
fn tasks(tasks: u64) -> LaneCapacity {
    LaneCapacity {
        tasks,
        is_empty: tasks == 0,
        ..LaneCapacity::default()
    }
}

fn lane(number: u8) -> Lane {
    (format!("queue {number}").into(), "submitted".into())
}

#[derive(Clone, Debug)]
enum Step {
    Join(u64),
    Part(u64),
    /// A new claim from the given node waits on the given lanes.
    Enter(u64, BTreeSet<u8>),
    /// An arbitrary claim stops waiting.
    Leave(prop::sample::Index),
    /// A claim uses its wakeup: it takes a task if there is one, or waits again.
    Use(prop::sample::Index),
    Submit(u8, u64),
    /// A submit is proposed. It may be applied later, or never.
    Propose(u8),
    /// A claim that doesn't wait takes a task.
    Take(u8),
    Pass(u64),
    /// A limit on all queues is used up.
    Block,
    /// That limit is released, which is reported for all queues, for named ones, or for each queue.
    Release(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let node = 1..=NODES;
    let line = 0u8..3;
    let step = prop_oneof![
        1 => node.clone().prop_map(Step::Join),
        1 => node.clone().prop_map(Step::Part),
        8 => (node, prop::collection::btree_set(line.clone(), 1..3))
            .prop_map(|(node, lines)| Step::Enter(node, lines)),
        2 => any::<prop::sample::Index>().prop_map(Step::Leave),
        8 => any::<prop::sample::Index>().prop_map(Step::Use),
        6 => (line.clone(), 1u64..4).prop_map(|(line, tasks)| Step::Submit(line, tasks)),
        3 => line.clone().prop_map(Step::Propose),
        2 => line.prop_map(Step::Take),
        5 => (0u64..1500).prop_map(Step::Pass),
        2 => Just(Step::Block),
        4 => (0u8..3).prop_map(Step::Release),
    ];
    prop::collection::vec(step, 1..200)
}

#[derive(Clone, Debug)]
struct Claim {
    node: u64,
    ticket: u64,
    since_ns: i64,
    lines: BTreeSet<u8>,
    /// The lane and issue time of the claim's outstanding wakeup.
    turn: Option<(u8, Duration)>,
}

/// A naive implementation of the same rule, which scans all claims.
#[derive(Default)]
struct Model {
    claims: Vec<Claim>,
    tasks: BTreeMap<u8, u64>,
    silent: BTreeSet<u64>,
    is_blocked: bool,
    now: Duration,
}

impl Model {
    fn tasks(&self, line: u8) -> u64 {
        self.tasks.get(&line).copied().unwrap_or(0)
    }

    fn pending_wakeups(&self, line: u8) -> u64 {
        let out = self.claims.iter().filter(|claim| {
            let turn = claim.turn.as_ref();
            turn.is_some_and(|(of, _)| *of == line)
        });
        out.count() as u64
    }

    fn first(&mut self, line: u8) -> Option<&mut Claim> {
        let silent = &self.silent;
        let standing = self.claims.iter_mut().filter(|claim| {
            claim.turn.is_none() && claim.lines.contains(&line) && !silent.contains(&claim.node)
        });
        standing.min_by_key(|claim| (claim.since_ns, claim.node, claim.ticket))
    }

    fn issue_wakeups(&mut self) -> Vec<Wakeup> {
        let mut turns = Vec::new();
        for line in 0..3 {
            while !self.is_blocked
                && self.tasks(line) > self.pending_wakeups(line)
                && let Some(turn) = self.wake_first(line)
            {
                turns.push(turn);
            }
        }
        turns
    }

    fn wake_first(&mut self, line: u8) -> Option<Wakeup> {
        let now = self.now;
        let claim = self.first(line)?;
        claim.turn = Some((line, now));
        Some(Wakeup {
            node: claim.node,
            ticket: claim.ticket,
        })
    }

    fn expire_wakeups(&mut self) {
        let before = self.now.saturating_sub(WAKEUP_TIMEOUT);
        let is_overdue =
            |claim: &mut Claim| claim.turn.as_ref().is_some_and(|(_, at)| *at < before);
        for claim in self.claims.extract_if(.., is_overdue) {
            self.silent.insert(claim.node);
        }
    }
}

/// Runs the implementation and the model side by side.
#[derive(Default)]
struct Harness {
    lines: WaitLists,
    sessions: BTreeMap<u64, u64>,
    model: Model,
    last_ticket: u64,
}

impl Harness {
    fn step(&mut self, step: Step) {
        match step {
            Step::Join(node) => {
                self.model.claims.retain(|claim| claim.node != node);
                self.model.silent.remove(&node);
                self.sessions.insert(node, self.lines.begin_session(node));
            }
            Step::Part(node) => {
                if let Some(session) = self.sessions.remove(&node) {
                    self.model.claims.retain(|claim| claim.node != node);
                    self.model.silent.remove(&node);
                    assert!(self.lines.end_session(node, session));
                    assert!(!self.lines.end_session(node, session));
                }
            }
            Step::Enter(node, lines) => self.enter(node, lines),
            Step::Leave(any) => self.leave(&any),
            Step::Use(any) => self.use_wakeup(&any),
            Step::Submit(number, tasks) => {
                *self.model.tasks.entry(number).or_default() += tasks;
                self.lines.mark_lane_due(lane(number));
            }
            Step::Propose(number) => assert_eq!(
                self.lines.issue_early_wakeup(&lane(number), self.model.now),
                self.model.wake_first(number)
            ),
            Step::Take(number) => self.take(number),
            Step::Block => self.model.is_blocked = true,
            Step::Release(way) => self.release(way),
            Step::Pass(ms) => {
                self.model.now += Duration::from_millis(ms);
                self.model.expire_wakeups();
                self.lines
                    .expire_wakeups(self.model.now.saturating_sub(WAKEUP_TIMEOUT));
            }
        }
    }

    fn enter(&mut self, node: u64, lines: BTreeSet<u8>) {
        let Some(session) = self.sessions.get(&node) else {
            return;
        };
        self.last_ticket += 1;
        let claim = Claim {
            node,
            ticket: self.last_ticket,
            // The nodes' clocks differ, so these times are not in the order of the calls.
            since_ns: (self.last_ticket as i64 * 7) % 20,
            lines,
            turn: None,
        };
        self.model.silent.remove(&node);
        self.wait(*session, &claim);
        self.model.claims.push(claim);
    }

    fn wait(&mut self, session: u64, claim: &Claim) {
        let lines: Arc<[Lane]> = claim.lines.iter().map(|number| lane(*number)).collect();
        let Claim {
            node,
            ticket,
            since_ns,
            ..
        } = *claim;
        self.lines.enter(node, session, ticket, since_ns, lines);
    }

    fn leave(&mut self, any: &prop::sample::Index) {
        if self.model.claims.is_empty() {
            return;
        }
        let claim = self.model.claims.remove(any.index(self.model.claims.len()));
        self.model.silent.remove(&claim.node);
        let session = self.sessions[&claim.node];
        // A message of another session has no effect.
        self.lines.leave(claim.node, session + 1000, claim.ticket);
        self.lines.leave(claim.node, session, claim.ticket);
    }

    fn use_wakeup(&mut self, any: &prop::sample::Index) {
        let out = self.model.claims.iter().enumerate();
        let out = out.filter(|(_, claim)| claim.turn.is_some());
        let out: Vec<usize> = out.map(|(at, _)| at).collect();
        if out.is_empty() {
            return;
        }
        let mut claim = self.model.claims.remove(out[any.index(out.len())]);
        self.model.silent.remove(&claim.node);
        let session = self.sessions[&claim.node];
        // The claim takes a task from any of its lanes, not only from the one that it was woken for.
        let best = claim.lines.iter().find(|line| self.model.tasks(**line) > 0);
        if let Some(best) = best {
            self.take(*best);
            self.lines.leave(claim.node, session, claim.ticket);
        } else {
            claim.turn = None;
            self.wait(session, &claim);
            self.model.claims.push(claim);
        }
    }

    fn release(&mut self, way: u8) {
        self.model.is_blocked = false;
        let queues = [0, 1, 2].map(|number| lane(number).0);
        match way {
            0 => self.lines.mark_limit_due(&[]),
            1 => self.lines.mark_limit_due(&queues.map(|it| it.to_string())),
            _ => queues.iter().for_each(|it| self.lines.mark_queue_due(it)),
        }
    }

    fn take(&mut self, number: u8) {
        let tasks = self.model.tasks.entry(number).or_default();
        *tasks = tasks.saturating_sub(1);
    }

    fn check(&mut self) {
        let (counts, is_blocked) = (self.model.tasks.clone(), self.model.is_blocked);
        let claimable = |at: &Lane| {
            let number = (0..3).find(|number| lane(*number) == *at).unwrap();
            LaneCapacity {
                claims: is_blocked.then_some(0),
                ..tasks(counts.get(&number).copied().unwrap_or(0))
            }
        };
        let now = self.model.now;
        assert_eq!(
            self.lines.issue_wakeups(now, claimable),
            self.model.issue_wakeups()
        );
        // The dispatcher does this before it issues wakeups, and again at its next check.
        self.lines.take_changed_queues();
        assert!(!self.lines.is_due());
        assert_eq!(self.lines.is_empty(), self.model.claims.is_empty());
        for number in 0..3 {
            let (out, tasks) = (self.model.pending_wakeups(number), self.model.tasks(number));
            // No wake-up is lost.
            assert!(is_blocked || out >= tasks || self.model.first(number).is_none());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(200, 1000)))]

    #[test]
    fn whose_turn_it_is_follows_from_how_things_stand(steps in steps()) {
        let mut pair = Harness::default();
        for step in steps {
            pair.step(step);
            pair.check();
        }
    }
}

fn enter_claim(lines: &mut WaitLists, session: u64, ticket: u64) {
    lines.enter(1, session, ticket, ticket as i64, [lane(0)].into());
}

fn tickets(turns: &[Wakeup]) -> Vec<u64> {
    turns.iter().map(|turn| turn.ticket).collect()
}

#[test]
fn one_task_is_one_turn() {
    let mut lines = WaitLists::default();
    let session = lines.begin_session(1);
    for ticket in 1..=3 {
        enter_claim(&mut lines, session, ticket);
    }
    let at = Duration::from_secs;
    assert_eq!(lines.issue_wakeups(at(0), |_| tasks(0)), []);
    // A lane is not checked until it is marked as due.
    assert_eq!(lines.issue_wakeups(at(0), |_| tasks(1)), []);
    lines.mark_lane_due(lane(0));
    assert_eq!(tickets(&lines.issue_wakeups(at(0), |_| tasks(1))), [1]);
    lines.mark_lane_due(lane(0));
    assert_eq!(lines.issue_wakeups(at(0), |_| tasks(1)), []);
    // The claim found no task, and keeps its original position.
    enter_claim(&mut lines, session, 1);
    assert_eq!(tickets(&lines.issue_wakeups(at(0), |_| tasks(2))), [1, 2]);
    lines.leave(1, session, 1);
    assert_eq!(lines.issue_wakeups(at(0), |_| tasks(1)), []);
    lines.leave(1, session, 2);
    assert_eq!(tickets(&lines.issue_wakeups(at(0), |_| tasks(1))), [3]);
}

#[test]
fn an_early_wakeup_counts_for_its_task_until_the_claim_leaves() {
    let mut lines = WaitLists::default();
    let session = lines.begin_session(1);
    for ticket in 1..=2 {
        enter_claim(&mut lines, session, ticket);
    }
    let now = Duration::ZERO;
    assert_eq!(lines.issue_early_wakeup(&lane(1), now), None);
    let early = lines.issue_early_wakeup(&lane(0), now);
    assert_eq!(early.map(|turn| turn.ticket), Some(1));
    lines.mark_lane_due(lane(0));
    assert_eq!(lines.issue_wakeups(now, |_| tasks(1)), []);
    // The claim was canceled before it took the task.
    lines.leave(1, session, 1);
    assert_eq!(tickets(&lines.issue_wakeups(now, |_| tasks(1))), [2]);
}

#[test]
fn a_silent_node_holds_nobody_up() {
    let mut lines = WaitLists::default();
    let (hung, other) = (lines.begin_session(1), lines.begin_session(2));
    for ticket in 1..=3 {
        enter_claim(&mut lines, hung, ticket);
    }
    lines.enter(2, other, 9, 9, [lane(0)].into());
    let at = Duration::from_secs;
    assert_eq!(tickets(&lines.issue_wakeups(at(0), |_| tasks(1))), [1]);
    lines.expire_wakeups(at(0));
    assert_eq!(lines.issue_wakeups(at(0), |_| tasks(1)), []);
    // The other claims of that node are skipped.
    lines.expire_wakeups(at(1));
    assert_eq!(tickets(&lines.issue_wakeups(at(1), |_| tasks(1))), [9]);
    lines.leave(2, other, 9);
    assert_eq!(lines.issue_wakeups(at(2), |_| tasks(1)), []);
    // The node sends a message, and its claims have kept their positions.
    lines.leave(1, hung, 1);
    assert_eq!(tickets(&lines.issue_wakeups(at(3), |_| tasks(1))), [2]);
}

/// A queue that allows one claim issues one wakeup, however many of its lanes have waiting claims.
#[test]
fn a_queue_s_limit_counts_over_its_lines() {
    let mut lines = WaitLists::default();
    let session = lines.begin_session(1);
    let of_state = |state: &str| -> Lane { ("q".into(), state.into()) };
    for (ticket, state) in [(1, "a"), (2, "b"), (3, "a")] {
        let stands = vec![of_state(state)].into();
        lines.enter(1, session, ticket, ticket as i64, stands);
    }
    lines.enter(1, session, 4, 4, vec![("r".into(), "a".into())].into());
    let room = |claims| {
        move |line: &Lane| LaneCapacity {
            tasks: 9,
            claims: (&*line.0 == "q").then_some(claims),
            ..LaneCapacity::default()
        }
    };
    let at = Duration::from_millis;
    assert_eq!(tickets(&lines.issue_wakeups(at(0), room(1))), [1, 4]);
    assert_eq!(lines.issue_wakeups(at(1), room(1)), []);
    // That wakeup has ended, so the queue's other lanes are checked too.
    lines.leave(1, session, 1);
    assert_eq!(lines.issue_wakeups(at(2), room(0)), []);
    assert_eq!(
        lines.issue_wakeups(at(3), room(1)),
        [],
        "nothing has changed"
    );
    lines.mark_queue_due(&"q".into());
    assert_eq!(tickets(&lines.issue_wakeups(at(4), room(1))), [3]);
    lines.leave(1, session, 3);
    assert_eq!(tickets(&lines.issue_wakeups(at(5), room(1))), [2]);
}

/// Releasing one unit of a limit shared by several queues wakes one claim. The next is woken only if the first didn't use the
/// unit.
#[test]
fn queues_that_share_a_limit_share_its_turns() {
    let mut lines = WaitLists::default();
    let session = lines.begin_session(1);
    for number in 0..3 {
        let ticket = u64::from(number) + 1;
        lines.enter(1, session, ticket, 0, [lane(number)].into());
    }
    let room = |left| {
        move |_: &Lane| LaneCapacity {
            tasks: if left == 0 { 0 } else { 9 },
            is_empty: false,
            claims: Some(left),
            shared: vec![(7, left)],
        }
    };
    let at = Duration::from_millis;
    assert_eq!(tickets(&lines.issue_wakeups(at(0), room(1))), [1]);
    assert_eq!(lines.issue_wakeups(at(1), room(1)), []);
    // The first claim left without a task.
    lines.leave(1, session, 1);
    assert_eq!(tickets(&lines.issue_wakeups(at(2), room(1))), [2]);
    // The second claim has consumed the unit.
    lines.leave(1, session, 2);
    assert_eq!(lines.issue_wakeups(at(3), room(0)), []);
    lines.mark_limit_due(&[]);
    assert_eq!(tickets(&lines.issue_wakeups(at(4), room(1))), [3]);
}

/// Issues the due wakeups while only `busy` has tasks, which a limit blocks. Returns the lanes that were checked.
fn checked_lanes(lines: &mut WaitLists, busy: &Lane) -> Vec<Lane> {
    let mut checked = Vec::new();
    lines.take_changed_queues();
    lines.issue_wakeups(Duration::ZERO, |lane| {
        checked.push(lane.clone());
        LaneCapacity {
            claims: Some(0),
            ..tasks(u64::from(lane == busy))
        }
    });
    checked
}

#[test]
fn released_capacity_checks_only_lanes_with_tasks() {
    let mut lines = WaitLists::default();
    let session = lines.begin_session(1);
    let busy: Lane = ("q".into(), "busy".into());
    let mut lanes = vec![busy.clone()];
    for number in 0..1000 {
        lanes.push((format!("idle {number}").into(), "busy".into()));
        lanes.push(("q".into(), format!("idle {number}").into()));
    }
    for (ticket, lane) in (0..).zip(&lanes) {
        lines.enter(1, session, ticket, 0, [lane.clone()].into());
    }
    assert_eq!(checked_lanes(&mut lines, &busy).len(), lanes.len());

    let only_busy = [busy.clone()];
    lines.mark_limit_due(&[]);
    assert_eq!(lines.take_changed_queues().len(), 1);
    assert_eq!(checked_lanes(&mut lines, &busy), only_busy);
    lines.mark_limit_due(&["idle 1".to_owned(), "q".to_owned()]);
    assert_eq!(checked_lanes(&mut lines, &busy), only_busy);
    lines.mark_queue_due(&busy.0);
    assert_eq!(checked_lanes(&mut lines, &busy), only_busy);
    // The end of a wakeup also releases capacity.
    assert!(lines.issue_early_wakeup(&busy, Duration::ZERO).is_some());
    lines.enter(1, session, 0, 0, [busy.clone()].into());
    assert_eq!(checked_lanes(&mut lines, &busy), only_busy);

    // After a repair, tasks may have arrived anywhere.
    lines.mark_all_due();
    assert_eq!(checked_lanes(&mut lines, &busy).len(), lanes.len());
}
