//! Fuzz tests of log entries, and of the log ids and memberships in a checkpoint.

use std::collections::BTreeMap;

use bytes::Bytes;
use openraft::impls::BasicNode;

use crate::now::{ClockReading, Now};
use crate::proto::durable::{Command, Origin, RunSchedule, command::Kind};
use crate::raft::codec::{self, StoredPayload, log_id_from_bytes, membership_from_bytes};
use crate::raft::member_id::MemberId;
use crate::raft::types::{Commands, LeaderId, LogId, Membership, Payload, StoredMembership};
use crate::raft::{single_node_position, sync_marker};
use crate::store::rows::Position;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};

fuzz_target!(
    /// The payload of an entry, and the log id and membership of a checkpoint.
    log_record,
    20_000,
    seeds,
    run
);
fuzz_target!(
    /// Commands that a follower forwards: they go into the log without being decoded.
    forwarded_group,
    20_000,
    group_seeds,
    group_run
);

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (what, bytes) = (input.byte(), input.rest());
    let shared = Bytes::copy_from_slice(bytes);
    match what {
        3 => check_payload(&StoredPayload(shared)),
        4 => {
            if let Ok(log_id) = log_id_from_bytes(&shared) {
                let again = codec::log_id_to_bytes(log_id);
                assert_eq!(log_id_from_bytes(&again).unwrap(), log_id);
            }
        }
        5 => {
            if let Ok(stored) = membership_from_bytes(&shared) {
                let again = codec::membership_to_bytes(&stored);
                assert_eq!(membership_from_bytes(&again).unwrap(), stored);
            }
        }
        6 => check_single_node_position(bytes),
        _ => {
            let path = corndogs_fuzzing::scratch_dir().join("log-synced");
            std::fs::write(&path, bytes).unwrap();
            let end = sync_marker::read(&path).unwrap();
            assert!(end == 0 || bytes[4..12] == end.to_be_bytes());
        }
    }
}

fn check_payload(stored: &StoredPayload) {
    let Ok(payload) = stored.decode() else {
        return;
    };
    if let Payload::Normal(commands) = &payload {
        // Commands that can't be decoded stop the node, but must not panic.
        let one_by_one = commands.split().and_then(|(rest, commands)| {
            let commands = commands.into_iter().map(prost::Message::decode);
            let commands = commands.collect::<Result<_, _>>()?;
            Ok(crate::proto::durable::LogEntry { commands, ..rest })
        });
        if let Ok(whole) = commands.decode() {
            assert_eq!(one_by_one, Ok(whole));
        }
        assert_eq!(commands.tagged(), &stored.0);
    }
    assert_eq!(StoredPayload::encode(&payload).decode().unwrap(), payload);
}

/// The position of a restored backup.
fn check_single_node_position(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (node_id, index) = (input.number() as u64, input.number() as u64);
    let position = Position {
        index,
        log_id: Bytes::copy_from_slice(input.chunk()),
        membership: Bytes::copy_from_slice(input.rest()),
    };
    let Ok(alone) = single_node_position(node_id, &position) else {
        return;
    };
    if alone != position {
        let stored = membership_from_bytes(&alone.membership).unwrap();
        assert!(stored.voter_ids().eq([MemberId::founder(node_id)]));
        assert_eq!(
            log_id_from_bytes(&alone.log_id).unwrap().map(|id| id.index),
            Some(alone.index)
        );
    }
}

fn log_id(index: u64) -> LogId {
    let (term, node_id) = (3, MemberId::founder(1));
    let leader_id = LeaderId { term, node_id };
    LogId { leader_id, index }
}

fn membership() -> Membership {
    let [one, two] = [1, 2].map(MemberId::founder);
    let nodes = BTreeMap::from([(one, BasicNode::new("a:1")), (two, BasicNode::new("b:2"))]);
    Membership::new(vec![[one, two].into(), [one].into()], nodes).unwrap()
}

fn seed(what: u8, bytes: &[u8]) -> Vec<u8> {
    let mut seed = InputBuilder::default();
    seed.byte(what).rest(bytes);
    seed.bytes()
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let payloads = [
        Payload::Blank,
        Payload::Normal(commands()),
        Payload::Membership(membership()),
    ];
    for payload in &payloads {
        seeds.push(seed(3, &StoredPayload::encode(payload).0));
    }
    let log_id_bytes = codec::log_id_to_bytes(Some(log_id(7)));
    let stored = StoredMembership::new(Some(log_id(5)), membership());
    let membership_bytes = codec::membership_to_bytes(&stored);
    seeds.push(seed(4, &log_id_bytes));
    seeds.push(seed(5, &membership_bytes));
    let mut alone = InputBuilder::default();
    alone.byte(6).number(1).number(7);
    alone.chunk(&log_id_bytes).rest(&membership_bytes);
    seeds.push(alone.bytes());
    let path = corndogs_fuzzing::scratch_dir().join("log-synced");
    sync_marker::SyncMarker::new(path.clone(), 7)
        .write()
        .unwrap();
    seeds.push(seed(7, &std::fs::read(path).unwrap()));
    seeds
}

fn command() -> Bytes {
    let run = RunSchedule {
        name: "nightly".into(),
        run_ns: 7,
        ..RunSchedule::default()
    };
    Commands::encode_one(&Command {
        kind: Some(Kind::RunSchedule(run)),
        key: None,
        audit_record: None,
    })
}

fn commands() -> Commands {
    let origin = Origin {
        session: 1,
        batch: 2,
        commands: 1,
    };
    Commands::splice(Now::from_ns(7).into(), [command()].iter(), vec![origin])
}

fn group_run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let now = ClockReading::from(Now::from_ns(input.number()));
    let forwarded = Bytes::copy_from_slice(input.rest());
    let own = command();
    // Only complete commands are accepted.
    let Some(count) = Commands::count(&forwarded) else {
        return;
    };
    let commands = Commands::splice(now, [forwarded.clone(), own.clone()].iter(), Vec::new());
    let Ok(entry) = commands.decode() else {
        // A forwarded command is malformed, so decoding must also fail without this node's own command.
        assert!(
            Commands::splice(now, [forwarded].iter(), Vec::new())
                .decode()
                .is_err()
        );
        return;
    };
    assert_eq!(entry.commands.len() as u32, count + 1);
    assert_eq!(entry.commands.last().map(Commands::encode_one), Some(own));
    assert_eq!(entry.now, Some(now.now));
}

fn group_seeds() -> Vec<Vec<u8>> {
    let mut seed = InputBuilder::default();
    seed.number(5).rest(&command()).rest(&command());
    vec![seed.bytes()]
}
