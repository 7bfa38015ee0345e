//! Converts openraft's messages to the peer protocol's and back.

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, VoteRequest, VoteResponse,
};

use crate::now::ClockReading;
use crate::proto::{durable, peer};
use crate::raft::codec::{StoredPayload, log_id_from_proto, log_id_to_proto};
use crate::raft::log_conflict::LeaderLog;
use crate::raft::member_id::MemberId;
use crate::raft::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

/// A peer's message is malformed.
#[derive(Debug, thiserror::Error)]
#[error("malformed peer message: {0}")]
pub struct MalformedMessage(&'static str);

pub fn encode_log_id(log_id: Option<LogId>) -> Option<durable::LogId> {
    log_id.as_ref().map(log_id_to_proto)
}

pub fn decode_log_id(log_id: Option<&durable::LogId>) -> Option<LogId> {
    log_id.map(log_id_from_proto)
}

pub fn encode_vote(vote: &Vote) -> peer::Vote {
    peer::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.node_id.as_u64(),
        committed: vote.committed,
    }
}

pub fn decode_vote(vote: Option<peer::Vote>) -> Result<Vote, MalformedMessage> {
    let vote = vote.ok_or(MalformedMessage("the vote is missing"))?;
    Ok(Vote {
        leader_id: LeaderId {
            term: vote.term,
            node_id: MemberId::from(vote.node_id),
        },
        committed: vote.committed,
    })
}

pub fn encode_append_request(
    request: AppendEntriesRequest<TypeConfig>,
    reading: ClockReading,
) -> peer::AppendRequest {
    let entries = request.entries.iter().map(|entry| peer::Entry {
        log_id: Some(log_id_to_proto(&entry.log_id)),
        payload: StoredPayload::encode(&entry.payload).0,
    });
    peer::AppendRequest {
        vote: Some(encode_vote(&request.vote)),
        prev_log_id: encode_log_id(request.prev_log_id),
        entries: entries.collect(),
        leader_commit: encode_log_id(request.leader_commit),
        now: Some(reading.now),
        had_index: 0,
        lacks_quorum: false,
        cannot_commit: false,
        era: reading.era,
        log_outline: Vec::new(),
        omit_repeated_matches: false,
    }
}

pub fn decode_append_request(
    request: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, MalformedMessage> {
    let entry = |entry: peer::Entry| {
        let log_id = decode_log_id(entry.log_id.as_ref())
            .ok_or(MalformedMessage("an entry has no log id"))?;
        let payload = StoredPayload(entry.payload).decode();
        let payload =
            payload.map_err(|_| MalformedMessage("an entry's payload has an unknown kind"))?;
        Ok(Entry { log_id, payload })
    };
    let entries: Result<Vec<Entry>, MalformedMessage> =
        request.entries.into_iter().map(entry).collect();
    let entries = entries?;
    let prev_log_id = decode_log_id(request.prev_log_id.as_ref());
    let mut next = prev_log_id.map_or(Some(0), |log_id| log_id.index.checked_add(1));
    let follow = entries.iter().all(|entry| {
        let follows = next == Some(entry.log_id.index);
        next = entry.log_id.index.checked_add(1);
        follows
    });
    // Nothing can follow the highest possible index.
    if !follow || next.is_none() {
        return Err(MalformedMessage("the entries are not consecutive"));
    }
    Ok(AppendEntriesRequest {
        vote: decode_vote(request.vote)?,
        prev_log_id,
        entries,
        leader_commit: decode_log_id(request.leader_commit.as_ref()),
    })
}

pub fn encode_log_ids(log_ids: &[LogId]) -> Vec<durable::LogId> {
    log_ids.iter().map(log_id_to_proto).collect()
}

pub(super) fn leader_log_of_append(
    request: &peer::AppendRequest,
) -> Result<LeaderLog, MalformedMessage> {
    let entries = request.entries.iter().map(|entry| &entry.log_id);
    let entries = entries.chain([&request.prev_log_id, &request.leader_commit]);
    decode_leader_log(request.vote, &request.log_outline, entries.flatten())
}

pub(super) fn leader_log_of_snapshot(
    start: &peer::SnapshotStart,
) -> Result<LeaderLog, MalformedMessage> {
    let membership = start.membership.iter().flat_map(|stored| &stored.log_id);
    decode_leader_log(
        start.vote,
        &start.log_outline,
        membership.chain(&start.last_log_id),
    )
}

fn decode_leader_log<'a>(
    vote: Option<peer::Vote>,
    outline: &[durable::LogId],
    entries: impl Iterator<Item = &'a durable::LogId>,
) -> Result<LeaderLog, MalformedMessage> {
    Ok(LeaderLog {
        leader: decode_vote(vote)?.leader_id,
        outline: outline.iter().map(log_id_from_proto).collect(),
        entries: entries.map(log_id_from_proto).collect(),
    })
}

