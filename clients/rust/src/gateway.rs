//! Converts the HTTP status of a gateway's response to a gRPC status.

use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::error::rejection;

/// A connection that may lead through a gateway. tonic alone would decode an error page as a message.
#[derive(Clone)]
pub struct GatewayChannel(pub Channel);

impl Service<http::Request<Body>> for GatewayChannel {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async {
            let mut response = response.await?;
            if !response.status().is_success() && !response.headers().contains_key("grpc-status") {
                // This can't fail, because the message is percent-encoded.
                let _ = status_of(&response).add_header(response.headers_mut());
            }
            Ok(response)
        })
    }
}

fn status_of(response: &http::Response<Body>) -> Status {
    let mut message = format!("a gateway responded with HTTP {}", response.status());
    if let Some(location) = response.headers().get(http::header::LOCATION) {
        message = format!("{message}, and redirects to {location:?}");
    }

    let code = match response.status().as_u16() {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 | 405 | 501 | 505 => Code::Unimplemented,
        408 | 425 | 429 | 500.. => Code::Unavailable,
        413 | 431 => return rejection(Code::OutOfRange, message, "message_too_large"),
        _ => Code::InvalidArgument,
    };
    rejection(code, message, "gateway")
}
