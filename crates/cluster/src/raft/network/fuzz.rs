//! Fuzz tests of the peer protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Code, Request};
use uuid::Uuid;

use super::gate::{Gate, SameCluster};
use super::handshake::{members_from_proto, members_to_proto};
use super::headers::{
    CLUSTER_KEY, FROM_KEY, GROUP, GROUP_KEY, PROCESS_KEY, PROTOCOL, PROTOCOL_KEY, TO_KEY, sender,
};
use super::peers::Peers;
use super::{snapshot_receiver, wire};
use crate::now::{ClockReading, Now};
use crate::proto::{durable, peer};
use crate::raft::codec::{StoredPayload, membership_to_bytes};
use crate::raft::types::Payload;
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};

fuzz_target!(
    /// Peer protocol messages must be rejected, or decoded and re-encoded unchanged.
    peer_message,
    40_000,
    seeds,
    run
);
fuzz_target!(
    /// The metadata that decides whether a peer may call this node.
    peer_metadata,
    10_000,
    metadata_seeds,
    metadata_run
);

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    match input.byte() {
        0 => check_message(input.rest(), check_append),
        1 => check_message(input.rest(), |response: peer::AppendResponse| {
            if let Ok(result) = wire::decode_append_response(response) {
                let again = wire::encode_append_response(result.clone());
                assert_eq!(wire::decode_append_response(again).unwrap(), result);
            }
        }),
        2 => check_message(input.rest(), |request: peer::VoteRequest| {
            let pre_vote = request.pre_vote;
            if let Ok(asked) = wire::decode_vote_request(request) {
                let again = wire::encode_vote_request(&asked, pre_vote);
                assert_eq!(again.pre_vote, pre_vote);
                assert_eq!(wire::decode_vote_request(again).unwrap(), asked);
            }
        }),
        3 => check_message(input.rest(), |response: peer::VoteResponse| {
            if let Ok(voted) = wire::decode_vote_response(response) {
                assert_eq!(
                    wire::decode_vote_response(wire::encode_vote_response(&voted)).unwrap(),
                    voted
                );
            }
        }),
        4 => check_message(input.rest(), |chunk: peer::SnapshotChunk| {
            let Some(peer::snapshot_chunk::Part::Start(start)) = chunk.part else {
                return;
            };
            if let Ok(meta) = snapshot_receiver::decode_meta(&start) {
                membership_to_bytes(&meta.last_membership);
            }
        }),
        5 => check_message(input.rest(), |greeting: peer::GreetRequest| {
            let members = members_from_proto(greeting.members);
            assert_eq!(members_from_proto(members_to_proto(&members)), members);
        }),
        6 => check_message(input.rest(), |forward: peer::ForwardRequest| {
            let request = super::forward::forward_request(
                forward.origin.unwrap_or_default(),
                forward.commands.clone(),
                forward.term,
            );
            assert_eq!(request.commands, forward.commands);
        }),
        _ => check_message(input.rest(), |_: peer::WaitRequest| {}),
    }
}

/// Passes a message to `check` if it can be decoded. Encoding it again must lose nothing.
fn check_message<M: Message + Default + Clone + PartialEq>(bytes: &[u8], check: impl Fn(M)) {
    let Ok(message) = M::decode(bytes) else {
        return;
    };
    assert!(M::decode(&message.encode_to_vec()[..]).unwrap() == message);
    check(message);
}

fn check_append(request: peer::AppendRequest) {
    let now = request.now.unwrap_or_default();
    let Ok(read) = wire::decode_append_request(request) else {
        return;
    };
    let mut next = read
        .prev_log_id
        .map_or(Some(0), |id| id.index.checked_add(1));
    for entry in &read.entries {
        assert_eq!(Some(entry.log_id.index), next);
        next = entry.log_id.index.checked_add(1);
    }
    let sent = wire::encode_append_request(read.clone(), ClockReading { now, era: 5 });
    assert_eq!((sent.now, sent.era), (Some(now), 5));
    let again = wire::decode_append_request(sent).unwrap();
    assert_eq!(again.entries, read.entries);
    assert_eq!(
        (again.vote, again.prev_log_id, again.leader_commit),
        (read.vote, read.prev_log_id, read.leader_commit)
    );
}

fn seed(what: u8, message: &impl Message) -> Vec<u8> {
    let mut seed = InputBuilder::default();
    seed.byte(what).rest(&message.encode_to_vec());
    seed.bytes()
}

fn log_id(index: u64) -> durable::LogId {
    let (term, node_id) = (3, 1);
    durable::LogId {
        term,
        node_id,
        index,
    }
}

fn vote() -> peer::Vote {
    peer::Vote {
        term: 3,
        node_id: 1,
        committed: true,
    }
}

