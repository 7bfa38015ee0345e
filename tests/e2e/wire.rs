//! gRPC over a plain HTTP/2 client, for input that no correct client sends.

use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, Request};
use prost::Message;
use tokio::net::TcpStream;
use tonic::Code;

/// The path of a call.
pub fn path(call: &str) -> String {
    format!("/corndogs.v1alpha1.CorndogsService/{call}")
}

/// A gRPC frame: not compressed, with the length of these bytes.
pub fn framed(message: &[u8]) -> Bytes {
    prefixed(0, u32::try_from(message.len()).unwrap(), message)
}

/// A gRPC frame with any prefix.
pub fn prefixed(compressed: u8, length: u32, message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_u8(compressed);
    bytes.put_u32(length);
    bytes.put_slice(message);
    bytes.freeze()
}

/// A frame with a valid message.
pub fn encoded(message: &impl Message) -> Bytes {
    framed(&message.encode_to_vec())
}

/// One HTTP/2 connection.
pub struct Wire {
    requests: SendRequest<Bytes>,
}

/// The response: the gRPC code, if there was one, and the body.
#[derive(Debug)]
pub struct Answer {
    pub http: u16,
    pub code: Option<Code>,
    pub body: Bytes,
}

impl Wire {
    pub async fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).await.unwrap()
    }

    pub async fn try_connect(address: SocketAddr) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let stream = TcpStream::connect(address).await?;
        let (requests, connection) = h2::client::handshake(stream).await?;
        // The calls report the connection's errors.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { requests })
    }

    /// Returns once the server has closed the connection.
    pub async fn closed(&mut self) {
        while poll_fn(|cx| self.requests.poll_ready(cx)).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends a call's headers; the caller sends the body.
    pub async fn open(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let mut requests = self.requests.clone().ready().await?;
        let mut request = Request::post(format!("http://localhost{path}"));
        let content_type = [("content-type", "application/grpc"), ("te", "trailers")];
        for (name, value) in content_type
            .iter()
            .filter(|(name, _)| !headers.iter().any(|(given, _)| given == name))
        {
            request = request.header(*name, *value);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        requests.send_request(request.body(()).unwrap(), false)
    }

    /// Makes one call with this body.
    pub async fn call(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, h2::Error> {
        let (answer, mut stream) = self.open(path, headers).await?;
        // If the server has refused the call already, it accepts no body.
        let _ = stream.send_data(body, true);
        finish(answer).await
    }
}

/// Reads a response to its end.
pub async fn finish(answer: ResponseFuture) -> Result<Answer, h2::Error> {
    let (head, mut stream) = answer.await?.into_parts();
    let mut body = BytesMut::new();
    while let Some(data) = stream.data().await {
        let data = data?;
        stream.flow_control().release_capacity(data.len())?;
        body.put(data);
    }
    let trailers = stream.trailers().await?.unwrap_or_default();
    let code = status(&trailers).or_else(|| status(&head.headers));
    Ok(Answer {
        http: head.status.as_u16(),
        code,
        body: body.freeze(),
    })
}

fn status(headers: &HeaderMap) -> Option<Code> {
    Some(Code::from_bytes(headers.get("grpc-status")?.as_bytes()))
}
