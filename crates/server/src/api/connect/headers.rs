//! Converts Connect request headers to gRPC headers.

use std::time::Duration;

use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, header};

pub(super) const TIMEOUT_HEADER: &str = "connect-timeout-ms";

/// Converts the headers to those of an uncompressed gRPC call.
pub(super) fn convert_to_grpc(headers: &mut HeaderMap) -> Result<(), Status> {
    convert_timeout(headers)?;
    let unneeded = [
        header::CONTENT_LENGTH,
        header::TRANSFER_ENCODING,
        header::CONNECTION,
        header::CONTENT_ENCODING,
        // An encoding header added by a proxy does not describe the converted message.
        HeaderName::from_static("grpc-encoding"),
    ];
    for name in unneeded {
        headers.remove(name);
    }
    let grpc = HeaderValue::from_static("application/grpc");
    headers.insert(header::CONTENT_TYPE, grpc);
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    Ok(())
}

/// Converts Connect's timeout to gRPC's, which has at most eight digits.
pub(super) fn convert_timeout(headers: &mut HeaderMap) -> Result<(), Status> {
    let Some(given) = headers.remove(TIMEOUT_HEADER) else {
        return Ok(());
    };
    let ms = given.to_str().ok().and_then(|text| text.parse().ok());
    let ms: u64 =
        ms.ok_or_else(|| Status::invalid_argument(format!("{TIMEOUT_HEADER}: must be a number")))?;
    let text = match ms {
        0..100_000_000 => format!("{ms}m"),
        _ => format!("{}S", Duration::from_millis(ms).as_secs().min(99_999_999)),
    };
    if let Ok(value) = text.parse() {
        headers.insert("grpc-timeout", value);
    }
    Ok(())
}
