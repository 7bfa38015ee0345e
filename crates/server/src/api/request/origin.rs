//! The origin of a call.

use std::net::IpAddr;
use std::sync::Arc;

use tonic::codegen::http::Extensions;
use tonic::metadata::MetadataMap;

use crate::access::ClientInfo;

/// The origin of a call: its metadata and its connection.
#[derive(Clone)]
pub struct CallOrigin {
    /// The metadata that the client sent with its message.
    pub metadata: MetadataMap,
    /// The client's connection. A call without one is always rejected.
    pub visitor: Option<Arc<ClientInfo>>,
}

impl CallOrigin {
    /// Creates the origin from a request's metadata and extensions.
    pub fn new(metadata: MetadataMap, extensions: &Extensions) -> Self {
        Self {
            metadata,
            visitor: extensions.get().cloned(),
        }
    }

    /// The `authorization` metadata.
    pub fn authorization(&self) -> Option<&[u8]> {
        self.metadata.get("authorization").map(|it| it.as_bytes())
    }

    /// The client's address, if known.
    pub fn address(&self) -> Option<IpAddr> {
        self.visitor.as_ref().and_then(|visitor| visitor.from)
    }
}
