//! Tests how slots close, expire and are dropped, against a list of all recorded events.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::{Event, Resolution, SlotKey, Stats, StatsCell, StatsKey, Subject, SubjectKind, hash};
use crate::store::Change;
use crate::testing::task;
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

/// Statistics with their clock and state hash.
#[derive(Default)]
struct Kept {
    figures: Stats,
    clock_ns: i64,
    hash: u64,
    /// Whether sums are kept.
    has_sums: bool,
    submitted: u64,
    /// The rows of the checkpoint.
    disk: BTreeMap<StatsKey, StatsCell>,
}

impl Kept {
    fn advance(&mut self, now_ns: i64) {
        self.clock_ns = self.clock_ns.max(now_ns);
        let unfinished = self.has_sums.then_some(self.submitted);
        let delta = self.figures.advance(self.clock_ns, unfinished);
        self.hash = self.hash.wrapping_add(delta);
    }

    /// An operator sets the clock back.
    fn turn_back(&mut self, now_ns: i64) {
        let back_ns = self.clock_ns - now_ns;
        self.clock_ns = now_ns;
        let unfinished = self.has_sums.then_some(self.submitted);
        let delta = self.figures.rewind_clock(now_ns, back_ns, unfinished);
        self.hash = self.hash.wrapping_add(delta);
    }

    /// One log entry that submits a task to each of these lanes.
    fn submit(&mut self, now_ns: i64, lanes: impl IntoIterator<Item = String>) {
        self.advance(now_ns);
        for queue in lanes {
            self.submitted += 1;
            let mut task = task(1);
            task.queue = queue.as_str().into();
            let change = Change::Submit(Arc::new(task));
            self.figures.record(&change, self.clock_ns, version::NEWEST);
        }
        self.hash = self.hash.wrapping_add(self.figures.end_entry());
    }

    /// One log entry with a claim by each of these workers.
    fn claim(&mut self, now_ns: i64, workers: impl IntoIterator<Item = String>) {
        self.advance(now_ns);
        for worker in workers {
            let before = task(1);
            let mut after = before.clone();
            after.attempt += 1;
            after.claimed_ns = self.clock_ns.max(1);
            after.worker = worker.as_str().into();
            let (before, after) = (Arc::new(before), Arc::new(after));
            let change = Change::Replace { before, after };
            self.figures.record(&change, self.clock_ns, version::NEWEST);
        }
        self.hash = self.hash.wrapping_add(self.figures.end_entry());
    }

    /// One log entry that completes a task of each of these functions.
    fn complete(&mut self, now_ns: i64, functions: impl IntoIterator<Item = String>, version: u32) {
        self.advance(now_ns);
        for name in functions {
            let mut task = task(1);
            task.extras = task
                .extras
                .with(|extras| extras.metadata = [("function".to_owned(), name)].into());
            let before = Arc::new(task);
            let change = Change::Complete {
                after: before.clone(),
                before,
                next: None,
            };
            self.figures.record(&change, self.clock_ns, version);
        }
        self.hash = self.hash.wrapping_add(self.figures.end_entry());
    }

    /// The attempts of each function, and whether none is omitted.
    fn functions(&self, resolution: Resolution) -> (BTreeMap<&str, u64>, bool) {
        let window = self
            .figures
            .window(0, i64::MAX, self.clock_ns, Some(resolution.functions()));
        let totals = self
            .figures
            .totals(window, SubjectKind::Function, None)
            .into_iter();
        let totals = totals.map(|(subject, cell)| (&*subject.worker, cell.attempts()));
        (
            totals.collect(),
            self.figures.is_complete(window, SubjectKind::Function),
        )
    }

    /// Writes the changed rows, and restarts from the written ones.
    fn restart(&mut self) {
        for (key, cell) in self.figures.freeze() {
            match cell {
                Some(cell) => self.disk.insert(key, cell),
                None => self.disk.remove(&key),
            };
        }
        assert!(self.figures.freeze().is_empty());
        let restarted = Stats::new(self.disk.clone(), self.clock_ns);
        assert_eq!(restarted, self.figures);
        self.figures = restarted;
        self.check();
    }

    fn check(&self) {
        let rows = self.figures.rows();
        let sum = rows.fold(0u64, |sum, (key, cell)| sum.wrapping_add(hash(&key, cell)));
        assert_eq!(self.hash, sum, "state hash");
        let keys: Vec<StatsKey> = self.figures.rows().map(|(key, _)| key).collect();
        assert!(keys.is_sorted(), "rows come in order");
    }