fn append_seeds() -> Vec<Vec<u8>> {
    use peer::append_response::Result as Appended;
    let entry = |index| peer::Entry {
        log_id: Some(log_id(index)),
        payload: StoredPayload::encode(&Payload::Blank).0,
    };
    let append = peer::AppendRequest {
        vote: Some(vote()),
        prev_log_id: Some(log_id(4)),
        entries: vec![entry(5), entry(6)],
        leader_commit: Some(log_id(4)),
        now: Some(Now {
            wall_ns: 7,
            steady_ns: 8,
        }),
        had_index: 3,
        lacks_quorum: true,
        cannot_commit: true,
        era: 9,
        log_outline: vec![log_id(0), log_id(6)],
        omit_repeated_matches: true,
    };
    let first = peer::AppendRequest {
        prev_log_id: None,
        entries: vec![entry(0)],
        ..append.clone()
    };
    let results = [
        Appended::Matched(peer::Matched {
            log_id: Some(log_id(6)),
        }),
        Appended::Conflict(log_id(6)),
        Appended::HigherVote(vote()),
    ];
    let mut seeds = vec![seed(0, &append), seed(0, &first)];
    for result in results {
        let result = Some(result);
        let conflict_hint = Some(peer::ConflictHint {
            log_ids: vec![log_id(2), log_id(5)],
        });
        seeds.push(seed(
            1,
            &peer::AppendResponse {
                result,
                conflict_hint,
                has_no_waiters: true,
            },
        ));
    }
    seeds
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = append_seeds();
    let ask = peer::VoteRequest {
        vote: Some(vote()),
        last_log_id: Some(log_id(6)),
        leadership_transfer: true,
        transfer_from: Some(vote()),
        pre_vote: true,
    };
    seeds.push(seed(2, &ask));
    let voted = peer::VoteResponse {
        vote: Some(vote()),
        granted: true,
        last_log_id: Some(log_id(6)),
    };
    seeds.push(seed(3, &voted));
    let members = vec![durable::Member {
        id: 1,
        address: "a:1".into(),
    }];
    let membership = durable::Membership {
        voters: vec![durable::VoterSet { ids: vec![1] }],
        members: members.clone(),
        log_id: Some(log_id(1)),
    };
    let start = peer::SnapshotStart {
        vote: Some(vote()),
        last_log_id: Some(log_id(6)),
        membership: Some(membership),
        file_bytes: 100,
        file_id: 7,
        offset: 50,
        asks: false,
        log_outline: vec![log_id(0), log_id(6)],
    };
    let part = Some(peer::snapshot_chunk::Part::Start(start));
    seeds.push(seed(4, &peer::SnapshotChunk { part }));
    seeds.push(seed(
        5,
        &peer::GreetRequest {
            from: 1,
            members,
            is_probe: false,
        },
    ));
    let forward = super::forward::forward_request(
        durable::Origin::default(),
        Bytes::from_static(b"commands"),
        3,
    );
    seeds.push(seed(6, &forward));
    seeds.push(seed(7, &peer::WaitRequest::default()));
    seeds
}

const CLUSTER_ID: Uuid = Uuid::from_u128(7);
const KEYS: [&str; 6] = [
    PROTOCOL_KEY,
    GROUP_KEY,
    FROM_KEY,
    TO_KEY,
    CLUSTER_KEY,
    PROCESS_KEY,
];

fn metadata_run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut metadata = MetadataMap::new();
    while !input.is_empty() {
        let key = KEYS[usize::from(input.byte()) % KEYS.len()];
        if let Ok(value) = MetadataValue::try_from(input.chunk()) {
            metadata.append(MetadataKey::from_static(key), value);
        }
    }
    let peers = Peers::new(2, BTreeMap::new(), None);
    peers.join(CLUSTER_ID, 0);
    let mut request = Request::new(());
    *request.metadata_mut() = metadata.clone();
    let said = |key| metadata.get(key).map(|value| value.as_bytes().to_vec());
    let is = |key, expected: &str| said(key) == Some(expected.as_bytes().to_vec());
    sender(&metadata);
    match Gate::new(peers).call(request) {
        Ok(passed) => {
            assert!(is(PROTOCOL_KEY, PROTOCOL) && is(GROUP_KEY, GROUP));
            assert!(
                !is(FROM_KEY, "2")
                    && (said(TO_KEY).is_none()
                        || !metadata
                            .get(TO_KEY)
                            .is_some_and(|to| to.to_str().is_ok_and(|to| to != "2")))
            );
            if passed.extensions().get::<SameCluster>().is_some() {
                assert!(is(CLUSTER_KEY, &CLUSTER_ID.to_string()));
            }
        }
        Err(status) => assert_eq!(status.code(), Code::FailedPrecondition),
    }
}

fn metadata_seeds() -> Vec<Vec<u8>> {
    let cluster = CLUSTER_ID.to_string();
    let all = [PROTOCOL, GROUP, "1", "2", &cluster, "5"];
    [6, 5, 4, 2]
        .map(|count| {
            let mut seed = InputBuilder::default();
            for (key, value) in all.iter().enumerate().take(count) {
                seed.byte(key as u8).chunk(value.as_bytes());
            }
            seed.bytes()
        })
        .into()
}
