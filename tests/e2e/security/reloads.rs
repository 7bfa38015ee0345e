//! Token files, revocation by deleting a file, and the metric for files that can't be reloaded.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use corndogs::proto::v1alpha1::GetQueuesRequest;
use tonic::Code;

use super::access::{Guarded, by, caller, first, role};
use super::tls::{client_tls, connect, with_client_ca};
use crate::common::certs::{CertAuthority, MountedSecret};
use crate::common::worker_stream::Worker;
use crate::common::{Api, Server, code, metrics, wait_until};

async fn wait_for_gauge(server: &Server, file: &Path, value: f64) {
    let name = format!("corndogs_config_reload_failed{{file={file:?}}}");
    wait_until(&format!("{name} {value}"), async || {
        (metrics(server.http).await.get(&name) == Some(&value)).then_some(())
    })
    .await;
}

async fn call(api: &Api, token: &str) -> Code {
    let request = by(token, GetQueuesRequest {});
    code(&api.client.clone().get_queues(request).await)
}

async fn wait_for_code(api: &Api, token: &str, expected: Code) {
    wait_until(&format!("{expected:?} for {token}"), async || {
        (call(api, token).await == expected).then_some(())
    })
    .await;
}

/// Replaces a file as Kubernetes does, by swapping a symlink.
fn swap(link: &Path, version: &str, text: &str) {
    fs::write(link.with_file_name(version), text).unwrap();
    let next = link.with_file_name("next");
    symlink(version, &next).unwrap();
    fs::rename(next, link).unwrap();
}

#[tokio::test]
async fn token_files_are_reloaded_and_failures_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("token");
    swap(&tokens, "1", "old-token\n");
    let (work, read) = (role("work", "*"), role("read", "*"));
    let rules = format!(
        "[[caller]]\nname = \"a\"\ntoken_files = [{tokens:?}]\nmay = [{work}, {read}]\n[anybody]\nmay = [{read}]\n"
    );
    let guarded = Guarded::start(&rules).await;
    let server = &guarded.server;
    let api = server.api().await;
    wait_for_gauge(server, &tokens, 0.0).await;
    let opened = Worker::open_with_metadata(&api, by("old-token", ()), first("mail"));
    let mut worker = opened.await.unwrap();

    swap(&tokens, "2", "");
    wait_for_gauge(server, &tokens, 1.0).await;
    wait_for_gauge(server, &guarded.file, 0.0).await;
    assert_eq!(worker.wait_for_end().await.code(), Code::Unauthenticated);
    assert_eq!(call(&api, "old-token").await, Code::Unauthenticated);

    swap(&tokens, "3", "new-token\n");
    wait_for_code(&api, "new-token", Code::Ok).await;
    wait_for_gauge(server, &tokens, 0.0).await;

    fs::write(&guarded.file, "[[caller]]").unwrap();
    wait_for_gauge(server, &guarded.file, 1.0).await;
    fs::write(&guarded.file, &rules).unwrap();
    wait_for_gauge(server, &guarded.file, 0.0).await;
    let log = server.stderr();
    assert!(
        !log.contains("old-token") && !log.contains("new-token"),
        "{log}"
    );
}

#[tokio::test]
async fn token_in_the_files_of_two_callers_belongs_to_neither() {
    let dir = tempfile::tempdir().unwrap();
    let (mut rules, read) = (String::new(), role("read", "*"));
    for name in ["admin", "worker"] {
        let file = dir.path().join(name);
        swap(&file, &format!("{name}-1"), &format!("{name}-token"));
        rules +=
            &format!("[[caller]]\nname = {name:?}\ntoken_files = [{file:?}]\nmay = [{read}]\n");
    }
    let guarded = Guarded::start(&rules).await;
    let (api, admin) = (guarded.server.api().await, dir.path().join("admin"));

    swap(&admin, "admin-2", "admin-token\nworker-token");
    wait_for_code(&api, "worker-token", Code::Unauthenticated).await;
    assert_eq!(call(&api, "admin-token").await, Code::Ok);
    swap(&admin, "admin-3", "admin-token");
    wait_for_code(&api, "worker-token", Code::Ok).await;
}