    /// The submits in a slot by queue, as a query returns them.
    fn found(&self, slot: SlotKey) -> BTreeMap<String, u64> {
        // 1 ns before its end: a window that ends now includes the current time, which may be in the next slot.
        let (begin, end) = (slot.begin_ns(), slot.end_ns() - 1);
        let now_ns = self.clock_ns;
        let window = self
            .figures
            .window(begin, end, now_ns, Some(slot.resolution));
        let totals = self.figures.totals(window, SubjectKind::Lane, None);
        let totals = totals.into_iter();
        totals
            .map(|(subject, cell)| (subject.queue.to_string(), cell.count(Event::Submitted)))
            .collect()
    }

    /// The submits in each slot of sums, and how many tasks were unfinished at its end.
    fn sums(&self, resolution: Resolution) -> (BTreeMap<SlotKey, (u64, Option<u64>)>, bool) {
        let sums = Some(resolution.sums());
        let window = self.figures.window(0, i64::MAX, self.clock_ns, sums);
        let mut found: BTreeMap<SlotKey, u64> = BTreeMap::new();
        for (slot, subject, cell) in self.figures.rows_in(window) {
            if [
                SubjectKind::Lane,
                SubjectKind::OtherLanes,
                SubjectKind::AllLanes,
            ]
            .contains(&subject.kind)
            {
                *found.entry(slot).or_default() += cell.count(Event::Submitted);
            }
        }
        let unfinished = |slot| self.figures.unfinished_at(slot, self.submitted);
        let found = found
            .into_iter()
            .map(|(slot, submits)| (slot, (submits, unfinished(slot))));
        (
            found.collect(),
            self.figures.is_complete(window, SubjectKind::AllLanes),
        )
    }

    fn cells(&self, resolution: Resolution) -> usize {
        let rows = self.figures.rows();
        rows.filter(|(key, _)| key.slot.resolution == resolution)
            .count()
    }
}

fn names(prefix: &str, count: usize) -> impl Iterator<Item = String> + use<> {
    let prefix = prefix.to_owned();
    (0..count).map(move |number| format!("{prefix}{number:04}"))
}

#[test]
fn flood_of_function_names_displaces_neither_lanes_nor_established_functions() {
    let mut kept = Kept::default();
    kept.complete(NS_PER_S, ["old".to_owned()], version::NEWEST);
    for minute in 1..=45 {
        let flood = (0..510).map(|number| format!("job-{minute}-{number}"));
        kept.complete(
            minute * 60 * NS_PER_S,
            flood.chain(["old".to_owned()]),
            version::NEWEST,
        );
        if minute == 2 {
            kept.restart();
        }
    }
    kept.complete(
        46 * 60 * NS_PER_S,
        vec!["new".to_owned(); 2],
        version::NEWEST,
    );
    kept.advance(47 * 60 * NS_PER_S);
    kept.restart();
    for (resolution, rows) in Resolution::ALL.into_iter().zip([20_000, 500, 500]) {
        let (found, is_complete) = kept.functions(resolution);
        assert_eq!((found["old"], found["new"], is_complete), (46, 2, false));
        assert!(found.len() <= rows);
        let lanes = kept
            .figures
            .window(0, i64::MAX, kept.clock_ns, Some(resolution));
        assert!(kept.figures.is_complete(lanes, SubjectKind::Lane));
    }
}

#[test]
fn functions_count_from_their_version_survive_a_rewind_and_expire() {
    const DAY_NS: i64 = 86_400 * NS_PER_S;
    let mut kept = Kept::default();
    let names = ["f", "", "a\0b", &"x".repeat(256)].map(str::to_owned);
    for (day, version) in [(1, 5), (1, 6), (2, 6)] {
        kept.complete(day * DAY_NS, names.clone(), version);
        kept.restart();
    }
    kept.turn_back(DAY_NS + 600 * NS_PER_S);
    kept.restart();
    assert_eq!(kept.functions(Resolution::Hour), ([("f", 2)].into(), false));
    kept.advance(200 * DAY_NS);
    kept.restart();
    assert!(kept.disk.is_empty());
}

