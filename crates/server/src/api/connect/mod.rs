//! Calls by HTTP and JSON, by the Connect protocol (<https://connectrpc.com/docs/protocol>).
//!
//! `POST /corndogs.v1alpha1.CorndogsService/SubmitTask` with `application/json` or `application/proto` becomes a gRPC call to the
//! same services: it has the same checks, limits and effects. So does a stream, message by message.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use prost_reflect::MethodDescriptor;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::{Code, Status};

mod codec;
pub mod format;
pub mod frames;
mod headers;
mod refusals;
mod streams;
#[cfg(test)]
mod tests;

use super::entries::RequestLimits;
use super::entries::wire::Count;
use super::gzip;
use super::json::POOL;
use codec::{Codec, path};
use format::{MessageFormat, PREFIX_BYTES, framed};
use headers::as_grpc;
pub use refusals::refused;
use refusals::{not_posted, without_format};

/// The longest message of services whose requests are short, as tonic has it.
const MAX_SHORT_BYTES: usize = 4 << 20;
/// What the paths of calls begin with whose messages have tasks in them.
const TASKS: &str = "/corndogs.v1alpha1.";

/// Translates calls.
pub struct Connect {
    methods: BTreeMap<String, MethodDescriptor>,
    limits: Arc<RequestLimits>,
    max_message: usize,
}

impl Connect {
    /// For all public services. Requests have at most `max_message` bytes.
    pub fn new(max_message: usize) -> Self {
        let methods = POOL.services().flat_map(|service| {
            let methods: Vec<MethodDescriptor> = service.methods().collect();
            methods.into_iter().map(|method| (path(&method), method))
        });
        Self {
            methods: methods.collect(),
            limits: RequestLimits::new(),
            max_message,
        }
    }

    /// Counts what comes for a gRPC call.
    pub fn count(&self, path: &str) -> Box<Count> {
        let max_bytes = match path.starts_with(TASKS) {
            true => self.max_message,
            false => self.max_message.min(MAX_SHORT_BYTES),
        };
        Box::new(self.limits.count(path, max_bytes))
    }

    /// Whether a path is that of a call.
    pub fn knows(&self, path: &str) -> bool {
        self.methods.contains_key(path)
    }

    /// Answers a request; `serve` answers gRPC's.
    pub async fn call<B: HttpBody<Data = Bytes> + Send + 'static>(
        &self,
        request: Request<B>,
        serve: impl AsyncFnOnce(Request<Body>) -> Response<Body>,
    ) -> Response<Body>
    where
        B::Error: Into<StdError>,
    {
        let Some(method) = self.methods.get(request.uri().path()) else {
            return refused(&Status::unimplemented("there is no such call"));
        };
        if request.method() != Method::POST {
            return not_posted();
        }
        let codec = |format| Codec::new(method.clone(), format, self.limits.clone());
        if method.is_client_streaming() || method.is_server_streaming() {
            let format = match streams::format(method, &request) {
                Ok(format) => format,
                Err(status) => return refused(&status),
            };
            let count = self.count(request.uri().path());
            return streams::call(request.map(Body::new), codec(format), count, serve).await;
        }
        let Some(format) = MessageFormat::of(request.headers()) else {
            return without_format();
        };
        let codec = codec(format);
        let answered = async {
            let headers = request.headers();
            let is_packed = gzip::is_used(headers, &header::CONTENT_ENCODING)?;
            let takes_packed = gzip::is_accepted(headers, &header::ACCEPT_ENCODING, is_packed);
            let (mut head, body) = request.into_parts();
            let message = self.message(body, is_packed).await?;
            let message = framed(0, &codec.read(message).await?);
            self.count(head.uri.path()).take(&message)?;
            as_grpc(&mut head.headers)?;
            let request = Request::from_parts(head, Body::new(Full::new(message)));
            let answer = GrpcAnswer::read(serve(request).await).await?;
            answer.written(&codec, takes_packed).await
        };
        answered.await.unwrap_or_else(|status| refused(&status))
    }

    /// The one message of a request, unpacked.
    async fn message<B: HttpBody<Data = Bytes>>(
        &self,
        body: B,
        is_packed: bool,
    ) -> Result<Bytes, Status>
    where
        B::Error: Into<StdError>,
    {
        let body = Limited::new(body, self.max_message).collect().await;
        let body = body.map_err(|error| self.incomplete(&*error))?.to_bytes();
        if !is_packed {
            return Ok(body);
        }
        let message = gzip::unpacked(body, self.max_message).await?;
        message.ok_or_else(|| self.too_long())
    }

    fn too_long(&self) -> Status {
        let limit = self.max_message;
        Status::resource_exhausted(format!("the request: at most {limit} bytes"))
    }

    fn incomplete(&self, error: &(dyn std::error::Error + Send + Sync + 'static)) -> Status {
        match error.is::<LengthLimitError>() {
            true => self.too_long(),
            false => Status::invalid_argument(format!("the request is incomplete: {error}")),
        }
    }
}

/// A gRPC answer.
struct GrpcAnswer {
    headers: HeaderMap,
    message: Bytes,
}

impl GrpcAnswer {
    async fn read(response: Response<Body>) -> Result<Self, Status> {
        let (head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers)
            && status.code() != Code::Ok
        {
            return Err(status);
        }
        let body = body.collect().await?;
        let status = body.trailers().and_then(Status::from_header_map);
        if let Some(status) = status
            && status.code() != Code::Ok
        {
            return Err(status);
        }
        let mut message = body.to_bytes();
        if message.len() < PREFIX_BYTES {
            return Err(Status::internal("the answer has no message"));
        }
        Ok(Self {
            headers: head.headers,
            message: message.split_off(PREFIX_BYTES),
        })
    }

    async fn written(self, codec: &Codec, takes_packed: bool) -> Result<Response<Body>, Status> {
        let Self {
            mut headers,
            message,
        } = self;
        let body = codec.write(message).await?;
        headers.insert(header::CONTENT_TYPE, codec.format.name());
        let packed = match takes_packed {
            true => gzip::packed(&body).await,
            false => None,
        };
        if packed.is_some() {
            let gzip = HeaderValue::from_static("gzip");
            headers.insert(header::CONTENT_ENCODING, gzip);
        }
        let mut response = Response::new(Body::new(Full::new(packed.unwrap_or(body))));
        *response.headers_mut() = headers;
        Ok(response)
    }
}
