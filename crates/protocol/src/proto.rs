//! Messages generated from `proto/`.
#![allow(
    missing_docs,
    clippy::too_many_lines,
    clippy::large_enum_variant,
    reason = "generated code"
)]

/// The public service and its messages.
pub mod v1alpha1 {
    tonic::include_proto!("corndogs.v1alpha1");
}

/// The service for operators, and its messages.
pub mod cluster {
    tonic::include_proto!("corndogs.cluster.v1alpha1");
}

/// KEDA's protocol for external scalers.
pub mod scaler {
    tonic::include_proto!("externalscaler");
}

/// The messages that are stored in the log and in the store's rows.
pub mod durable {
    tonic::include_proto!("corndogs.durable.v1");
}

/// The service for the nodes of a cluster, and its messages.
pub mod peer {
    include!(concat!(env!("OUT_DIR"), "/peer/corndogs.peer.v1.rs"));
}

/// The highest node id: it shares 64 bits with the incarnation.
pub const MAX_NODE_ID: u64 = 0xffff;

/// Descriptors of the public services, for gRPC reflection.
pub const PUBLIC_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.bin"));

/// The same without comments, which take most of the time to decode.
pub const PUBLIC_SCHEMA: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/schema.bin"));

/// Descriptors of KEDA's protocol, which isn't served over HTTP/JSON.
pub const SCALER_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/scaler.bin"));

/// Serializes the missed-tick policy by name, as in protobuf's JSON mapping.
pub fn missed_json<S: serde::Serializer>(missed: &i32, serializer: S) -> Result<S::Ok, S::Error> {
    match v1alpha1::MissedTicks::try_from(*missed) {
        Ok(missed) => serializer.serialize_str(missed.as_str_name()),
        Err(_) => serializer.serialize_i32(*missed),
    }
}

fn is_default_stage(stage: &str) -> bool {
    matches!(stage, "" | "submitted")
}

/// Payloads in JSON: base64, as in protobuf's own JSON.
pub mod base64_json {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    pub fn serialize<S: Serializer>(payload: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(payload))
    }

    pub fn optional<S: Serializer>(
        bytes: &Option<Bytes>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match bytes {
            Some(bytes) => serialize(bytes, serializer),
            None => serializer.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        let payload = STANDARD
            .decode(text)
            .map_err(|error| D::Error::custom(format!("base64: {error}")))?;
        Ok(payload.into())
    }
}

/// Formats nanoseconds since 1970 in RFC 3339.
pub fn rfc3339(nanoseconds: i64) -> String {
    const SECOND: i64 = 1_000_000_000;
    let seconds = nanoseconds.div_euclid(SECOND);
    // The remainder is less than a second, so it fits.
    let nanos = i32::try_from(nanoseconds.rem_euclid(SECOND)).unwrap_or(0);
    prost_types::Timestamp { seconds, nanos }.to_string()
}

/// Timestamps in JSON: nanoseconds since 1970, and a second field in RFC 3339. The second field is omitted if the
/// timestamp is not set.
pub mod times_json {
    use serde::Serializer;
    use serde::ser::SerializeMap;

    use super::rfc3339;

    macro_rules! times {
        ($($name:ident),*) => {
            $(pub fn $name<S: Serializer>(time: &i64, serializer: S) -> Result<S::Ok, S::Error> {
                let mut fields = serializer.serialize_map(None)?;
                fields.serialize_entry(stringify!($name), time)?;
                if *time != 0 {
                    let text = concat!(stringify!($name), "_rfc3339");
                    fields.serialize_entry(text, &rfc3339(*time))?;
                }
                fields.end()
            })*
        };
    }

    include!(concat!(env!("OUT_DIR"), "/times.rs"));
}
