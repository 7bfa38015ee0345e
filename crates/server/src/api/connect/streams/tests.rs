use corndogs_fuzzing::{Input, fuzz_target};
use futures::executor::block_on;
use http_body_util::BodyExt;
use prost::Message;
use tonic::codegen::http::Version;

use super::*;
use crate::api::connect::ConnectAdapter;
use crate::api::connect::tests::never;
use crate::proto::v1alpha1::{WorkAnswer, WorkRequest, WorkResponse};

const WORK: &str = "/corndogs.v1alpha1.CorndogsService/Work";
const JSON: &str = "application/connect+json";
const MAX_BYTES: usize = 10_000;

/// A body that arrives in chunks of this length.
fn chunked_body(bytes: &[u8], piece_bytes: usize, trailers: Option<HeaderMap>) -> Body {
    let pieces = bytes.chunks(piece_bytes).map(Bytes::copy_from_slice);
    let frames = pieces.map(Frame::data).chain(trailers.map(Frame::trailers));
    let frames: Vec<Result<_, Status>> = frames.map(Ok).collect();
    Body::new(StreamBody::new(futures::stream::iter(frames)))
}

/// A service that responds to each request with its credit, and ends the way the request stream ends.
async fn echo(request: Request<Body>, piece_bytes: usize) -> Response<Body> {
    assert_eq!(request.headers()[header::CONTENT_TYPE], "application/grpc");
    let mut requests = FrameReader::new(request.into_body());
    let mut responses = Vec::new();
    let status = loop {
        let id = match requests.next(|_| Ok(())).await {
            Ok(Some((_, message))) => WorkRequest::decode(message).unwrap().credit,
            Ok(None) => break Status::ok(""),
            Err(status) => break status,
        };
        let answers = vec![WorkAnswer {
            id,
            ..WorkAnswer::default()
        }];
        let response = WorkResponse {
            answers,
            ..WorkResponse::default()
        };
        responses.extend(encode_frame(0, &response.encode_to_vec()));
    };
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).unwrap();
    Response::new(chunked_body(&responses, piece_bytes, Some(trailers)))
}

/// The messages that a client receives for these bytes, and the end of the stream.
async fn call_work(kind: &str, sent: &[u8], piece_bytes: usize) -> (Vec<Bytes>, String) {
    let request = Request::post(WORK).version(Version::HTTP_2);
    let request = request.header(header::CONTENT_TYPE, kind);
    let request = request.body(chunked_body(sent, piece_bytes, None)).unwrap();
    let serve = async |request| echo(request, piece_bytes).await;
    let response = ConnectAdapter::new(MAX_BYTES)
        .call(request, never, serve)
        .await;
    assert_eq!(response.status(), 200);
    let mut frames = FrameReader::new(response.into_body());
    let mut messages = Vec::new();
    loop {
        match frames.next(|_| Ok(())).await.unwrap().unwrap() {
            (0, message) => messages.push(message),
            (flags, end) => {
                assert_eq!(flags, FLAG_END_STREAM);
                assert_eq!(frames.next(|_| Ok(())).await.unwrap(), None);
                assert_eq!(frames.trailers, None);
                return (messages, String::from_utf8(end.to_vec()).unwrap());
            }
        }
    }
}

fn json_frames(messages: &[&str]) -> Vec<u8> {
    messages
        .iter()
        .flat_map(|text| encode_frame(0, text.as_bytes()))
        .collect()
}