pub fn encode_append_response(result: AppendResult<TypeConfig>) -> peer::AppendResponse {
    use peer::append_response::Result as Out;
    let mut conflict_hint = None;
    let result = match result {
        Ok(matched) => Out::Matched(peer::Matched {
            log_id: encode_log_id(matched),
        }),
        Err(AppendError::Conflict { log_id, hint }) => {
            conflict_hint = hint.map(|hint| peer::ConflictHint {
                log_ids: encode_log_ids(&hint.log_ids),
            });
            Out::Conflict(log_id_to_proto(&log_id))
        }
        Err(AppendError::HigherVote(vote)) => Out::HigherVote(encode_vote(&vote)),
    };
    peer::AppendResponse {
        result: Some(result),
        conflict_hint,
        has_no_waiters: false,
    }
}

pub fn decode_append_response(
    response: peer::AppendResponse,
) -> Result<AppendResult<TypeConfig>, MalformedMessage> {
    use peer::append_response::Result as In;
    Ok(
        match response
            .result
            .ok_or(MalformedMessage("the result is missing"))?
        {
            In::Matched(matched) => Ok(decode_log_id(matched.log_id.as_ref())),
            In::Conflict(log_id) => Err(AppendError::Conflict {
                log_id: log_id_from_proto(&log_id),
                hint: response
                    .conflict_hint
                    .as_ref()
                    .map(decode_conflict_hint)
                    .transpose()?,
            }),
            In::HigherVote(vote) => Err(AppendError::HigherVote(decode_vote(Some(vote))?)),
        },
    )
}

fn decode_conflict_hint(
    hint: &peer::ConflictHint,
) -> Result<ConflictHint<TypeConfig>, MalformedMessage> {
    let indexes = hint.log_ids.iter().map(|log_id| log_id.index);
    // Nothing can follow the highest possible index.
    if !indexes.chain([u64::MAX]).is_sorted_by(|a, b| a < b) {
        return Err(MalformedMessage("the conflict hint is not in order"));
    }
    Ok(ConflictHint::new(
        hint.log_ids.iter().map(log_id_from_proto).collect(),
    ))
}

pub fn encode_vote_request(request: &VoteRequest<TypeConfig>, pre_vote: bool) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(encode_vote(&request.vote)),
        last_log_id: encode_log_id(request.last_log_id),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transfer_from: request.leadership_transfer_from.as_ref().map(encode_vote),
        pre_vote,
    }
}

pub fn decode_vote_request(
    request: peer::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, MalformedMessage> {
    let last_log_id = decode_log_id(request.last_log_id.as_ref());
    let mut vote = VoteRequest::<TypeConfig>::new(decode_vote(request.vote)?, last_log_id);
    let from = request.transfer_from.map(|from| decode_vote(Some(from)));
    vote.leadership_transfer_from = from.transpose()?;
    Ok(vote)
}

pub fn encode_vote_response(response: &VoteResponse<TypeConfig>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(encode_vote(&response.vote)),
        granted: response.vote_granted,
        last_log_id: encode_log_id(response.last_log_id),
    }
}