#[test]
fn a_slot_has_room_for_so_many_and_a_row_for_all_others() {
    let mut kept = Kept::default();
    kept.submit(0, names("q", 501));
    kept.claim(0, names("w", 502));
    kept.restart();
    // Lanes that have a row keep it.
    kept.submit(NS_PER_S, names("q", 600));
    kept.restart();
    let hour = Resolution::Hour.slot_of(0);
    // While the minute is open, the hour's shared row is the minute's; then the hour has its own.
    for now_ns in [NS_PER_S, 61 * NS_PER_S] {
        kept.submit(now_ns, None);
        let window = kept.figures.window(0, i64::MAX, now_ns, None);
        assert!(!kept.figures.is_complete(window, SubjectKind::Lane));
        assert!(!kept.figures.is_complete(window, SubjectKind::Worker));
        assert!(kept.figures.is_complete(window, SubjectKind::Dropped));
        let other = Subject::unnamed(SubjectKind::OtherLanes);
        for slot in [Resolution::Minute.slot_of(0), hour] {
            let found = kept.found(slot);
            assert_eq!(found.len(), 500);
            assert_eq!(found.get("q0499"), Some(&2));
            let window = kept
                .figures
                .window(0, NS_PER_S, now_ns, Some(slot.resolution));
            let mut all = kept.figures.rows_in(window);
            let others = all.find(|(_, subject, _)| **subject == other).unwrap();
            assert_eq!(others.2.count(Event::Submitted), 1 + 100);
        }
        kept.restart();
    }
    // The claims were all made from one lane, which has no row.
    let other = Subject::unnamed(SubjectKind::OtherWorkers);
    let window = kept.figures.window(0, 60 * NS_PER_S, kept.clock_ns, None);
    let others = kept.figures.rows_in(window).find(|row| *row.1 == other);
    assert_eq!(others.unwrap().2.count(Event::Claimed), 2);
}

#[test]
fn an_hour_that_is_full_puts_together_what_each_minute_had_room_for() {
    let mut kept = Kept::default();
    kept.submit(0, names("a", 400));
    kept.submit(60 * NS_PER_S, names("b", 400));
    kept.submit(120 * NS_PER_S, names("a", 1));
    kept.restart();
    let found = kept.found(Resolution::Hour.slot_of(0));
    assert_eq!(found.len(), 500);
    assert_eq!(found.get("a0000"), Some(&2));
    let minutes = kept.figures.window(0, i64::MAX, kept.clock_ns, None);
    assert!(kept.figures.is_complete(minutes, SubjectKind::Lane));
    let hour = Some(Resolution::Hour);
    let hours = kept.figures.window(0, i64::MAX, kept.clock_ns, hour);
    assert!(!kept.figures.is_complete(hours, SubjectKind::Lane));
}

#[test]
fn the_oldest_minutes_are_dropped_where_there_are_too_many() {
    let mut kept = Kept::default();
    let minute_ns = 60 * NS_PER_S;
    for minute in 0..60 {
        kept.submit(minute * minute_ns, names("q", 500));
        assert!(kept.cells(Resolution::Minute) <= 20_000 + 501);
        if minute % 7 == 0 {
            kept.restart();
        }
    }
    kept.check();
    // 59 minutes are closed, of which the last 40 fit.
    let now_ns = kept.clock_ns;
    let window = kept.figures.window(18 * minute_ns, i64::MAX, now_ns, None);
    assert_eq!(
        window.resolution(),
        Resolution::Hour,
        "a coarser slot contains all of it"
    );
    assert!(kept.figures.is_complete(window, SubjectKind::Lane));
    let window = kept.figures.window(19 * minute_ns, i64::MAX, now_ns, None);
    assert_eq!(window.resolution(), Resolution::Minute);
    assert!(kept.figures.is_complete(window, SubjectKind::Lane));
    let minutes = Some(Resolution::Minute);
    let window = kept.figures.window(0, i64::MAX, now_ns, minutes);
    assert!(!kept.figures.is_complete(window, SubjectKind::Lane));
    assert_eq!(
        kept.found(Resolution::Minute.slot_of(18 * minute_ns)).len(),
        0
    );
    assert_eq!(
        kept.found(Resolution::Minute.slot_of(19 * minute_ns)).len(),
        500
    );
    let hour = kept.found(Resolution::Hour.slot_of(0));
    assert!(hour.len() == 500 && hour.values().all(|submits| *submits == 60));
    // The record of dropped slots expires as the slots do.
    kept.submit(400 * minute_ns, None);
    let window = kept.figures.window(0, i64::MAX, kept.clock_ns, minutes);
    assert!(kept.figures.is_complete(window, SubjectKind::Lane));
    kept.restart();
}

#[test]
fn a_slot_that_has_just_ended_holds_nothing_of_the_next() {
    let mut kept = Kept::default();
    let minute_ns = 60 * NS_PER_S;
    kept.submit(minute_ns - 1, names("q", 1));
    kept.submit(minute_ns, names("q", 2));
    for (slot, lanes) in [(0, 1), (minute_ns, 2)] {
        let slot = Resolution::Minute.slot_of(slot);
        assert_eq!(kept.found(slot).len(), lanes);
    }
}

