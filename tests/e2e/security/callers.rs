//! Authentication by certificate and JWT, per-caller limits and the audit log (`docs/operations/authentication.md`).

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corndogs::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs::proto::cluster::{AuditRecord, AuditRequest, BackupRequest};
use corndogs::proto::v1alpha1::*;
use futures::future::select_all;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::access::{Guarded, assert_denied, by, caller, first, role, submitted};
use super::tls::{client_tls, connect, with_client_ca};
use crate::common::certs::{CertAuthority, MountedSecret};
use crate::common::schedules::every_second_schedule;
use crate::common::worker_stream::Worker;
use crate::common::{Api, Server, code, error_mentions, now_ns, wait_until};

fn claim(queue: &str) -> GetNextTaskRequest {
    GetNextTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

async fn cluster_at(address: SocketAddr) -> ClusterServiceClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    ClusterServiceClient::new(endpoint.connect().await.unwrap())
}

#[tokio::test]
async fn a_certificate_names_its_caller() {
    let ca = CertAuthority::new("ca");
    let ours = MountedSecret::new(&ca.issue(&["localhost", "127.0.0.1"]), &ca);
    let rules = "[[caller]]\nname = \"mailer\"\ncertificates = [\"mailer.example\"]\n\
                 may = [{ roles = [\"work\"], queues = [\"mail\"] }]\n";
    let guarded = Guarded::start_with(rules, |setup| with_client_ca(setup, &ours)).await;
    let mailer = MountedSecret::new(&ca.issue(&["mailer.example"]), &ca);
    let mut api = connect(&guarded.server, client_tls(&mailer, true))
        .await
        .unwrap();
    assert_eq!(
        code(&api.client.get_next_task(claim("mail")).await),
        Code::Ok
    );
    assert_denied(
        api.client.get_next_task(claim("mailbox")).await,
        &["mailer", "role work", "\"mailbox\""],
    );
    // Another certificate of the same CA is nobody's.
    let error = connect(&guarded.server, client_tls(&ours, true)).await;
    let error = error.err().expect("it was let in");
    assert!(error.contains("token"), "{error}");
}

