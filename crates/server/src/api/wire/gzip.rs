//! gzip compression of messages for HTTP, Connect and gRPC.

use std::io::{self, Cursor, Read, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderName};

use super::encoding_backlog::ENCODING_BACKLOG;
use crate::blocking::SerialWorker;

/// The supported encodings, as a header value.
pub const SUPPORTED_ENCODINGS: &str = "gzip, identity";

/// Processes large messages one at a time, so that a flood of small requests that decompress to a large size uses the
/// memory of only one.
static GZIP_THREAD: SerialWorker = SerialWorker::new("gzip");
/// Requests above this decompressed size are decompressed on the gzip thread.
const OFFLOAD_REQUEST_BYTES: usize = 256 << 10;
/// Responses above this size are compressed on the gzip thread. The threshold is lower because compression is slower.
const OFFLOAD_RESPONSE_BYTES: usize = 64 << 10;
/// Smaller responses need about the same number of packets whether or not they are compressed.
const MIN_COMPRESS_BYTES: usize = 1 << 10;

/// Whether a header specifies that messages are compressed.
///
/// # Errors
/// If it specifies an unsupported encoding.
pub fn is_used(headers: &HeaderMap, name: &HeaderName) -> Result<bool, Status> {
    let given = header_tokens(headers, name).filter(|word| !word.eq_ignore_ascii_case("identity"));
    let given: Vec<&str> = given.collect();
    match given[..] {
        [] => Ok(false),
        [one] if is_gzip(one) => Ok(true),
        _ => {
            let given = given.join(", ");
            // Released clients match "nothing was done".
            let why = format!(
                "{name}: {given:?} is not supported (supported encodings: {SUPPORTED_ENCODINGS}); nothing was done"
            );
            Err(Status::unimplemented(why))
        }
    }
}

/// Whether a client accepts compressed responses, according to the encodings that it lists in order of preference. A
/// client that lists none accepts them if it `sends` compressed requests.
pub fn is_accepted(headers: &HeaderMap, name: &HeaderName, sends: bool) -> bool {
    if !headers.contains_key(name) {
        return sends;
    }
    let mut best = header_tokens(headers, name).filter_map(|word| {
        let (encoding, weight) = word.split_once(';').unwrap_or((word, "q=1"));
        let weight = weight.trim().trim_start_matches(['q', 'Q', '=']);
        let is_refused = weight.parse::<f32>().is_ok_and(|weight| weight <= 0.0);
        let is_known = |encoding| is_gzip(encoding) || encoding == "*";
        match encoding.trim() {
            _ if is_refused => None,
            encoding if is_known(encoding) => Some(true),
            encoding => encoding.eq_ignore_ascii_case("identity").then_some(false),
        }
    });
    best.next().unwrap_or(false)
}

fn header_tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter();
    let words = values.flat_map(|value| value.to_str().unwrap_or("?").split(','));
    words.map(str::trim).filter(|word| !word.is_empty())
}

fn is_gzip(encoding: &str) -> bool {
    encoding.eq_ignore_ascii_case("gzip") || encoding.eq_ignore_ascii_case("x-gzip")
}

/// Decompresses a message. Returns `None` if it exceeds `most_bytes`; decompression stops at that limit.
///
/// # Errors
/// If the data is not valid gzip.
pub async fn decompress(packed: Bytes, most_bytes: usize) -> Result<Option<Bytes>, Status> {
    // Clients may leave an empty message uncompressed.
    if packed.is_empty() {
        return Ok(Some(packed));
    }
    let broken = |error: io::Error| {
        Status::invalid_argument(format!(
            "the request is not valid gzip, or is truncated: {error}"
        ))
    };
    let mut reader = MultiGzDecoder::new(Cursor::new(packed));
    let mut message = Vec::new();
    let most = most_bytes as u64 + 1;
    let at_once = most.min(OFFLOAD_REQUEST_BYTES as u64);
    let took = reader.by_ref().take(at_once).read_to_end(&mut message);
    if took.map_err(broken)? as u64 == at_once {
        let rest = most - at_once;
        let read = move || (reader.take(rest).read_to_end(&mut message), message);
        let read = GZIP_THREAD.run(read).await;
        // Released clients match "nothing was done".
        let (took, whole) =
            read.map_err(|error| Status::unavailable(format!("{error}; nothing was done")))?;
        took.map_err(broken)?;
        message = whole;
    }
    Ok((message.len() <= most_bytes).then(|| message.into()))
}

