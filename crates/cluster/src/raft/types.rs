//! openraft's generic types, instantiated for Corndogs.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::RaftTypeConfig;
use openraft::impls::{BasicNode, BoxedErrorSource, InlineBatch, TokioRuntime, leader_id_adv};
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use super::member_id::MemberId;
use crate::now::ClockReading;
use crate::proto::durable;

/// The type configuration of a Corndogs group.
#[derive(Debug, Clone, Copy, Default, Eq, PartialEq, Ord, PartialOrd)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Commands;
    // Outcomes are delivered through `pending_batches`. Raft's response only reports that an entry was applied.
    type R = ();
    type NodeId = MemberId;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = leader_id_adv::LeaderId<u64, MemberId>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<MemberId, BasicNode>;
    type Payload = Payload;
    type Entry = openraft::Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = TokioRuntime;
    type Responder<T>
        = Callback<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// A term and its leader.
pub type LeaderId = leader_id_adv::LeaderId<u64, MemberId>;
/// Identifies a log entry.
pub type LogId = openraft::LogId<LeaderId>;
/// A node's vote for a candidate; `committed` once a quorum has granted it.
pub type Vote = openraft::Vote<LeaderId>;
/// The contents of an entry.
pub type Payload = openraft::EntryPayload<Commands, Membership>;
/// A log entry.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// The members of the cluster.
pub type Membership = openraft::Membership<MemberId, BasicNode>;
/// A membership with the log id of its entry.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;

/// The commands of one log entry, as an encoded `durable::LogEntry`: log, peers and apply share the same bytes.
///
/// The bytes start with the log record's tag, so the log stores them without a copy.
#[derive(Clone, PartialEq, Eq)]
pub struct Commands(Bytes);

/// The number of the field `commands` in `durable::LogEntry`.
const COMMANDS_FIELD: u32 = 2;

impl Commands {
    /// The tag of a log record that holds commands.
    pub const TAG: u8 = 1;

    /// Concatenates already encoded commands, without decoding them.
    pub fn splice<'a>(
        reading: ClockReading,
        commands: impl Iterator<Item = &'a Bytes> + Clone,
        origins: Vec<durable::Origin>,
    ) -> Self {
        let rest = durable::LogEntry {
            now: Some(reading.now),
            commands: Vec::new(),
            origins,
            era: reading.era,
        };
        let commands_len: usize = commands.clone().map(Bytes::len).sum();
        let mut bytes = BytesMut::with_capacity(1 + commands_len + rest.encoded_len());
        bytes.put_u8(Self::TAG);
        for command in commands {
            bytes.put_slice(command);
        }
        // A `BytesMut` grows as needed, so encoding can't run out of capacity. Protobuf allows fields in any order.
        rest.encode_raw(&mut bytes);
        Self(bytes.freeze())
    }

    /// Encodes one command as a field of a log entry.
    pub fn encode_one(command: &durable::Command) -> Bytes {
        let mut bytes = BytesMut::with_capacity(command.encoded_len() + 8);
        encoding::message::encode(COMMANDS_FIELD, command, &mut bytes);
        bytes.freeze()
    }

    /// Encodes several commands, each as a field of a log entry.
    pub fn encode_all(commands: &[durable::Command]) -> Bytes {
        let length: usize = commands.iter().map(|one| one.encoded_len() + 8).sum();
        let mut bytes = BytesMut::with_capacity(length);
        encoding::message::encode_repeated(COMMANDS_FIELD, commands, &mut bytes);
        bytes.freeze()
    }

    /// Counts commands that [`Commands::encode_one`] has encoded; none if the bytes hold anything else.
    pub fn count(mut commands: &[u8]) -> Option<u32> {
        let mut count = 0u32;
        while !commands.is_empty() {
            let (field, wire_type) = encoding::decode_key(&mut commands).ok()?;
            if (field, wire_type) != (COMMANDS_FIELD, WireType::LengthDelimited) {
                return None;
            }
            let length = usize::try_from(encoding::decode_varint(&mut commands).ok()?).ok()?;
            commands = commands.get(length..)?;
            count = count.checked_add(1)?;
        }
        Some(count)
    }

    /// Decodes commands that [`Commands::encode_one`] has encoded, up to the first malformed one.
    pub fn decode_each(mut commands: Bytes) -> impl Iterator<Item = durable::Command> {
        std::iter::from_fn(move || {
            encoding::decode_key(Some(&mut commands).filter(|rest| !rest.is_empty())?).ok()?;
            durable::Command::decode_length_delimited(&mut commands).ok()
        })
    }

    /// Wraps the bytes of a log record that begins with [`Commands::TAG`].
    pub fn from_tagged(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// A placeholder for commands that are read from the log only when they are applied.
    pub(super) fn deferred() -> Self {
        Self(Bytes::new())
    }

    /// Whether this is [`Commands::deferred`], which alone has no tag.
    pub(super) fn is_deferred(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes of the log record.
    pub fn tagged(&self) -> &Bytes {
        &self.0
    }

    /// Decodes the commands; payloads share its bytes.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(&self) -> Result<durable::LogEntry, DecodeError> {
        durable::LogEntry::decode(self.untagged())
    }

    /// Decodes all fields except the commands, which are returned still encoded.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn split(&self) -> Result<(durable::LogEntry, Vec<Bytes>), DecodeError> {
        let (mut rest, mut commands) = (durable::LogEntry::default(), Vec::new());
        let mut bytes = self.untagged();
        while !bytes.is_empty() {
            let (field, wire_type) = encoding::decode_key(&mut bytes)?;
            let context = DecodeContext::default();
            match field {
                COMMANDS_FIELD => {
                    encoding::bytes::merge_repeated(wire_type, &mut commands, &mut bytes, context)?;
                }
                _ => rest.merge_field(field, wire_type, &mut bytes, context)?,
            }
        }
        Ok((rest, commands))
    }

    fn untagged(&self) -> Bytes {
        self.0.slice(1.min(self.0.len())..)
    }
}

impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Commands({} bytes)", self.0.len())
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Calls a function with the result, without an async task to wait for it.
pub struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    /// Calls `on_complete` with the result.
    pub fn new(on_complete: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(on_complete))
    }
}

impl<T> Responder<TypeConfig, T> for Callback<T>
where
    T: openraft::OptionalSend + 'static,
{
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// openraft's response to a proposal.
pub type WriteResult = ClientWriteResult<TypeConfig>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_counted_if_they_are_whole() {
        let command = Commands::encode_one(&durable::Command::default());
        let two = [&command[..], &command[..]].concat();
        assert_eq!(Commands::count(b""), Some(0));
        assert_eq!(Commands::count(&two), Some(2));
        assert_eq!(Commands::count(&two[..two.len() - 1]), None);
        // The field `now`, a command longer than the bytes, and a command without a length.
        for wrong in [&[0x0a, 0][..], &[0x12, 2, 0x62][..], &[0x12][..]] {
            assert_eq!(Commands::count(wrong), None, "{wrong:?}");
        }
    }
}
