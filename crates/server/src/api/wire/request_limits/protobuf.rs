//! Counts entries in protobuf's wire format (<https://protobuf.dev/programming-guides/encoding/>), regardless of how
//! the input is split into chunks.
//!
//! Malformed messages are left to the decoder, which stops at the same point as this scanner.

use std::sync::Arc;

use tonic::{Code, Status};

use super::{
    MAX_REPEATED_FIELDS, MessageField, RequestLimits, RequestSchema, too_many_entries,
    too_many_fields,
};
use crate::api::wire::reason::Reason;
use crate::api::wire::status::InvalidField;

/// The length of gRPC's message prefix, which holds the compression flag and the message length.
const PREFIX_BYTES: u32 = 5;

/// Messages up to this size are not scanned, because they decode quickly whatever they contain. Their entries are
/// counted after decoding.
const UNCHECKED_MESSAGE_BYTES: usize = 4096;

/// Counts the entries of a call's messages as they arrive.
pub struct RequestChecker {
    limits: Arc<RequestLimits>,
    request: RequestSchema,
    max_bytes: usize,
    code: Code,
    prefix: u64,
    prefix_bytes: u32,
    left: usize,
    message: MessageScanner,
}

impl RequestLimits {
    /// Creates a checker for a call whose messages are limited to `max_bytes` each.
    pub fn checker(self: &Arc<Self>, path: &str, max_bytes: usize) -> RequestChecker {
        RequestChecker {
            limits: self.clone(),
            request: self.schema_for(path),
            max_bytes,
            // Workers interpret RESOURCE_EXHAUSTED on a completion as a full queue, and hold the task until its next
            // task fits. An oversized request would never fit.
            code: match path.ends_with("/CompleteTask") {
                true => Code::InvalidArgument,
                false => Code::ResourceExhausted,
            },
            prefix: 0,
            prefix_bytes: 0,
            left: 0,
            message: MessageScanner::default(),
        }
    }
}

impl RequestChecker {
    /// The maximum size of a message.
    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// The error for a message that exceeds the maximum size.
    pub fn too_large_error(&self, got: &str) -> Status {
        let most = self.max_bytes;
        // Released clients match the prefix "the request: at most".
        let why = format!("the request: at most {most} bytes, got {got}");
        Reason::MessageTooLarge.attach(Status::new(self.code, why))
    }

    /// Scans one complete message, which has no gRPC prefix.
    ///
    /// # Errors
    /// As [`RequestChecker::feed`].
    pub fn check(&mut self, message: &[u8]) -> Result<(), Status> {
        self.prefix = u32::try_from(message.len()).unwrap_or(u32::MAX).into();
        self.begin_message()?;
        self.feed(message)
    }

    /// Scans the next bytes of a call's body.
    ///
    /// # Errors
    /// If a message is too long, or has too many entries.
    pub fn feed(&mut self, mut data: &[u8]) -> Result<(), Status> {
        while let [first, rest @ ..] = data {
            if self.left > 0 {
                let (piece, rest) = data.split_at(self.left.min(data.len()));
                self.message.feed(&self.limits, self.request, piece)?;
                self.left -= piece.len();
                data = rest;
                continue;
            }
            self.prefix = self.prefix << 8 | u64::from(*first);
            self.prefix_bytes += 1;
            data = rest;
            if self.prefix_bytes == PREFIX_BYTES {
                self.begin_message()?;
            }
        }
        Ok(())
    }

    fn begin_message(&mut self) -> Result<(), Status> {
        let (is_compressed, length) = (self.prefix >> 32 != 0, self.prefix as u32 as usize);
        if length > self.max_bytes {
            return Err(self.too_large_error(&length.to_string()));
        }
        (self.prefix, self.prefix_bytes, self.left) = (0, 0, length);
        self.message = MessageScanner::default();
        // A compressed message is counted after decompression.
        self.message.is_over = is_compressed || length <= UNCHECKED_MESSAGE_BYTES;
        Ok(())
    }
}

/// The element that the scanner expects next.
#[derive(Clone, Copy, Default)]
enum ParseState {
    #[default]
    Tag,
    Number,
    /// The length prefix of the field with this number.
    Length(u64),
    Bytes(usize),
}

/// The state of the message being scanned.
#[derive(Default)]
struct MessageScanner {
    next: ParseState,
    /// The bits of the current varint read so far.
    number: u64,
    bits: u32,
    at: usize,
    fields: usize,
    /// The entry counts of the top-level message.
    counts: [usize; MAX_REPEATED_FIELDS],
    /// The open nested messages, innermost last.
    inner: Vec<NestedMessage>,
    /// Whether the rest of the message is skipped.
    is_over: bool,
}

/// A message nested in another.
struct NestedMessage {
    message: usize,
    /// The index of its field in the outer message's type.
    field: usize,
    end: usize,
    counts: [usize; MAX_REPEATED_FIELDS],
}