#[test]
fn sums_are_kept_for_longer_than_lanes() {
    let mut kept = Kept {
        has_sums: true,
        ..Kept::default()
    };
    let minute_ns = 60 * NS_PER_S;
    for minute in 0..100 {
        kept.submit(minute * 10 * minute_ns, names("q", 600));
        if minute % 9 == 0 {
            kept.restart();
        }
    }
    let (minutes, is_complete) = kept.sums(Resolution::Minute);
    assert!(is_complete && minutes.len() == 100);
    for ((_, sum), number) in minutes.iter().zip(1..) {
        assert_eq!(*sum, (600, Some(600 * number)));
    }
    let (hours, _) = kept.sums(Resolution::Hour);
    assert_eq!(hours[&Resolution::HourSum.slot_of(0)], (3600, Some(3600)));
    let lanes = kept
        .figures
        .window(0, i64::MAX, kept.clock_ns, Some(Resolution::Minute));
    assert!(kept.figures.rows_in(lanes).count() <= 13 * 501);
    // A day later they are gone.
    kept.submit(3000 * minute_ns, None);
    assert_eq!(kept.sums(Resolution::Minute).0.len(), 0);
    assert_eq!(kept.sums(Resolution::Day).0.len(), 1);
}

#[test]
fn an_idle_server_without_tasks_adds_no_sums() {
    let mut kept = Kept {
        has_sums: true,
        ..Kept::default()
    };
    let minute_ns = 60 * NS_PER_S;
    for minute in 0..10 {
        kept.submit(minute * minute_ns, None);
    }
    assert_eq!((kept.figures.rows().count(), kept.hash), (0, 0));
    // While a task exists, every minute has a sum.
    for minute in 10..20 {
        kept.submit(minute * minute_ns, (minute == 10).then(|| "q".to_owned()));
    }
    assert_eq!(kept.cells(Resolution::MinuteSum), 9);
    kept.restart();
}

#[test]
fn sums_begin_with_what_there_is_and_say_what_is_missing() {
    let mut kept = Kept::default();
    let minute_ns = 60 * NS_PER_S;
    for minute in 0..300 {
        kept.submit(minute * minute_ns, names("q", 3));
    }
    kept.has_sums = true;
    kept.submit(300 * minute_ns, names("q", 3));
    let (minutes, is_complete) = kept.sums(Resolution::Minute);
    assert!(minutes.len() > 100 && !is_complete);
    assert!(minutes.values().all(|(submits, _)| *submits == 3));
    let now = Resolution::MinuteSum.slot_of(kept.clock_ns);
    assert_eq!(minutes[&now], (3, Some(903)));
    assert_eq!(
        minutes[&Resolution::MinuteSum.slot_of(298 * minute_ns)].1,
        None
    );
    let (hours, is_complete) = kept.sums(Resolution::Hour);
    assert!(is_complete && hours.values().map(|sum| sum.0).sum::<u64>() == 903);
    kept.restart();
}