#[tokio::test]
async fn deleted_token_file_is_revoked_despite_an_invalid_access_file_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("worker-token");
    fs::write(&tokens, "leaked").unwrap();
    let work = role("work", "*");
    let rules = format!("[[caller]]\nname = \"a\"\ntoken_files = [{tokens:?}]\nmay = [{work}]\n")
        + &caller("ops", &work);
    let mut guarded = Guarded::start(&rules).await;
    let api = guarded.server.api().await;
    assert_eq!(call(&api, "leaked").await, Code::Ok);
    fs::write(&guarded.file, "[[caller]]").unwrap();
    fs::remove_file(&tokens).unwrap();
    wait_for_code(&api, "leaked", Code::Unauthenticated).await;
    assert_eq!(call(&api, "ops").await, Code::Ok);

    fs::write(&guarded.file, &rules).unwrap();
    guarded.server.kill();
    let server = guarded.server.restart().await;
    let api = server.api().await;
    assert_eq!(call(&api, "leaked").await, Code::Unauthenticated);
    assert_eq!(call(&api, "ops").await, Code::Ok);
}

#[tokio::test]
async fn withdrawn_access_file_grants_nothing_until_it_returns() {
    let rules = caller("ops", &role("admin", "*"));
    let check = async |rest: Option<&str>| {
        let guarded = Guarded::start(&rules).await;
        let api = guarded.server.api().await;
        match rest {
            Some(text) => fs::write(&guarded.file, text).unwrap(),
            None => fs::remove_file(&guarded.file).unwrap(),
        }
        wait_for_code(&api, "ops", Code::Unavailable).await;
        let anonymous = api.client.clone().get_queues(GetQueuesRequest {}).await;
        assert_eq!(code(&anonymous), Code::Unavailable);
        fs::write(&guarded.file, &rules).unwrap();
        wait_for_code(&api, "ops", Code::Ok).await;
    };
    let without_token = "[[caller]]\nname = \"ops\"\ntokens = []\nmay = []\n";
    tokio::join!(check(None), check(Some("")), check(Some(without_token)));
}

#[tokio::test]
async fn emptied_client_ca_rejects_all_clients_until_it_returns() {
    let ca = CertAuthority::new("ca");
    let issued = ca.issue(&["localhost", "127.0.0.1"]);
    let mut secret = MountedSecret::new(&issued, &ca);
    let server = Server::start_with(|setup| with_client_ca(setup, &secret)).await;
    let client = MountedSecret::new(&issued, &ca);
    for (bundle, is_accepted) in [(String::new(), false), (ca.pem(), true)] {
        secret.rotate(&issued.cert, &issued.key, &bundle);
        wait_until("the client CA applies", async || {
            let connected = connect(&server, client_tls(&client, true)).await;
            (connected.is_ok() == is_accepted).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn failed_certificate_reload_is_reported_without_a_connection() {
    let ca = CertAuthority::new("ca");
    let issued = ca.issue(&["localhost"]);
    let mut secret = MountedSecret::new(&issued, &ca);
    let (cert, key) = (secret.cert_path(), secret.key_path());
    let server = Server::start_with(|setup| {
        let setup = setup.arg("--tls-cert", cert.to_str().unwrap());
        setup.arg("--tls-key", key.to_str().unwrap())
    })
    .await;
    wait_for_gauge(&server, &key, 0.0).await;
    secret.rotate(&issued.cert, "junk", &ca.pem());
    wait_for_gauge(&server, &key, 1.0).await;
    wait_for_gauge(&server, &cert, 0.0).await;
    secret.rotate(&issued.cert, &issued.key, &ca.pem());
    wait_for_gauge(&server, &key, 0.0).await;
}