#[tokio::test]
async fn messages_are_translated_however_they_are_cut() {
    let sent = json_frames(&[r#"{"credit": 7}"#, "", r#"{"credit": "9007199254740993"}"#]);
    let wanted = [
        r#"{"answers":[{"id":"7"}]}"#,
        r#"{"answers":[{}]}"#,
        r#"{"answers":[{"id":"9007199254740993"}]}"#,
    ];
    for piece_bytes in 1..=sent.len() {
        let (messages, end) = call_work(
            "Application/Connect+JSON; charset=utf-8",
            &sent,
            piece_bytes,
        )
        .await;
        assert_eq!(messages, wanted);
        assert_eq!(end, "{}");
    }
}

#[tokio::test]
async fn protobuf_passes_as_it_is() {
    let request = WorkRequest {
        credit: 7,
        ..WorkRequest::default()
    };
    let sent = encode_frame(0, &request.encode_to_vec());
    let (messages, end) = call_work("application/connect+proto", &sent, 3).await;
    let response = WorkResponse::decode(messages[0].clone()).unwrap();
    assert_eq!((response.answers[0].id, &*end), (7, "{}"));
}

#[tokio::test]
async fn a_wrong_message_ends_the_stream_with_a_reason() {
    let metadata: Vec<String> = (0..200).map(|key| format!(r#""{key}": """#)).collect();
    let crowded = format!(
        r#"{{"acts": [{{"submit": {{"metadata": {{{}}}}}}}]}}"#,
        metadata.join(",")
    );
    for (wrong, code, why) in [
        (
            json_frames(&[r#"{"credti": 1}"#]),
            "invalid_argument",
            "credti",
        ),
        (json_frames(&["{"]), "invalid_argument", "EOF"),
        (
            json_frames(&[&crowded]),
            "invalid_argument",
            "entries, got more",
        ),
        // The length prefix alone causes the error, before any of the message has arrived.
        (
            vec![0, 0, 1, 0, 0],
            "resource_exhausted",
            "at most 10000 bytes, got 65536",
        ),
        (
            vec![0, 0, 0, 0, 9, b'{'],
            "invalid_argument",
            "ended in the middle of a message",
        ),
        (
            encode_frame(1, b"{}").to_vec(),
            "invalid_argument",
            "if the headers declare compression",
        ),
        // The client omitted the prefix.
        (
            br#"{"credit": 1}"#.to_vec(),
            "invalid_argument",
            "start each message with the byte 0",
        ),
    ] {
        let (messages, end) = call_work(JSON, &[json_frames(&["{}"]), wrong].concat(), 100).await;
        assert_eq!(messages.len(), 1, "{end}");
        assert!(end.contains(code) && end.contains(why), "{end}");
    }
}

#[tokio::test]
async fn a_refusal_before_any_message_is_the_end() {
    let request = Request::post(WORK).version(Version::HTTP_2);
    let request = request
        .header(header::CONTENT_TYPE, JSON)
        .body(Body::empty());
    let refuse = async |_| Status::unavailable("no disk").into_http();
    let response = ConnectAdapter::new(100)
        .call(request.unwrap(), never, refuse)
        .await;
    assert_eq!(response.headers()[header::CONTENT_TYPE], JSON);
    let end = br#"{"error":{"code":"unavailable","message":"no disk","reason":"unavailable"}}"#;
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(body.to_bytes(), encode_frame(FLAG_END_STREAM, end));
}

#[tokio::test]
async fn a_worker_by_http_1_is_sent_to_single_calls() {
    let request = Request::post(WORK).header(header::CONTENT_TYPE, JSON);
    let response = ConnectAdapter::new(100)
        .call(request.body(Body::empty()).unwrap(), never, never)
        .await;
    assert_eq!(response.status(), 200);
    let why = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(why[0], FLAG_END_STREAM);
    assert!(String::from_utf8_lossy(&why).contains("unimplemented"));
    assert!(String::from_utf8_lossy(&why).contains("requires HTTP/2"));
}

mod fuzz {
    use super::*;

    fuzz_target!(
        /// Bytes from a worker: the stream must end properly, and identically however they are chunked.
        json_stream,
        60,
        seeds,
        run
    );

    fn seeds() -> Vec<Vec<u8>> {
        let hello = r#"{"hello": {"claim": {"queue": "q"}, "held": [{"uuid": "u", "attempt": 1}]}, "credit": 2}"#;
        let act = r#"{"acts": [{"id": "1", "complete": {"uuid": "u", "result": "Nw==", "used": {"a": 1}}}]}"#;
        vec![[vec![3], json_frames(&[hello, act, r#"{"drain": true}"#])].concat()]
    }

    fn run(bytes: &[u8]) {
        let mut input = Input::new(bytes);
        let piece_bytes = usize::from(input.byte()) + 1;
        let sent = bytes.get(1..).unwrap_or_default();
        let cut = block_on(call_work(JSON, sent, piece_bytes));
        assert_eq!(cut, block_on(call_work(JSON, sent, usize::MAX)));
    }
}
