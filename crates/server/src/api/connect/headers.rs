//! What a request's headers become in gRPC.

use std::time::Duration;

use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, header};

pub(super) const TIMEOUT: &str = "connect-timeout-ms";

/// Makes the headers those of a gRPC call whose messages aren't compressed.
pub(super) fn as_grpc(headers: &mut HeaderMap) -> Result<(), Status> {
    timeout(headers)?;
    let unneeded = [
        header::CONTENT_LENGTH,
        header::TRANSFER_ENCODING,
        header::CONNECTION,
        header::CONTENT_ENCODING,
        // Nothing that a proxy may have added says how the message is written now.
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

/// Turns Connect's deadline into gRPC's, which has at most eight digits.
fn timeout(headers: &mut HeaderMap) -> Result<(), Status> {
    let Some(given) = headers.remove(TIMEOUT) else {
        return Ok(());
    };
    let ms = given.to_str().ok().and_then(|text| text.parse().ok());
    let ms: u64 =
        ms.ok_or_else(|| Status::invalid_argument(format!("{TIMEOUT}: must be a number")))?;
    let text = match ms {
        0..100_000_000 => format!("{ms}m"),
        _ => format!("{}S", Duration::from_millis(ms).as_secs().min(99_999_999)),
    };
    if let Ok(value) = text.parse() {
        headers.insert("grpc-timeout", value);
    }
    Ok(())
}