/// Compresses a message. Returns `None` if compression is not worthwhile.
pub async fn compress(message: &Bytes) -> Option<Bytes> {
    if message.len() < MIN_COMPRESS_BYTES {
        return None;
    }
    let plain = message.clone();
    let pack = move || {
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(&plain)?;
        packed.finish()
    };
    let packed = match message.len() > OFFLOAD_RESPONSE_BYTES {
        true => {
            let _queued = ENCODING_BACKLOG.add(message.len());
            GZIP_THREAD.run(pack).await.and_then(|packed| packed)
        }
        false => pack(),
    };
    // A message that cannot be compressed is sent uncompressed.
    let packed = packed.ok().filter(|packed| packed.len() < message.len());
    packed.map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};

    use super::*;

    fn headers(name: &HeaderName, values: &[&'static str]) -> HeaderMap {
        let values = values.iter().map(|value| (name.clone(), value.parse()));
        let values = values.map(|(name, value)| (name, value.unwrap()));
        values.collect()
    }

    #[test]
    fn encodings_are_known_however_they_are_written() {
        for (given, is_packed) in [
            (&[][..], Some(false)),
            (&["identity"], Some(false)),
            (&["Identity"], Some(false)),
            (&[""], Some(false)),
            (&["GZIP"], Some(true)),
            (&["x-gzip"], Some(true)),
            (&["identity, gzip"], Some(true)),
            (&["br"], None),
            (&["gzip, gzip"], None),
            (&["gzip", "br"], None),
            (&["deflate"], None),
        ] {
            let used = is_used(&headers(&CONTENT_ENCODING, given), &CONTENT_ENCODING);
            assert_eq!(used.as_ref().ok(), is_packed.as_ref(), "{given:?}");
            if let Err(status) = used {
                assert!(status.message().contains(SUPPORTED_ENCODINGS), "{status}");
            }
        }
    }

    #[test]
    fn clients_say_which_answers_they_take() {
        let accepts = |given: &[&'static str], sends| {
            is_accepted(&headers(&ACCEPT_ENCODING, given), &ACCEPT_ENCODING, sends)
        };
        assert!(accepts(&[], true) && !accepts(&[], false));
        for right in ["gzip", "br, GZip;q=0.5", "deflate, gzip, br, zstd", "*"] {
            assert!(accepts(&[right], false), "{right}");
        }
        for wrong in [
            "identity",
            "identity, gzip",
            "br",
            "gzip;q=0",
            "gzip; q=0.0",
        ] {
            assert!(!accepts(&[wrong], true), "{wrong}");
        }
    }

    #[tokio::test]
    async fn messages_come_back_whole_or_not_at_all() {
        for length in [
            MIN_COMPRESS_BYTES,
            OFFLOAD_RESPONSE_BYTES + 1,
            OFFLOAD_REQUEST_BYTES,
            OFFLOAD_REQUEST_BYTES + 1,
        ] {
            let message = Bytes::from(vec![7; length]);
            let small = compress(&message).await.unwrap();
            assert!(small.len() < length / 10);
            let whole = decompress(small.clone(), length).await.unwrap();
            assert_eq!(whole.as_ref(), Some(&message));
            assert_eq!(decompress(small.clone(), length - 1).await.unwrap(), None);
            let cut = small.slice(..small.len() - 9);
            assert!(decompress(cut, length).await.is_err());
        }
        assert!(compress(&Bytes::from_static(b"short")).await.is_none());
        let plain = decompress(Bytes::from_static(b"{}"), 10).await.unwrap_err();
        assert!(plain.message().contains("gzip"), "{plain}");
        assert_eq!(
            decompress(Bytes::new(), 0).await.unwrap(),
            Some(Bytes::new())
        );
    }
}
