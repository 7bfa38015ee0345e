//! Enumerates all short sequences of the calls that touch a task, and checks that none leaves it where no worker looks.
//!
//! The oracle knows only the stage that the user last named. A live task that nobody holds waits there, or is dead, and a
//! requeue returns a dead task there. The task's `stage` is the state in which the user last saw it wait.

mod calls;

use std::collections::HashSet;

use calls::{CALLS, Call, SUBMITS, Situation, User};

use crate::version;

/// The calls after the submit, or after the submit and an ordinary claim. Each further call takes twenty times as long.
fn sequence_length() -> usize {
    std::env::var("CORNDOGS_TEST_SEQUENCE_LENGTH").map_or(3, |length| length.parse().unwrap())
}

#[derive(Default)]
struct Findings {
    sequences: u64,
    stranded: Vec<String>,
    /// Each with the number of calls that followed. Many calls have the same effect as another one.
    explored: HashSet<(Situation, usize)>,
}

/// Ends the task's lease and requeues it, as far as the user expects that to be necessary, and returns its state.
fn settled_state(mut user: User) -> String {
    if user.task().is_in_flight() {
        user.perform(Call::TimePasses);
    }
    if user.task().is_dead() || user.has_expiry && user.task().current_state != user.stage.into() {
        user.perform(Call::Requeue);
    }
    let state = user.task().current_state.to_string();
    let is_claimable = user.perform(Call::Claim("", ""));
    assert_eq!(is_claimable, state == user.stage);
    state
}

fn explore(user: &User, calls: &mut Vec<Call>, length: usize, findings: &mut Findings) {
    if !findings.explored.insert((user.situation(), length)) {
        return;
    }
    findings.sequences += 1;
    let (state, stage) = (settled_state(user.clone()), user.stage);
    if state != stage {
        let finding = format!("{calls:?} leaves it in {state}, not in {stage}");
        return findings.stranded.push(finding);
    }
    let (reported, seen) = (user.task().stage(), &user.waited_in);
    if **reported != **seen {
        let finding = format!("{calls:?} reports the stage {reported}, not {seen}");
        return findings.stranded.push(finding);
    }
    if length == 0 {
        return;
    }
    for call in CALLS {
        let mut next = user.clone();
        // Without the call that changed nothing, this is a shorter sequence.
        if next.perform(call) {
            calls.push(call);
            let is_first_claim = matches!(calls[..], [Call::Submit(_, 0), Call::Claim("", "")]);
            explore(
                &next,
                calls,
                length - usize::from(!is_first_claim),
                findings,
            );
            calls.pop();
        }
    }
}

/// Explores the sequences of this length after each beginning.
fn check(beginnings: impl Iterator<Item = Vec<Call>>, length: usize) {
    let mut findings = Findings::default();
    let mut begun = HashSet::new();
    for mut calls in beginnings {
        let mut user = User::new(version::NEWEST);
        let (&last, earlier) = calls.split_last().unwrap();
        if earlier.iter().all(|call| user.perform(*call))
            && begun.insert((user.situation(), last))
            && user.perform(last)
        {
            explore(&user, &mut calls, length, &mut findings);
        }
    }
    let Findings {
        sequences,
        mut stranded,
        ..
    } = findings;
    let count = stranded.len();
    println!("{count} of {sequences} sequences strand the task");
    stranded.sort_by_key(String::len);
    stranded.truncate(20);
    assert!(count == 0, "the shortest:\n{}", stranded.join("\n"));
}

#[test]
#[ignore = "slow"]
fn no_sequence_of_calls_strands_a_task() {
    check(
        SUBMITS.into_iter().map(|submit| vec![submit]),
        sequence_length(),
    );
}

#[test]
#[ignore = "slow"]
fn no_sequence_of_calls_strands_a_task_with_a_long_history() {
    let beginnings = SUBMITS.into_iter().flat_map(|submit| {
        let claimed = move |call| vec![submit, Call::Claim("", ""), call, Call::LongHistory];
        let unclaimed = move |call| vec![submit, call, Call::LongHistory];
        CALLS
            .into_iter()
            .flat_map(move |call| [claimed(call), unclaimed(call)])
    });
    check(beginnings, sequence_length() - 1);
}
