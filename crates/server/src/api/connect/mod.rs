//! The HTTP/JSON API, which uses the Connect protocol (<https://connectrpc.com/docs/protocol>).
//!
//! `POST /corndogs.v1alpha1.CorndogsService/SubmitTask` with `application/json` or `application/proto` runs the
//! same handler as the gRPC call, so it has the same checks, limits and effects. Streams are translated to gRPC, message
//! by message.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use prost_reflect::MethodDescriptor;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, Version, header};
use tonic::codegen::{Body as HttpBody, StdError};

mod codec;
mod errors;
pub mod format;
pub mod frames;
mod generated_json;
mod headers;
mod streams;
#[cfg(test)]
mod tests;

use super::wire::gzip;
use super::wire::json::DESCRIPTOR_POOL;
use super::wire::reason::Reason;
use super::wire::request_limits::RequestLimits;
use super::wire::request_limits::protobuf::RequestChecker;
use codec::{Codec, method_path};
pub use errors::error_response;
use errors::{method_not_allowed, unsupported_media_type};
use format::MessageFormat;
use headers::convert_timeout;

/// The maximum message size for services with small requests; the same as tonic's default.
const DEFAULT_MAX_MESSAGE_BYTES: usize = 4 << 20;
/// The path prefix of the methods whose messages can contain tasks.
const TASK_PATH_PREFIX: &str = "/corndogs.v1alpha1.";

/// Serves Connect calls with the handlers of the gRPC services.
pub struct ConnectAdapter {
    methods: BTreeMap<String, MethodDescriptor>,
    limits: Arc<RequestLimits>,
    max_message: usize,
}

impl ConnectAdapter {
    /// Creates an adapter for all public services. Requests are limited to `max_message` bytes.
    pub fn new(max_message: usize) -> Self {
        let methods = DESCRIPTOR_POOL.services().flat_map(|service| {
            let methods: Vec<MethodDescriptor> = service.methods().collect();
            methods
                .into_iter()
                .map(|method| (method_path(&method), method))
        });
        Self {
            methods: methods.collect(),
            limits: RequestLimits::new(),
            max_message,
        }
    }

    /// Creates the checker that enforces the request limits of a gRPC call.
    pub fn request_checker(&self, path: &str) -> Box<RequestChecker> {
        let max_bytes = match path.starts_with(TASK_PATH_PREFIX) {
            true => self.max_message,
            false => self.max_message.min(DEFAULT_MAX_MESSAGE_BYTES),
        };
        Box::new(self.limits.checker(path, max_bytes))
    }

    /// Whether a path belongs to a known method.
    pub fn has_route(&self, path: &str) -> bool {
        self.methods.contains_key(path)
    }

    /// Handles a Connect request. `unary` handles one protobuf message, and `streaming` a translated gRPC request.
    pub async fn call<B: HttpBody<Data = Bytes> + Send + 'static>(
        &self,
        request: Request<B>,
        unary: impl AsyncFnOnce(Request<Bytes>) -> Result<Response<Bytes>, Status>,
        streaming: impl AsyncFnOnce(Request<Body>) -> Response<Body>,
    ) -> Response<Body>
    where
        B::Error: Into<StdError>,
    {
        let Some(method) = self.methods.get(request.uri().path()) else {
            return error_response(&Status::unimplemented(
                "unknown method; see docs/reference/api.md",
            ));
        };
        if request.method() != Method::POST {
            return method_not_allowed();
        }
        let codec = |format| Codec::new(method.clone(), format, self.limits.clone());
        if method.is_client_streaming() || method.is_server_streaming() {
            let Some(format) = MessageFormat::from_stream_headers(request.headers()) else {
                return streams::reject_content_type(request.headers());
            };
            if method.is_client_streaming() && request.version() != Version::HTTP_2 {
                return streams::reject_http_1(codec(format));
            }
            let count = self.request_checker(request.uri().path());
            let call = streams::call(request.map(Body::new), codec(format), count, streaming);
            // Every unary call would otherwise allocate and copy the space for this large future.
            return Box::pin(call).await;
        }
        let Some(format) = MessageFormat::from_unary_headers(request.headers()) else {
            return unsupported_media_type();
        };
        let codec = codec(format);
        let answered = async {
            let headers = request.headers();
            let is_packed = gzip::is_used(headers, &header::CONTENT_ENCODING)?;
            let takes_packed = gzip::is_accepted(headers, &header::ACCEPT_ENCODING, is_packed);
            let (mut head, body) = request.into_parts();
            let message = self.read_message(body, is_packed).await?;
            let message = codec.decode_request(message).await?;
            self.request_checker(head.uri.path()).check(&message)?;
            convert_timeout(&mut head.headers)?;
            let response = unary(Request::from_parts(head, message)).await?;
            unary_response(response, &codec, takes_packed).await
        };
        answered
            .await
            .unwrap_or_else(|status| error_response(&status))
    }

    /// Reads and decompresses the message of a unary request.
    async fn read_message<B: HttpBody<Data = Bytes>>(
        &self,
        body: B,
        is_packed: bool,
    ) -> Result<Bytes, Status>
    where
        B::Error: Into<StdError>,
    {
        let body = Limited::new(body, self.max_message).collect().await;
        let body = body.map_err(|error| self.body_error(&*error))?.to_bytes();
        if !is_packed {
            return Ok(body);
        }
        let message = gzip::decompress(body, self.max_message).await?;
        message.ok_or_else(|| self.too_large_error())
    }

    fn too_large_error(&self) -> Status {
        let limit = self.max_message;
        // Released clients match the prefix "the request: at most".
        let status = Status::resource_exhausted(format!("the request: at most {limit} bytes"));
        Reason::MessageTooLarge.attach(status)
    }

    fn body_error(&self, error: &(dyn std::error::Error + Send + Sync + 'static)) -> Status {
        match error.is::<LengthLimitError>() {
            true => self.too_large_error(),
            false => Status::invalid_argument(format!("the request is incomplete: {error}")),
        }
    }
}

/// Converts a handler's response to the client's format.
async fn unary_response(
    response: Response<Bytes>,
    codec: &Codec,
    takes_packed: bool,
) -> Result<Response<Body>, Status> {
    let (mut head, message) = response.into_parts();
    let body = codec.encode_response(message).await?;
    let content_type = codec.format.content_type();
    head.headers.insert(header::CONTENT_TYPE, content_type);
    let packed = match takes_packed {
        true => gzip::compress(&body).await,
        false => None,
    };
    if packed.is_some() {
        let gzip = HeaderValue::from_static("gzip");
        head.headers.insert(header::CONTENT_ENCODING, gzip);
    }
    let body = Body::new(Full::new(packed.unwrap_or(body)));
    Ok(Response::from_parts(head, body))
}
