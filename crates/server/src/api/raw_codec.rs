//! A codec and handler types that work on raw bytes.
//!
//! tonic's code for a call is generic over the message types, so the generated servers would compile it once for each
//! of about fifty calls.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use prost::Message;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status};

/// The size of gRPC's prefix: a flag and the message's length.
const PREFIX_BYTES: usize = 1 + size_of::<u32>();

/// The future result of a call.
pub type CallFuture<T> = BoxFuture<'static, Result<Response<T>, Status>>;

/// A type-erased response message, which can only be encoded.
pub type Reply = Box<dyn WriteMessage + Send>;

/// A stream of type-erased response messages.
pub type ReplyStream = BoxStream<'static, Result<Reply, Status>>;

/// A function that handles a call on the service `S`.
pub type CallFn<S, T> = fn(Arc<S>, Request<Bytes>) -> CallFuture<T>;

/// The handler of a call.
pub enum CallHandler<S> {
    /// Returns one message.
    One(CallFn<S, Reply>),
    /// Returns a stream of messages.
    Stream(CallFn<S, ReplyStream>),
}

/// Encodes a message through a trait object.
pub trait WriteMessage {
    /// Appends the encoded message.
    fn write(&self, buf: &mut EncodeBuf<'_>) -> Result<(), Status>;

    /// The encoded message.
    fn to_bytes(&self) -> Bytes;

    /// The encoded message with gRPC's prefix.
    fn to_frame(&self) -> Result<Bytes, Status>;
}

impl<M: Message> WriteMessage for M {
    fn write(&self, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let written = self.encode(buf);
        written.map_err(|error| Status::internal(error.to_string()))
    }

    fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    fn to_frame(&self) -> Result<Bytes, Status> {
        let length = u32::try_from(self.encoded_len())
            .map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
        let mut frame = Vec::with_capacity(PREFIX_BYTES + length as usize);
        frame.push(0);
        frame.extend(length.to_be_bytes());
        self.encode_raw(&mut frame);
        Ok(frame.into())
    }
}

/// A response message that its handler has already encoded.
pub struct EncodedMessage {
    frame: Bytes,
}

impl EncodedMessage {
    /// Encodes a message.
    ///
    /// # Errors
    /// If it is too large for gRPC.
    pub fn new(message: &impl Message) -> Result<Self, Status> {
        let frame = message.to_frame()?;
        Ok(Self { frame })
    }
}

impl WriteMessage for EncodedMessage {
    fn write(&self, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buf.put_slice(&self.to_bytes());
        Ok(())
    }

    fn to_bytes(&self) -> Bytes {
        self.frame.slice(PREFIX_BYTES..)
    }

    fn to_frame(&self) -> Result<Bytes, Status> {
        Ok(self.frame.clone())
    }
}

/// Decodes a request's message.
///
/// # Errors
/// If the bytes are not a valid message of this type.
pub fn decode_request<M: Message + Default>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Request::from_parts(metadata, extensions, message))
}

/// Boxes a response message, which is encoded later.
pub fn box_reply(answer: Response<impl WriteMessage + Send + 'static>) -> Response<Reply> {
    answer.map(|message| Box::new(message) as Reply)
}

/// Boxes each message of a response stream.
pub fn box_reply_stream<M: Message + 'static>(
    answer: Response<impl Stream<Item = Result<M, Status>> + Send + 'static>,
) -> Response<ReplyStream> {
    answer.map(|stream| {
        let replies = stream.map(|message| message.map(|message| Box::new(message) as Reply));
        replies.boxed()
    })
}

/// Passes requests through undecoded, and encodes responses of any type.
#[derive(Clone, Copy)]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Reply;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for RawCodec {
    type Item = Reply;
    type Error = Status;

    fn encode(&mut self, reply: Reply, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        reply.write(buf)
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buf.copy_to_bytes(buf.remaining())))
    }
}
