//! Routes gRPC requests to their handlers.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::http::{Request as HttpRequest, Response as HttpResponse};
use tonic::codegen::{Body as HttpBody, StdError};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, ServerStreamingService};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::raw_codec::{CallFn, CallFuture, CallHandler, RawCodec, Reply, ReplyStream};
use super::routes::{Calls, answer};
use super::tasks::work;
use super::unary_framing;
use super::wire::status::with_short_message;
use crate::proto::v1alpha1::{WorkRequest, WorkResponse};

/// The path prefix of the task service's methods.
const CORNDOGS_SERVICE_PREFIX: &str = "/corndogs.v1alpha1.CorndogsService/";
/// The path prefix of the methods whose messages can contain tasks.
const TASK_PATH_PREFIX: &str = "/corndogs.v1alpha1.";
/// The path of the only client-streaming method.
const WORK_PATH: &str = "/corndogs.v1alpha1.CorndogsService/Work";
/// The maximum request size for other services; the same as tonic's default.
const DEFAULT_MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Serves the public API to gRPC clients.
#[derive(Clone)]
pub struct GrpcRouter {
    /// The call handlers.
    pub calls: Arc<Calls>,
    /// The maximum size of a request that contains tasks, in bytes.
    pub max_message: usize,
}

impl GrpcRouter {
    /// Whether responses for this path may be compressed.
    pub fn is_compressible(path: &str) -> bool {
        path.starts_with(CORNDOGS_SERVICE_PREFIX)
            && matches!(answer(path), Some(CallHandler::One(_)))
    }

    /// Whether this router handles the path.
    pub fn has_route(path: &str) -> bool {
        path == WORK_PATH || answer(path).is_some()
    }

    /// Handles a unary call without gRPC's framing.
    ///
    /// # Errors
    /// If the call fails, or the path is not that of a unary method.
    pub async fn call_unframed(
        &self,
        request: HttpRequest<Bytes>,
    ) -> Result<HttpResponse<Bytes>, Status> {
        let path = request.uri().path();
        let Some(CallHandler::One(call)) = answer(path) else {
            return Err(Status::unimplemented(""));
        };
        let answered = call(self.calls.clone(), Request::from_http(request)).await?;
        let (metadata, reply, extensions) = answered.into_parts();
        let mut response = HttpResponse::new(reply.to_bytes());
        *response.headers_mut() = metadata.into_headers();
        *response.extensions_mut() = extensions;
        Ok(response)
    }

    /// Handles a call.
    pub fn call<B>(
        &self,
        path: &str,
        request: HttpRequest<B>,
    ) -> BoxFuture<'static, Result<HttpResponse<Body>, Infallible>>
    where
        B: HttpBody<Data = Bytes, Error = StdError> + Send + Unpin + 'static,
    {
        let calls = self.calls.clone();
        let max_message = match path.starts_with(TASK_PATH_PREFIX) {
            true => self.max_message,
            false => DEFAULT_MAX_MESSAGE_BYTES,
        };
        if path == WORK_PATH {
            return Box::pin(async move {
                let decoder = ProstCodec::<WorkResponse, WorkRequest>::default().decoder();
                let request = request
                    .map(|body| Streaming::new_request(decoder, body, None, Some(max_message)));
                let opened = work::open(calls.backend.clone(), Request::from_http(request));
                Ok(opened.await.unwrap_or_else(Status::into_http))
            });
        }
        let Some(answer) = answer(path) else {
            return Box::pin(async { Ok(Status::unimplemented("").into_http()) });
        };
        match answer {
            CallHandler::One(call) => {
                let (head, body) = request.into_parts();
                let (metadata, extensions) =
                    (MetadataMap::from_headers(head.headers), head.extensions);
                Box::pin(async move {
                    let answered = match unary_framing::read_message(body, max_message).await {
                        Ok(message) => {
                            call(calls, Request::from_parts(metadata, extensions, message)).await
                        }
                        Err(status) => Err(status),
                    };
                    Ok(match answered {
                        Ok(response) => unary_framing::respond(response),
                        Err(status) => with_short_message(status).into_http(),
                    })
                })
            }
            CallHandler::Stream(call) => Box::pin(async move {
                let mut grpc = Grpc::new(RawCodec)
                    .max_decoding_message_size(max_message)
                    .max_encoding_message_size(usize::MAX);
                Ok(grpc
                    .server_streaming(ServerStreamingCall(calls, call), request)
                    .await)
            }),
        }
    }
}

/// A call that returns a stream of messages.
struct ServerStreamingCall(Arc<Calls>, CallFn<Calls, ReplyStream>);

impl ServerStreamingService<Bytes> for ServerStreamingCall {
    type Response = Reply;
    type ResponseStream = ReplyStream;
    type Future = CallFuture<ReplyStream>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.1(self.0.clone(), request)
    }
}
