//! Checks that no read holds the state's lock for longer as the data grows.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{FetchBackup, NodeTls, RunningServer, open_data_dir, start_node};
use crate::config::Config;
use crate::http::metrics::Metrics;
use crate::net::{TcpListener, TcpStream};
use crate::node::health::HealthState;
use crate::read::lane_heads::MAX_STATES;

/// The smaller number of states, queues, keys and runs. It exceeds every bound on the work of one step.
const SMALL: usize = MAX_STATES + 100;
const LARGE: usize = 10 * SMALL;
/// A hold that grows with the data becomes ten times as long. Bounded ones vary too, as the statistics gain minutes.
const MAX_GROWTH: u32 = 4;
/// Shorter holds are too noisy to compare.
const MIN_COMPARED: Duration = Duration::from_micros(500);
/// Cold caches and periodic work lengthen holds, so a read has this many attempts to show its shortest.
const MAX_ATTEMPTS: usize = 20;

const SCRAPE: &str = "/metrics";
/// A method, its request, and a part of its response which shows that it has read the data.
///
/// Only the first few late queues by name are examined in depth, and all become late after a minute. `keys` and
/// `many-states` sort before the others, so that the same steps are measured however long the test takes.
#[rustfmt::skip]
const READS: [(&str, &str, &str); 15] = [
    (SCRAPE, "", r#"corndogs_queue_waiting_seconds{queue="many-states"}"#),
    ("GetOverview", "{}", r#""mayBeOlder":true"#),
    ("GetOverview", r#"{"withIncidents": true}"#, r#""queues":["many-states"]"#),
    ("GetOverview", r#"{"search": "queue-1000"}"#, "queue-1000"),
    ("GetPipeline", r#"{"queue": "many-states"}"#, "awaiting-"),
    ("ListRuns", "{}", "run-"),
    ("GetQueueFigures", "{}", "awaiting-0"),
    ("GetQueueFigures", r#"{"afterQueue": "queue-0"}"#, "queue-1"),
    ("GetQueueFigures", r#"{"afterQueue": "many-states", "afterState": "awaiting-998"}"#, "awaiting-999"),
    ("GetHistory", r#"{"queue": "many-states"}"#, "steps"),
    ("GetWorkers", "{}", "windowEnd"),
    ("GetFunctions", "{}", "windowEnd"),
    ("GetLimits", r#"{"name": "all", "maxKeys": 20}"#, "queue-0"),
    ("GetLimits", r#"{"name": "keys", "maxKeys": 20, "find": "key-1099"}"#, "key-1099"),
    ("GetQueueAndStateCounts", "{}", "awaiting-1099"),
];

async fn wait_until(condition: impl AsyncFn() -> bool) {
    let polls = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polls)
        .await
        .unwrap();
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
}

struct Server {
    running: RunningServer,
    address: SocketAddr,
    metrics: Arc<Metrics>,
}

impl Server {
    async fn start(data_dir: &std::path::Path) -> Self {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listener = TcpListener::bind(any_port).await.unwrap();
        let address = listener.local_addr_or(any_port);
        let config = Config {
            data_dir: data_dir.to_owned(),
            listen: address,
            ..Config::default()
        };
        let directory = open_data_dir(&config).unwrap();
        let fetch: FetchBackup = |_, _| unreachable!("nothing is restored");
        let (tls, health) = (NodeTls::default(), Arc::new(HealthState::default()));
        let running = start_node(&config, tls, directory, fetch, listener, health).await;
        let running = running.unwrap();
        wait_until(async || running.node.health().accepts_all_writes()).await;
        Self {
            running,
            address,
            metrics: Arc::new(Metrics::install(Vec::new()).unwrap()),
        }
    }

    async fn call(&self, method: &str, body: &str) -> String {
        if method == SCRAPE {
            let node = Some(&self.running.node);
            return self.metrics.clone().render(node).await.unwrap();
        }
        let (address, length) = (self.address.to_string(), body.len());
        let request = format!(
            "POST /corndogs.v1alpha1.CorndogsService/{method} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{method}: {response}");
        response
    }

    /// Adds a state, a queue, a key and a run for each number, and writes them to the checkpoint.
    async fn fill(&self, numbers: Range<usize>) {
        let tasks = numbers.flat_map(|number| {
            [
                json!({"queue": "many-states", "currentState": format!("awaiting-{number}")}),
                json!({"queue": format!("queue-{number}"), "run": format!("run-{number}")}),
                json!({"queue": "keys", "metadata": {"key": format!("key-{number}")}}),
            ]
        });
        for tasks in tasks.collect::<Vec<Value>>().chunks(1000) {
            let request = json!({ "tasks": tasks }).to_string();
            self.call("SubmitTasks", &request).await;
        }
        self.running.node.store().checkpoint_now().await.unwrap();
    }

    /// Makes a call, and returns its longest hold. The server runs on this thread, so no hold between two polls
    /// exceeds the thread's CPU time between them, unless it waited for a core.
    async fn measure(&self, method: &str, body: &str) -> (String, Duration) {
        let (store, mut longest) = (self.running.node.store(), Duration::ZERO);
        let mut call = pin!(self.call(method, body));
        let mut is_idle = false;
        store.take_lock_stats();
        loop {
            let began = thread_cpu_time();
            let response = call.as_mut().now_or_never();
            match is_idle {
                // Spinning would starve the low-priority threads for which the call waits.
                true => tokio::time::sleep(Duration::from_millis(1)).await,
                false => tokio::task::yield_now().await,
            }
            let stats = store.take_lock_stats();
            is_idle = stats.acquisitions == 0;
            let hold = stats.longest_hold;
            longest = longest.max(hold.min(thread_cpu_time() - began));
            if let Some(response) = response {
                return (response, longest);
            }
        }
    }

    /// The longest hold of a read, in the best of its attempts. Stops at the first that is at most `enough`.
    async fn longest_hold(
        &self,
        (method, body, expected): (&str, &str, &str),
        attempts: usize,
        enough: Duration,
    ) -> Duration {
        let mut best = Duration::MAX;
        for _ in 0..attempts {
            let (response, hold) = self.measure(method, body).await;
            best = best.min(hold);
            assert!(response.contains(expected), "{method} {body}: {response}");
            if best <= enough {
                break;
            }
        }
        best
    }
}

#[tokio::test]
async fn longest_hold_of_a_read_does_not_grow_with_states_queues_keys_or_runs() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path()).await;
    for (method, body) in [
        (
            "SetQueue",
            r#"{"queue": "many-states", "acceptableWait": 1}"#,
        ),
        ("SetQueue", r#"{"queue": "keys", "acceptableWait": 1}"#),
        ("SetQueue", r#"{"queue": "queue-0", "acceptableWait": 1}"#),
        ("SetLimit", r#"{"limit": {"name": "all", "amount": 5}}"#),
        (
            "SetLimit",
            r#"{"limit": {"name": "keys", "amount": 5, "queues": ["keys"], "by": ["key"]}}"#,
        ),
    ] {
        server.call(method, body).await;
    }
    server.fill(0..SMALL).await;
    // Explaining a late queue is the most expensive part of the overview.
    for queue in ["keys", "many-states", "queue-0"] {
        let request = json!({ "queue": queue }).to_string();
        let overview = async || server.call("GetOverview", &request).await;
        wait_until(async || overview().await.contains("unclaimed")).await;
    }
    let mut before = Vec::new();
    for read in READS {
        before.push(server.longest_hold(read, 3, MIN_COMPARED).await);
    }
    server.fill(SMALL..LARGE).await;
    let mut grown = Vec::new();
    for (read, before) in READS.into_iter().zip(before) {
        let allowed = before.max(MIN_COMPARED) * MAX_GROWTH;
        let after = server.longest_hold(read, MAX_ATTEMPTS, allowed).await;
        if after > allowed {
            grown.push(format!("{} {}: {before:?}, then {after:?}", read.0, read.1));
        }
    }
    assert!(grown.is_empty(), "holds grew with the data: {grown:#?}");
}