impl MessageScanner {
    fn feed(
        &mut self,
        limits: &RequestLimits,
        request: RequestSchema,
        mut data: &[u8],
    ) -> Result<(), InvalidField> {
        while let [first, rest @ ..] = data {
            if self.is_over {
                return Ok(());
            }
            if let ParseState::Bytes(left) = self.next {
                let skipped = left.min(data.len());
                self.at += skipped;
                data = data.get(skipped..).unwrap_or_default();
                self.next = match left - skipped {
                    0 => ParseState::Tag,
                    left => ParseState::Bytes(left),
                };
                continue;
            }
            data = rest;
            self.at += 1;
            if self.bits > 63 {
                self.is_over = true;
                return Ok(());
            }
            self.number |= u64::from(first & 0x7f) << self.bits;
            self.bits += 7;
            if first & 0x80 == 0 {
                let number = self.number;
                (self.number, self.bits) = (0, 0);
                self.handle_varint(limits, request, number)?;
            }
        }
        Ok(())
    }

    /// Handles a complete varint.
    fn handle_varint(
        &mut self,
        limits: &RequestLimits,
        request: RequestSchema,
        number: u64,
    ) -> Result<(), InvalidField> {
        match self.next {
            ParseState::Tag => {
                while self.inner.last().is_some_and(|inner| inner.end < self.at) {
                    self.inner.pop();
                }
                self.fields += 1;
                if self.fields > request.most_fields {
                    return Err(too_many_fields(request.most_fields));
                }
                self.count_entry(limits, request, number >> 3)?;
                self.next = match number & 7 {
                    0 => ParseState::Number,
                    1 => ParseState::Bytes(8),
                    2 => ParseState::Length(number >> 3),
                    5 => ParseState::Bytes(4),
                    // Groups are a deprecated protobuf feature, and occur only in unknown fields. Their contents count
                    // as fields of the enclosing message.
                    _ => ParseState::Tag,
                };
            }
            ParseState::Length(field) => {
                self.next = ParseState::Tag;
                let Ok(length) = usize::try_from(number) else {
                    self.is_over = true;
                    return Ok(());
                };
                if length == 0 {
                    return Ok(());
                }
                match self.find_field(limits, request, field) {
                    Some((
                        field,
                        MessageField {
                            inner: Some(inner), ..
                        },
                    )) => self.inner.push(NestedMessage {
                        message: *inner,
                        field,
                        end: self.at.saturating_add(length),
                        counts: [0; MAX_REPEATED_FIELDS],
                    }),
                    _ => self.next = ParseState::Bytes(length),
                }
            }
            ParseState::Number | ParseState::Bytes(_) => self.next = ParseState::Tag,
        }
        Ok(())
    }

    /// Finds a field of the innermost message, and its index in the type.
    fn find_field<'a>(
        &self,
        limits: &'a RequestLimits,
        request: RequestSchema,
        number: u64,
    ) -> Option<(usize, &'a MessageField)> {
        let message = self.inner.last().map(|inner| inner.message);
        let fields = limits.messages.get(message.or(request.message)?)?;
        let mut fields = fields.iter().enumerate();
        fields.find(|(_, field)| field.number == number)
    }

    fn count_entry(
        &mut self,
        limits: &RequestLimits,
        request: RequestSchema,
        number: u64,
    ) -> Result<(), InvalidField> {
        let Some((_, field)) = self.find_field(limits, request, number) else {
            return Ok(());
        };
        let Some((place, most)) = field.limit else {
            return Ok(());
        };
        self.fields += field.weight - 1;
        let counts = self.inner.last_mut().map(|inner| &mut inner.counts);
        let counts = counts.unwrap_or(&mut self.counts);
        let Some(count) = counts.get_mut(place) else {
            return Ok(());
        };
        *count += 1;
        match *count > most {
            true => Err(too_many_entries(
                self.field_path(limits, request, &field.name),
                most,
            )),
            false => Ok(()),
        }
    }

    /// The path of a field of the innermost message, such as `tasks[3].metadata`.
    fn field_path(&self, limits: &RequestLimits, request: RequestSchema, name: &str) -> String {
        let (mut path, mut message) = (String::new(), request.message);
        let mut counts = &self.counts;
        for inner in &self.inner {
            let field = message.and_then(|message| limits.messages.get(message)?.get(inner.field));
            if let Some(field) = field {
                path.push_str(&field.name);
                let count = field.limit.and_then(|(place, _)| counts.get(place));
                if let Some(count) = count {
                    path.push_str(&format!("[{}]", count.saturating_sub(1)));
                }
                path.push('.');
            }
            (message, counts) = (Some(inner.message), &inner.counts);
        }
        path + name
    }
}