/// Statistics recorded while the clock was a month ahead move to their actual time.
#[test]
fn figures_of_the_future_move_to_when_they_happened() {
    const DAY_NS: i64 = 24 * 3600 * NS_PER_S;
    let now_ns = 20_000 * DAY_NS + DAY_NS / 2;
    let mut kept = Kept {
        has_sums: true,
        ..Kept::default()
    };
    kept.submit(now_ns - 2 * DAY_NS, names("before", 1));
    let ahead_ns = 30 * DAY_NS;
    for (ago_ns, queue) in [(DAY_NS, "yesterday"), (60 * NS_PER_S, "lately")] {
        kept.submit(now_ns + ahead_ns - ago_ns, names(queue, 1));
        kept.claim(now_ns + ahead_ns - ago_ns, names("w", 1));
    }
    kept.advance(now_ns + ahead_ns);
    kept.turn_back(now_ns);
    kept.check();
    kept.submit(now_ns, names("now", 1));
    kept.restart();
    let submits = |queues: &[&str]| {
        let names = queues.iter().map(|queue| (format!("{queue}0000"), 1));
        names.collect::<BTreeMap<_, _>>()
    };
    let found = |slot| {
        let mut found = kept.found(slot);
        found.retain(|_, submits| *submits > 0);
        found
    };
    let day = |ago: i64| Resolution::Day.slot_of(now_ns - ago * DAY_NS);
    assert_eq!(found(day(0)), submits(&["lately", "now"]));
    assert_eq!(found(day(1)), submits(&["yesterday"]));
    assert_eq!(found(day(2)), submits(&["before"]));
    let minute = Resolution::Minute.slot_of(now_ns);
    assert_eq!(found(minute), submits(&["now"]));
    assert!(
        kept.figures
            .rows()
            .all(|(key, _)| key.slot.begin_ns() <= now_ns)
    );
    let seen = kept.figures.rows().map(|(_, cell)| cell.last_seen_ns());
    let last_ns = seen.max().unwrap();
    assert_eq!(last_ns, now_ns - 60 * NS_PER_S);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// However often the clock is set back, rows and their hash stay consistent, no event is lost, and none is in the future.
    #[test]
    fn a_clock_that_is_set_back_loses_nothing(
        steps in prop::collection::vec((0..50_000i64, 0..4u8, prop::option::weighted(0.3, 0..200_000i64), any::<bool>()), 1..30),
    ) {
        let mut kept = Kept {
            has_sums: true,
            ..Kept::default()
        };
        let mut now_ns = 10_000_000 * NS_PER_S;
        for (step_s, queues, back_s, restarts) in steps {
            now_ns += step_s * NS_PER_S;
            kept.submit(now_ns, names("q", queues.into()));
            if let Some(back_s) = back_s {
                now_ns -= back_s * NS_PER_S;
                kept.turn_back(now_ns);
                kept.hash = kept.hash.wrapping_add(kept.figures.end_entry());
            }
            kept.check();
            if restarts {
                kept.restart();
            }
        }
        let rows = kept.figures.rows();
        let open = Resolution::Day.slot_of(now_ns);
        let days = rows.filter(|(key, _)| key.slot.resolution == Resolution::DaySum);
        let mut sum = 0;
        for (key, cell) in days {
            prop_assert!(key.slot.number <= open.number);
            sum += cell.count(Event::Submitted);
        }
        let minute = Resolution::Minute.slot_of(now_ns);
        let open: u64 = kept.found(minute).values().sum();
        prop_assert_eq!(sum + open, kept.submitted);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whatever the clock does, each kept slot holds its own events, and there are no other slots.
    #[test]
    fn kept_slots_hold_what_happened_in_them(
        steps in prop::collection::vec(
            (
                prop_oneof![-5..90i64, 0..7200i64, 0..90_000i64, 0..1_000_000i64, Just(9_000_000i64)],
                prop::collection::vec(0..4u8, 0..4),
                prop::bool::weighted(0.2),
            ),
            1..40,
        ),
    ) {
        let mut kept = Kept {
            has_sums: true,
            ..Kept::default()
        };
        let mut happened: Vec<(i64, String)> = Vec::new();
        let mut now_ns = 1_000_000 * NS_PER_S;
        for (step_s, queues, restarts) in steps {
            now_ns = (now_ns + step_s * NS_PER_S).max(0);
            let queues: Vec<String> = queues.iter().map(|queue| format!("q{queue}")).collect();
            kept.submit(now_ns, queues.clone());
            happened.extend(queues.into_iter().map(|queue| (kept.clock_ns, queue)));
            if restarts {
                kept.restart();
            }
            kept.check();
        }
        for resolution in Resolution::ALL {
            let first = resolution.first_retained(kept.clock_ns);
            let mut slots: BTreeMap<SlotKey, BTreeMap<String, u64>> = BTreeMap::new();
            for (at_ns, queue) in &happened {
                let slot = resolution.slot_of(*at_ns);
                if slot >= first {
                    *slots.entry(slot).or_default().entry(queue.clone()).or_default() += 1;
                }
            }
            for (slot, wanted) in &slots {
                prop_assert_eq!(&kept.found(*slot), wanted);
            }
            let mut sums: BTreeMap<SlotKey, (u64, Option<u64>)> = BTreeMap::new();
            for ((at_ns, _), number) in happened.iter().zip(1..) {
                let slot = resolution.sums().slot_of(*at_ns);
                if slot >= resolution.sums().first_retained(kept.clock_ns) {
                    let sum = sums.entry(slot).or_default();
                    *sum = (sum.0 + 1, Some(number));
                }
            }
            let mut found = kept.sums(resolution).0;
            found.retain(|_, sum| sum.0 > 0);
            prop_assert_eq!(found, sums);
            let rows = kept.figures.rows().filter(|(key, _)| key.slot.resolution == resolution);
            for (key, _) in rows {
                prop_assert!(slots.contains_key(&key.slot), "{:?} was not deleted", key);
            }
        }
    }
}
