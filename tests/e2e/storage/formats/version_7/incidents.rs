//! Stored incidents and their pending notification. They expire, so their check sets the clock to the time of writing.

use std::fs;
use std::path::Path;

use corndogs::proto::v1alpha1::*;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::super::{assert_holds, data_directories};
use super::{Fixture, YEAR_S, call, message, request};
use crate::common::large_values::wait_for_state;
use crate::common::wall_clock::FakeWallClock;
use crate::common::{Api, Server, ServerSetup, TEST_TIMEOUT, now_ns, wait_until};

const NOTIFICATIONS: &str = "corndogs.notifications";

pub struct Webhook(TcpListener);

impl Webhook {
    pub async fn new() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    pub fn apply_to(&self, setup: ServerSetup) -> ServerSetup {
        let url = format!("http://{}/", self.0.local_addr().unwrap());
        setup.arg("--notify-url", &url)
    }

    async fn receive(&self) -> Value {
        let mut stream = BufReader::new(self.0.accept().await.unwrap().0);
        let (mut line, mut body) = (String::new(), Vec::new());
        while stream.read_line(&mut line).await.unwrap() > "\r\n".len() {
            if let Some(length) = line.to_lowercase().strip_prefix("content-length:") {
                body.resize(length.trim().parse().unwrap(), 0);
            }
            line.clear();
        }
        stream.read_exact(&mut body).await.unwrap();
        stream
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .await
            .unwrap();
        serde_json::from_slice(&body).unwrap()
    }
}

async fn stored(api: &mut Api) -> Vec<Incident> {
    let mut overview =
        call!(api.client, get_overview, {"with_incidents": true, "with_history": true});
    overview.incidents.retain(|it| !it.id.is_empty());
    overview.incidents
}

async fn pending_notification(api: &mut Api) -> Option<Task> {
    let mut listed = call!(api.client, list_tasks, {"filter": {"queue": NOTIFICATIONS}});
    listed.tasks.pop()?.task
}

fn now_s() -> i64 {
    (now_ns() / 1_000_000_000).try_into().unwrap()
}

impl Fixture<'_> {
    /// Leaves an incident to be resolved, and more records than `--max-results` allows.
    pub async fn cause_incidents(&mut self) {
        for queue in [NOTIFICATIONS, &self.base.queue("resolved")] {
            call!(self.base.api.client, set_queue, {"queue": queue, "paused": true});
        }
        self.submit("resolved", json!({})).await;
        for key in 0..16 {
            let mut write: WriteRecordsRequest = message(json!({
                "namespace": self.base.queue("evicted"), "writes": [{"key": key.to_string(), "ttl": YEAR_S}],
            }));
            write.writes[0].value = vec![b'e'; 4096].into();
            if self.base.api.records.write_records(write).await.is_err() {
                break;
            }
        }
    }

    /// Waits until the leader has stored the incidents, and has submitted a new notification.
    pub async fn wait_for_incidents(&mut self) {
        self.wait_for_incident("paused", "resolved").await;
        let target = self.target("resolved");
        call!(self.base.api.client, cancel_tasks, {"target": target});
        self.wait_for_incident("evicted", "evicted").await;
        self.wait_for_incident("paused_function", "functions").await;
        let api = &mut self.base.api;
        call!(api.client, cancel_tasks, {"target": {"filter": {"queue": NOTIFICATIONS}, "everything": true}});
        wait_until("a notification", async || pending_notification(api).await).await;
    }

    async fn wait_for_incident(&mut self, kind: &str, name: &str) {
        let name = self.base.queue(name);
        let is_wanted =
            |it: &Incident| it.kind == kind && (it.subject == name || it.queues.contains(&name));
        wait_until(kind, async || {
            stored(&mut self.base.api).await.into_iter().find(is_wanted)
        })
        .await;
    }
}

/// The contents of `incidents.json`.
pub async fn describe(server: &Server) -> Value {
    let incidents = stored(&mut server.api().await).await;
    json!({"incidents": incidents, "written_s": now_s()})
}

/// A restore gives open incidents new ids.
fn id_after_restore(wanted: &Value, found: &[Incident]) -> Option<String> {
    let is_same = |it: &&Incident| {
        wanted["kind"] == it.kind && wanted["subject"] == it.subject && wanted["since"] == it.since
    };
    found.iter().find(is_same).map(|it| it.id.clone())
}

pub async fn assert_are_kept(format: &Path) {
    let written = fs::read(format.join("incidents.json")).unwrap();
    let written: Value = serde_json::from_slice(&written).unwrap();
    let (home, clock) = (tempfile::tempdir().unwrap(), FakeWallClock::new());
    for data in data_directories(format, home.path()) {
        // Rounded up: with a clock before the time of writing, a running handler's incident would start earlier.
        clock.set_offset(written["written_s"].as_i64().unwrap() + 1 - now_s());
        let webhook = Webhook::new().await;
        let setup = webhook.apply_to(clock.apply_to(ServerSetup::new(&data)));
        let server = setup.start().await;
        let mut api = server.api().await;
        let found = stored(&mut api).await;
        let is_restored = data.ends_with("restored");
        for mut wanted in written["incidents"].as_array().unwrap().clone() {
            let at = format!("{}: {wanted}", data.display());
            if is_restored && wanted["until"] == 0 {
                wanted["id"] = json!(id_after_restore(&wanted, &found).expect(&at));
            }
            let found = found.iter().find(|it| wanted["id"] == it.id).expect(&at);
            assert_eq!(wanted["kind"], found.kind, "{at}");
            // Other open incidents continue to change.
            if wanted["until"] != 0 || ["evicted", "lost"].contains(&&*found.kind) {
                assert_holds(&json!(found), &wanted, &at);
            }
        }

        let pending = pending_notification(&mut api).await.unwrap();
        call!(api.client, set_queue, {"queue": NOTIFICATIONS, "paused": false});
        // A restored copy completes the original's message without sending it.
        if !is_restored {
            let body = tokio::time::timeout(TEST_TIMEOUT, webhook.receive())
                .await
                .unwrap();
            assert!(
                found.iter().any(|it| body["incidents"][0]["id"] == it.id),
                "{body}"
            );
        }
        wait_for_state(&mut api, &pending, "completed").await;
    }
}