pub fn decode_vote_response(
    response: peer::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, MalformedMessage> {
    let vote = decode_vote(response.vote)?;
    let last_log_id = decode_log_id(response.last_log_id.as_ref());
    Ok(VoteResponse::new(vote, last_log_id, response.granted))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use openraft::impls::BasicNode;

    use super::*;
    use crate::raft::types::{Commands, Membership, Payload};

    fn log_id(index: u64) -> LogId {
        LogId {
            leader_id: LeaderId {
                term: 3,
                node_id: MemberId::founder(2),
            },
            index,
        }
    }

    fn vote(committed: bool) -> Vote {
        Vote {
            leader_id: LeaderId {
                term: 4,
                node_id: MemberId::new(1, 70_000),
            },
            committed,
        }
    }

    #[test]
    fn appends_come_back_as_they_went() {
        let one = MemberId::founder(1);
        let nodes = BTreeMap::from([(one, BasicNode::new("a:1"))]);
        let members = Membership::new(vec![[one].into()], nodes);
        let payloads = [
            Payload::Blank,
            Payload::Normal(Commands::from_tagged(Bytes::from_static(&[
                Commands::TAG,
                8,
                1,
            ]))),
            Payload::Membership(members.unwrap()),
        ];
        let entries = payloads.into_iter().zip(0..);
        let entries = entries.map(|(payload, index)| Entry {
            log_id: log_id(index),
            payload,
        });
        let request = AppendEntriesRequest {
            vote: vote(true),
            prev_log_id: None,
            entries: entries.collect(),
            leader_commit: Some(log_id(0)),
        };
        let back = decode_append_request(encode_append_request(
            request.clone(),
            ClockReading::default(),
        ))
        .unwrap();
        assert_eq!(back.entries, request.entries);
        assert_eq!(back.vote, request.vote);
        assert_eq!(back.leader_commit, request.leader_commit);
    }

    #[test]
    fn answers_come_back_as_they_went() {
        let conflict = |hint| AppendError::Conflict {
            log_id: log_id(3),
            hint,
        };
        let results: [AppendResult<TypeConfig>; 6] = [
            Ok(None),
            Ok(Some(log_id(0))),
            Err(conflict(None)),
            Err(conflict(Some(ConflictHint::new(Vec::new())))),
            Err(conflict(Some(ConflictHint::new(vec![
                log_id(1),
                log_id(2),
            ])))),
            Err(AppendError::HigherVote(vote(false))),
        ];
        for result in results {
            assert_eq!(
                decode_append_response(encode_append_response(result.clone())).unwrap(),
                result
            );
        }
        let voted = VoteResponse::new(vote(false), Some(log_id(9)), true);
        assert_eq!(
            decode_vote_response(encode_vote_response(&voted)).unwrap(),
            voted
        );
        let mut asked = VoteRequest::new(vote(false), Some(log_id(0)));
        asked.leadership_transfer_from = Some(vote(true));
        assert_eq!(
            decode_vote_request(encode_vote_request(&asked, true)).unwrap(),
            asked
        );
    }

    #[test]
    fn nonsense_is_an_error() {
        assert!(decode_append_request(peer::AppendRequest::default()).is_err());
        assert!(decode_append_response(peer::AppendResponse::default()).is_err());
        assert!(decode_vote_response(peer::VoteResponse::default()).is_err());
        let gap = peer::AppendRequest {
            vote: Some(encode_vote(&vote(true))),
            entries: vec![peer::Entry {
                log_id: encode_log_id(Some(log_id(5))),
                payload: StoredPayload::encode(&Payload::Blank).0,
            }],
            ..peer::AppendRequest::default()
        };
        assert!(decode_append_request(gap).is_err());
        let last = peer::AppendRequest {
            vote: Some(encode_vote(&vote(true))),
            prev_log_id: encode_log_id(Some(log_id(u64::MAX))),
            ..peer::AppendRequest::default()
        };
        assert!(decode_append_request(last).is_err());
    }
}
