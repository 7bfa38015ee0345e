use prost::Message;

use super::format::encode_frame;
use super::headers::TIMEOUT_HEADER;
use super::*;
use crate::proto::v1alpha1::{GetTaskRequest, SubmitTaskRequest, SubmitTaskResponse, Task};

const SUBMIT: &str = "/corndogs.v1alpha1.CorndogsService/SubmitTask";

pub(super) async fn never<Q, R>(_: Q) -> R {
    unreachable!("it was served")
}

async fn call(path: &str, headers: &[(&str, &str)], body: &str) -> (Response<Body>, Bytes) {
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request
        .body(Full::new(Bytes::from(body.to_owned())))
        .unwrap();
    // Echoes the request, which is a message of another type with the same first field.
    let echo = async |request: Request<Bytes>| {
        let timeout = request.headers().get("grpc-timeout").cloned();
        let submit = SubmitTaskRequest::decode(request.into_body()).unwrap();
        assert_eq!(submit.queue, "mail");
        let mut response = Response::new(Bytes::new());
        if let Some(timeout) = timeout {
            response.headers_mut().insert("timeout", timeout);
        }
        Ok(response)
    };
    let response = ConnectAdapter::new(100).call(request, echo, never).await;
    let (head, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (Response::from_parts(head, Body::empty()), body)
}

#[tokio::test]
async fn json_and_protobuf_reach_the_handler_as_protobuf() {
    let json = [
        ("content-type", "application/json; charset=utf-8"),
        (TIMEOUT_HEADER, "250"),
    ];
    let (response, body) = call(SUBMIT, &json, r#"{"queue": "mail", "timeout": "60"}"#).await;
    assert_eq!((response.status().as_u16(), &*body), (200, &b"{}"[..]));
    assert_eq!(response.headers()["timeout"], "250m");
    let request = GetTaskRequest {
        uuid: "mail".into(),
        explain: false,
        ..Default::default()
    };
    let request = String::from_utf8(request.encode_to_vec()).unwrap();
    let (response, body) = call(SUBMIT, &[("content-type", "application/proto")], &request).await;
    assert_eq!((response.status().as_u16(), body.len()), (200, 0));
}

#[tokio::test]
async fn wrong_requests_are_refused_with_a_reason() {
    let json = [("content-type", "application/json")];
    for (path, headers, body, status, word) in [
        (SUBMIT, &json[..], r#"{"quue": "mail"}"#, 400, "quue"),
        (SUBMIT, &json, "{", 400, "EOF"),
        (SUBMIT, &json, "{} x", 400, "trailing"),
        (SUBMIT, &json, &*"x".repeat(101), 429, "at most 100 bytes"),
        (SUBMIT, &[("content-type", "text/html")], "", 415, ""),
        (SUBMIT, &[], "", 415, ""),
        ("/x/y", &json, "", 501, "unimplemented"),
        (
            "/corndogs.v1alpha1.CorndogsService/Work",
            &json,
            "",
            501,
            "stream",
        ),
        (
            SUBMIT,
            &[json[0], (TIMEOUT_HEADER, "soon")],
            r#"{"queue": "mail"}"#,
            400,
            TIMEOUT_HEADER,
        ),
        (
            SUBMIT,
            &[json[0], ("content-encoding", "br")],
            "",
            501,
            "gzip, identity",
        ),
        (
            SUBMIT,
            &[json[0], ("content-encoding", "gzip")],
            "{}",
            400,
            "gzip",
        ),
    ] {
        let (response, body) = call(path, headers, body).await;
        let body = String::from_utf8_lossy(&body);
        assert_eq!(response.status().as_u16(), status, "{body}");
        assert!(body.contains(word), "{word}: {body}");
    }
}

/// Collects the complete body of a request or response.
async fn read_body(response: Response<Body>) -> Bytes {
    response.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test]
async fn compressed_requests_count_by_what_is_in_them() {
    let connect = ConnectAdapter::new(20_000);
    let call = async |queue: usize, accepted: &str| {
        let json = format!(r#"{{"queue": "{}"}}"#, "q".repeat(queue));
        let body = gzip::compress(&json.into()).await.unwrap();
        assert!(body.len() < 200);
        let request = Request::post(SUBMIT).header("content-type", "application/json");
        let request = request.header("content-encoding", "GZIP");
        let request = request.header("accept-encoding", accepted);
        let echo = async |request: Request<Bytes>| {
            let queue = SubmitTaskRequest::decode(request.into_body())
                .unwrap()
                .queue;
            let task = Some(Task {
                queue,
                ..Task::default()
            });
            let answer = SubmitTaskResponse {
                task,
                ..Default::default()
            };
            Ok(Response::new(answer.encode_to_vec().into()))
        };
        connect
            .call(request.body(Full::new(body)).unwrap(), echo, never)
            .await
    };
    let answer = call(10_000, "identity").await;
    assert!(!answer.headers().contains_key("content-encoding"));
    let plain = read_body(answer).await;
    assert!(plain.len() > 10_000);
    let answer = call(10_000, "br, gzip").await;
    assert_eq!(answer.headers()["content-encoding"], "gzip");
    let packed = read_body(answer).await;
    assert_eq!(gzip::decompress(packed, 20_000).await.unwrap(), Some(plain));
    let refused = call(20_000, "gzip").await;
    assert_eq!(refused.status().as_u16(), 429);
    let why = read_body(refused).await;
    assert!(String::from_utf8_lossy(&why).contains("at most 20000 bytes"));
}

#[tokio::test]
async fn calls_are_made_with_post() {
    let request = Request::get(SUBMIT).body(Full::new(Bytes::new())).unwrap();
    let answer = ConnectAdapter::new(100).call(request, never, never).await;
    assert_eq!(
        (answer.status().as_u16(), &answer.headers()["allow"]),
        (405, &"POST".parse().unwrap())
    );
    assert!(String::from_utf8_lossy(&read_body(answer).await).contains("unimplemented"));
}

#[tokio::test]
async fn messages_of_streams_are_compressed_each_on_its_own() {
    let message = Bytes::from(vec![0; 2000]);
    let packed = encode_frame(1, &gzip::compress(&message).await.unwrap());
    for (name, encoding, said) in [
        ("connect-content-encoding", "gzip", "{}"),
        ("connect-content-encoding", "br", "gzip, identity"),
        ("content-encoding", "gzip", "connect-content-encoding"),
    ] {
        let request = Request::post("/corndogs.cluster.v1alpha1.ClusterService/Backup");
        let request = request.header("content-type", "application/connect+proto");
        let request = request
            .header(name, encoding)
            .body(Full::new(packed.clone()));
        let serve = async |request: Request<Body>| {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(body, encode_frame(0, &message));
            Status::ok("").into_http()
        };
        let answer = ConnectAdapter::new(2000)
            .call(request.unwrap(), never, serve)
            .await;
        let end = read_body(answer).await;
        assert!(String::from_utf8_lossy(&end).contains(said), "{end:?}");
    }
}
