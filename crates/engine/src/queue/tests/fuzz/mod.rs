//! Fuzzes log entries and stored idempotency responses: each must be rejected without effect, or have a deterministic outcome.

use bytes::Bytes;
use prost::Message;

use super::{bytes_of, command};
use crate::now::Now;
use crate::proto::durable::{self, Command, LogEntry, RaiseVersion, command::Kind};
use crate::queue::{Outcome, Rejection, apply, schedule};
use crate::store::rows::Position;
use crate::store::rows::encoding::{decode, encode};
use crate::store::{MemoryStore, View};
use crate::version;
use corndogs_fuzzing::{Input, fuzz_target};

mod seeds;

fuzz_target!(
    /// Commands with any content.
    log_commands,
    1000,
    seeds::commands,
    commands_run
);
fuzz_target!(
    /// Stored idempotency outcomes and schedules.
    remembered_outcome,
    20_000,
    seeds::outcomes,
    outcome_run
);

const S: i64 = 1_000_000_000;
const START_NS: i64 = 1_700_000_000 * S;

/// Applies the commands at the newest cluster version, and at the first, which lacks the later features.
fn commands_run(bytes: &[u8]) {
    for version in [version::NEWEST, version::FIRST] {
        apply_commands(bytes, version);
    }
}

/// Applies each command in its own entry, some time after the one before.
fn apply_commands(bytes: &[u8], version: u32) {
    let mut input = Input::new(bytes);
    let mut now_ns = START_NS;
    let mut store = MemoryStore::new();
    let mut index = 1;
    let first = LogEntry {
        now: Some(Now::from_ns(now_ns)),
        commands: vec![command(Kind::RaiseVersion(RaiseVersion {
            version,
            ..RaiseVersion::default()
        }))],
        ..LogEntry::default()
    };
    let position = Position {
        index,
        ..Position::default()
    };
    apply(&mut store, first, position).unwrap();
    while !input.is_empty() {
        now_ns = match input.byte() {
            255 => input.number(),
            seconds => now_ns.saturating_add(i64::from(seconds) * S),
        };
        let Ok(mut command) = Command::decode(input.chunk()) else {
            continue;
        };
        index += 1;
        make_uuids_new(&mut command, index);
        // A tick advances its schedule even if its task is rejected.
        let is_tick = matches!(command.kind, Some(Kind::Tick(_)));
        let entry = LogEntry {
            now: Some(Now::from_ns(now_ns)),
            commands: vec![command],
            ..LogEntry::default()
        };
        let position = Position {
            index,
            ..Position::default()
        };
        // Due tasks become claimable before the command is applied, even if it is rejected.
        let mut alone = store.clone();
        let mut again = store.clone();
        let empty = LogEntry {
            commands: Vec::new(),
            ..entry.clone()
        };
        apply(&mut alone, empty, position.clone()).unwrap();
        let outcomes = apply(&mut store, entry.clone(), position.clone()).unwrap();
        assert_eq!(apply(&mut again, entry, position).unwrap(), outcomes);
        assert!(again == store, "the same entry produced a different state");
        if matches!(outcomes[..], [Outcome::Refused(_)]) && !is_tick {
            assert_eq!(store.header().totals, alone.header().totals);
            assert!(store.live_tasks().eq(alone.live_tasks()));
        }
        let is_malformed = matches!(
            outcomes[..],
            [Outcome::Refused(Rejection::Malformed { .. })]
        );
        if is_malformed && !is_tick {
            assert!(store == alone, "a rejected command changed the state");
        }
        if let Some(outcome) = outcomes
            .first()
            .filter(|outcome| outcome.needs_idempotency_record())
        {
            decode::<Outcome>("test", &encode(outcome).unwrap()).unwrap();
        }
    }
}

/// Makes server-generated uuids unique, as the server's clock does. The state machine relies on that and doesn't look them up.
fn make_uuids_new(command: &mut Command, index: u64) {
    let submits: Vec<&mut durable::Submit> = match &mut command.kind {
        Some(Kind::Submit(submit)) => vec![submit],
        Some(Kind::SubmitTasks(batch)) => batch.tasks.iter_mut().collect(),
        Some(Kind::Complete(complete)) => {
            let further = complete.further_tasks.iter_mut();
            further.chain(&mut complete.next_task).collect()
        }
        Some(Kind::SendMessage(send)) => send.submit.iter_mut().collect(),
        Some(Kind::Suspend(suspend)) => suspend
            .waits
            .iter_mut()
            .flat_map(|wait| &mut wait.child)
            .collect(),
        Some(Kind::CompleteTasks(batch)) => {
            let tasks = batch.tasks.iter_mut();
            tasks.flat_map(|complete| &mut complete.next_task).collect()
        }
        _ => Vec::new(),
    };
    for (submit, number) in submits.into_iter().zip(0..) {
        if !submit.client_uuid && submit.uuid.len() == 16 {
            let uuid = uuid::Uuid::from_u64_pair(index, number);
            submit.uuid = bytes_of(uuid);
        }
    }
}

fn outcome_run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let is_schedule = input.byte() == 1;
    let bytes = Bytes::copy_from_slice(input.rest());
    if is_schedule {
        if let Ok(read) = schedule::decode(&bytes) {
            let again = schedule::decode(&read.encode_to_vec().into()).unwrap();
            assert_eq!(again, read);
        }
        return;
    }
    let Ok(outcome) = decode::<Outcome>("test", &bytes) else {
        return;
    };
    let again = encode(&outcome).unwrap();
    assert_eq!(decode::<Outcome>("test", &again).unwrap(), outcome);
}