/// A server whose issuer has its keys in `file`, and a function that signs a JWT for an audience and a lifetime.
async fn start_with_issuer(file: &Path) -> (Guarded, impl Fn(&str, i64) -> String + use<>) {
    let key = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new()).unwrap();
    let public = Ed25519KeyPair::from_pkcs8(key.as_ref()).unwrap();
    let x = URL_SAFE_NO_PAD.encode(public.public_key());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": x}]});
    fs::write(file, keys.to_string()).unwrap();
    let rules = format!(
        "[[issuer]]\nname = \"https://issuer\"\naudience = \"corndogs\"\nkeys = {file:?}\n\
         [[caller]]\nname = \"pods\"\nclaims = [{{ iss = \"https://issuer\", sub = \"worker\" }}]\n\
         may = [{}]\n",
        role("work", "mail")
    );
    let sign = move |audience: &str, expires_in_s: i64| {
        let now_s = i64::try_from(now_ns() / 1_000_000_000).unwrap();
        let claims = json!({"iss": "https://issuer", "aud": audience, "sub": "worker", "exp": now_s + expires_in_s});
        let message = [json!({"alg": "EdDSA", "kid": "a"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(public.sign(message.as_bytes()));
        format!("{message}.{signature}")
    };
    (Guarded::start(&rules).await, sign)
}

#[tokio::test]
async fn withdrawn_key_file_revokes_its_jwts_also_after_a_restart() {
    let check = async |rest: Option<&str>| {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("keys.json");
        let (mut guarded, sign) = start_with_issuer(&file).await;
        let jwt = sign("corndogs", 600);
        let call = async |api: &Api| {
            code(
                &api.client
                    .clone()
                    .get_next_task(by(&jwt, claim("mail")))
                    .await,
            )
        };
        let api = guarded.server.api().await;
        assert_eq!(call(&api).await, Code::Ok);
        match rest {
            Some(text) => fs::write(&file, text).unwrap(),
            None => fs::remove_file(&file).unwrap(),
        }
        wait_until("the revocation", async || {
            (call(&api).await == Code::Unauthenticated).then_some(())
        })
        .await;
        guarded.server.kill();
        let server = guarded.server.restart().await;
        assert_eq!(call(&server.api().await).await, Code::Unauthenticated);
    };
    tokio::join!(check(None), check(Some("")), check(Some(r#"{"keys": []}"#)));
}

#[tokio::test]
async fn a_stream_ends_before_its_jwt_does() {
    let dir = tempfile::tempdir().unwrap();
    let (guarded, shown) = start_with_issuer(&dir.path().join("keys.json")).await;
    let api = guarded.server.api().await;
    let mut client = api.client.clone();
    for (audience, expires_in_s, word) in [("other", 600, "audience"), ("corndogs", -60, "expired")]
    {
        let request = by(&shown(audience, expires_in_s), claim("mail"));
        let refused = client.get_next_task(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unauthenticated);
        assert!(refused.message().contains(word), "{refused}");
    }
    let mut worker = Worker::open_with_metadata(&api, by(&shown("corndogs", 4), ()), first("mail"))
        .await
        .unwrap();
    worker
        .receive_until("the farewell", |worker| worker.is_leaving)
        .await;
}

#[tokio::test]
async fn the_clusters_controls_have_a_port_of_their_own() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let admin = free.local_addr().unwrap();
    drop(free);
    let listen = admin.to_string();
    let server = Server::start_with(|setup| setup.arg("--admin-listen", &listen)).await;
    let refused = cluster_at(server.grpc).await.backup(BackupRequest {}).await;
    assert_denied(refused, &["--admin-listen"]);
    let mut backup = cluster_at(admin).await.backup(BackupRequest {}).await;
    let backup = backup.as_mut().unwrap().get_mut();
    assert!(backup.message().await.unwrap().is_some());
    // All other calls are served there, too.
    Api::connect(admin).await.assert_serves().await;
}

#[tokio::test]
async fn one_caller_leaves_room_for_the_others() {
    let all = role("work", "*");
    let rules = caller("greedy", &all)
        + "limits = { waiting_claims = 2, streams = 1 }\n"
        + &caller("other", &all);
    let guarded = Guarded::start(&rules).await;
    let api = guarded.server.api().await;
    let waiting = (0..3).map(|_| {
        let mut client = api.client.clone();
        let wait = GetNextTaskRequest {
            wait_ms: 60_000,
            ..claim("mail")
        };
        tokio::spawn(async move { client.get_next_task(by("greedy", wait)).await })
    });
    let (refused, _, waiting) = select_all(waiting).await;
    let refused = refused.unwrap().unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(
        error_mentions(&refused, &["waiting_claims", "2"]),
        "{refused}"
    );
    let mut client = api.client.clone();
    let served = client.get_next_task(by("other", claim("mail"))).await;
    assert_eq!(code(&served), Code::Ok);
    let open = |token: &'static str| Worker::open_with_metadata(&api, by(token, ()), first("mail"));
    let _first = open("greedy").await.unwrap();
    let refused = match open("greedy").await {
        Ok(mut second) => second.wait_for_end().await,
        Err(refused) => refused,
    };
    assert!(error_mentions(&refused, &["streams", "1"]), "{refused}");
    open("other").await.unwrap();
    waiting.iter().for_each(tokio::task::JoinHandle::abort);
}

async fn audited(server: &Server) -> Vec<AuditRecord> {
    let request = by("ops", AuditRequest::default());
    let answer = cluster_at(server.grpc).await.audit(request).await;
    answer.unwrap().into_inner().records
}

#[tokio::test]
async fn move_requires_operate_on_both_queues_and_reports_skipped_tasks() {
    let may = [("operate", "a"), ("operate", "b"), ("work", "c")];
    let may = may.map(|(name, queue)| role(name, queue)).join(", ");
    let guarded =
        Guarded::start(&(two() + &caller("ann", &may) + &caller("bob", &role("work", "a")))).await;
    let mut api = guarded.server.api().await;
    let (own, other) = (
        submitted(&mut api, "a").await,
        submitted(&mut api, "c").await,
    );
    let mut update = async |task: &Task, new_queue: &str, due_time| {
        let filter = Some(TaskFilter {
            uuids: vec![task.uuid.clone()],
            ..Default::default()
        });
        let request = UpdateTasksRequest {
            target: Some(BulkTarget {
                filter,
                ..Default::default()
            }),
            new_queue: new_queue.into(),
            due_time,
            ..Default::default()
        };
        api.client
            .update_tasks(by("ann", request))
            .await
            .map(tonic::Response::into_inner)
    };
    assert_denied(update(&own, "c", None).await, &["operate"]);
    assert_denied(update(&other, "a", None).await, &["operate"]);
    assert_denied(update(&other, "", Some(0)).await, &["operate"]);
    assert_eq!(update(&own, "b", None).await.unwrap().changed, 1);
    let again = update(&own, "b", None).await.unwrap();
    assert_eq!(
        again.skipped,
        [("already in the target queue".into(), 1)].into()
    );
    let address = format!("http://{}", guarded.server.grpc);
    let mut frameworks = framework_service_client::FrameworkServiceClient::connect(address)
        .await
        .unwrap();
    let ids = vec![own.uuid.clone(), other.uuid];
    let found = frameworks
        .find_tasks(by("bob", FindTasksRequest { ids }))
        .await;
    let hidden = FoundTask {
        id: own.uuid,
        status: "waiting".into(),
        ..Default::default()
    };
    assert_eq!(found.unwrap().into_inner().tasks, [hidden]);
}

fn two() -> String {
    caller("ops", &role("admin", "*")) + &caller("mailer", &role("submit", "mail"))
}

#[tokio::test]
async fn it_is_known_who_did_what() {
    let guarded = Guarded::start(&two()).await;
    let server = &guarded.server;
    let mut api = server.api().await;
    let task = submitted(&mut api, "mail").await;
    let target = Some(BulkTarget {
        filter: Some(TaskFilter {
            queue: "mail".into(),
            uuids: vec![task.uuid],
            ..Default::default()
        }),
        ..Default::default()
    });
    let update = UpdateTasksRequest {
        target,
        payload: Some("a secret payload".into()),
        ..Default::default()
    };
    api.client.update_tasks(by("ops", update)).await.unwrap();
    const TRIES: i64 = 30;
    for _ in 0..TRIES {
        let cancel = CancelTasksRequest::default();
        assert_denied(
            api.client.cancel_tasks(by("mailer", cancel)).await,
            &["mailer"],
        );
    }
    let records = wait_until("all refusals", async || {
        let records = audited(server).await;
        let refused = records.iter().filter(|record| record.caller == "mailer");
        (refused.map(|record| record.times).sum::<i64>() == TRIES).then_some(records)
    })
    .await;
    assert!(
        records.len() <= 4,
        "the refusals are not summed: {records:?}"
    );
    let update = records.iter().find(|record| record.call == "UpdateTasks");
    let update = update.expect("the update is not there");
    let seen = (
        &*update.caller,
        &*update.address,
        update.changed,
        &*update.outcome,
    );
    assert_eq!(seen, ("ops", "127.0.0.1", 1, "OK"));
    assert!(update.subject.contains("\"mail\""), "{update:?}");
    let said = format!("{}{records:?}", server.wait_for_log("audit").await);
    assert!(
        said.contains("audit") && !said.contains("a secret payload"),
        "{said}"
    );
    assert!(!said.contains("Bearer"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_schedule_rests_while_its_author_lacks_the_role() {
    let all = |may: &str| caller("ops", &role("admin", "*")) + &caller("planner", &role(may, "*"));
    let guarded = Guarded::start(&all("operate")).await;
    let server = &guarded.server;
    let mut api = server.api().await;
    let put = every_second_schedule("mails", "mail", MissedTicks::Last);
    api.schedules
        .put_schedule(by("planner", put))
        .await
        .unwrap();
    let mut ticks = async || {
        let request = GetScheduleRequest {
            name: "mails".into(),
            ticks: 0,
        };
        let answer = api.schedules.get_schedule(by("ops", request)).await;
        answer.unwrap().into_inner().schedule.unwrap().submitted
    };
    wait_until("a tick", async || (ticks().await > 0).then_some(())).await;
    fs::write(&guarded.file, all("look")).unwrap();
    let told = async || {
        let records = audited(server).await;
        let told = records.iter().filter(|record| record.call == "RunSchedule");
        told.map(|record| record.times).sum::<i64>()
    };
    wait_until("the reason", async || (told().await > 0).then_some(())).await;
    let before = ticks().await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert_eq!((ticks().await, told().await), (before, 1));
    fs::write(&guarded.file, all("submit")).unwrap();
    wait_until("another tick", async || {
        (ticks().await > before).then_some(())
    })
    .await;
}
