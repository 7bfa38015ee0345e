use std::time::Duration;

use super::ledger::{ClaimViolation, TaskLedger};
use super::meters::Meters;
use super::parse_seconds;
use super::plan::{Mode, Phase, Workload};
use super::report::{OperationLatency, PhaseResult, format_results};
use crate::cli::output::text_format::group_digits;

#[test]
fn each_task_must_come_once() {
    let ledger = TaskLedger::new(7, 20);
    let (first, second) = (ledger.next_payload(), ledger.next_payload());
    ledger.record_submit();
    ledger.record_submit();
    assert_eq!((first.len(), ledger.waiting_count()), (20, 2));
    assert_eq!(ledger.record_claim(&second), Ok(()));
    assert_eq!(ledger.record_claim(&second), Err(ClaimViolation::Twice));
    assert_eq!(ledger.record_claim(&first), Ok(()));
    assert_eq!((ledger.claimed_count(), ledger.waiting_count()), (2, 0));
}

#[test]
fn tasks_of_others_are_unknown() {
    let ledger = TaskLedger::new(7, 20);
    let ours = ledger.next_payload();
    let other_run = TaskLedger::new(8, 20).next_payload();
    let never_issued = {
        let later = TaskLedger::new(7, 20);
        later.next_payload();
        later.next_payload()
    };
    for payload in [&other_run[..], &never_issued, &ours[..19], &ours[..3], b""] {
        assert_eq!(ledger.record_claim(payload), Err(ClaimViolation::Unknown));
    }
    assert_eq!(ledger.claimed_count(), 0);
}

#[test]
fn all_lifecycles_share_a_backlog() {
    let workload = Workload {
        mode: Mode::All,
        workers: vec![1, 2],
        backlog: 9,
    };
    let steps: Vec<_> = workload.steps();
    let steps: Vec<_> = steps
        .iter()
        .map(|step| (step.phase, step.workers, step.shown))
        .collect();
    let expected = [
        (Phase::Submit, 1, true),
        (Phase::Drain, 1, true),
        (Phase::Submit, 2, true),
        (Phase::Drain, 2, true),
        (Phase::Fill(9), 64, false),
        (Phase::Lifecycle, 1, true),
        (Phase::Lifecycle, 2, true),
        (Phase::Drain, 64, false),
    ];
    assert_eq!(steps, expected);
}

#[test]
fn meters_add_up() {
    let meters = Meters::new(Phase::Drain, 2).unwrap();
    for worker in 0..4 {
        meters.with_meter(worker, |meter| {
            meter.record(2, Duration::from_millis(worker as u64 + 1));
            meter.record_task(Duration::ZERO);
        });
    }
    let total = meters.total().unwrap();
    assert_eq!((total.tasks, meters.task_count()), (4, 4));
    let lengths: Vec<u64> = total.operations.iter().map(|op| op.len()).collect();
    assert_eq!(lengths, [0, 0, 4]);
    assert_eq!(meters.take_recent().unwrap().len(), 4);
    assert_eq!(meters.take_recent().unwrap().len(), 0);
    assert_eq!(meters.total().unwrap().operations[2].len(), 4);
}

#[test]
fn a_stall_shows_in_the_worst_slice() {
    let worst = |slices: &[usize]| {
        let meters = Meters::new(Phase::Submit, 2).unwrap();
        for (slice, tasks) in slices.iter().enumerate() {
            let after = Duration::from_millis(100 * slice as u64 + 99);
            (0..*tasks)
                .for_each(|worker| _ = meters.with_meter(worker, |meter| meter.record_task(after)));
        }
        meters.total().unwrap().worst_slice_ratio()
    };
    assert_eq!(worst(&[1, 8, 8, 8, 2, 9, 9, 8, 8, 8, 8, 1]), Some(0.25));
    assert_eq!(worst(&[1, 8, 8, 8, 0, 9, 9, 8, 8, 8, 8, 1]), Some(0.0));
    assert_eq!(worst(&[1, 8, 0, 0, 0, 0, 0, 0, 8, 1]), Some(0.0));
    assert_eq!(worst(&[8, 8, 2, 8]), None);
    assert_eq!(worst(&[]), None);
    let mut ended_by_a_stall = Meters::new(Phase::Submit, 1).unwrap().total().unwrap();
    (0..20).for_each(|slice| ended_by_a_stall.record_task(Duration::from_millis(100 * slice)));
    assert_eq!(ended_by_a_stall.worst_slice_ratio(), Some(1.0));
    ended_by_a_stall.advance_to(Duration::from_secs(3));
    assert_eq!(ended_by_a_stall.worst_slice_ratio(), Some(0.0));
}

#[test]
fn a_table_and_a_line() {
    let operation = |name| OperationLatency {
        name,
        count: 3,
        p50_us: 1500,
        p99_us: 20_000,
        p999_us: 30_000,
        max_us: 1_234_567,
    };
    let line = PhaseResult {
        phase: "drain",
        workers: 64,
        connections: 8,
        payload_bytes: 128,
        waiting: 0,
        seconds: 2.0,
        tasks: 24_690,
        tasks_per_second: 12_345.0,
        worst_100_ms: Some(0.25),
        cut_short: false,
        duplicates: 0,
        unknown: 0,
        missing: 0,
        unoptimized: Vec::new(),
        operations: vec![operation("claim"), operation("complete")],
    };
    let json = serde_json::to_value(&line).unwrap();
    assert_eq!(json["operations"]["claim"]["p50_us"], 1500);
    let expected = "\
phase      workers    tasks/s  operation    p50 ms    p99 ms  p99.9 ms    max ms  worst 100 ms
drain           64     12,345  claim         1.500    20.000    30.000  1234.567          25 %
                               complete      1.500    20.000    30.000  1234.567
";
    assert_eq!(format_results(&[line]), expected);
}

#[test]
fn numbers() {
    assert_eq!(group_digits(0), "0");
    assert_eq!(group_digits(999), "999");
    assert_eq!(group_digits(1_234_567), "1,234,567");
    assert_eq!(parse_seconds("0.5"), Ok(Duration::from_millis(500)));
    for wrong in ["0", "-1", "NaN", "inf", "1e7", "", "5s"] {
        assert!(parse_seconds(wrong).is_err(), "{wrong}");
    }
}
