//! Encodes the responses of a worker stream. tonic's encoder would keep the buffer of the largest one for as long as the
//! stream lives.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::unfold;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, header};

use crate::api::connect::format::PREFIX_BYTES;
use crate::api::request::deliveries::{Deliveries, Delivery};
use crate::proto::v1alpha1::WorkResponse;

/// A response with the memory of its tasks, or the error that ends the stream.
pub type Outgoing = Result<(WorkResponse, Vec<Delivery>), Status>;

/// Builds the gRPC response, whose body has one chunk for each message.
pub fn respond(messages: mpsc::Receiver<Outgoing>, deliveries: Arc<Deliveries>) -> Response<Body> {
    let frames = unfold(Some((messages, deliveries.clone())), |open| async move {
        let (mut messages, deliveries) = open?;
        Some(match messages.recv().await {
            Some(Ok((message, memory))) => {
                deliveries.add_to_next_chunk(memory);
                (encode(&message), Some((messages, deliveries)))
            }
            Some(Err(status)) => (trailers(&status), None),
            None => (trailers(&Status::ok("")), None),
        })
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, grpc);
    response.extensions_mut().insert(deliveries);
    response
}

fn encode(message: &WorkResponse) -> Result<Frame<Bytes>, Status> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    // A payload has at most 1 GiB, so the length fits.
    frame.put_u32(length as u32);
    let encoded = message.encode(&mut frame);
    encoded.map_err(|error| Status::internal(error.to_string()))?;
    Ok(Frame::data(frame.freeze()))
}

fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}
