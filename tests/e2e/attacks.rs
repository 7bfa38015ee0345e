//! Attacks by hostile or broken clients. An attack continues until it is dropped: when the server closes a connection or ends a
//! call, the client starts another one.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corndogs::proto::v1alpha1::ListTasksRequest;
use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use crate::wire::{Wire, encoded, prefixed};

/// A call's path and headers.
type Head = (&'static str, &'static [(&'static str, &'static str)]);

const SUBMIT: Head = ("/corndogs.v1alpha1.CorndogsService/SubmitTask", &[]);
const LIST: Head = ("/corndogs.v1alpha1.CorndogsService/ListTasks", &[]);
const GREET: Head = (
    "/corndogs.peer.v1.PeerService/Greet",
    &[("corndogs-protocol", "1"), ("corndogs-group", "0")],
);
/// How much of a message is sent that announces 16 MiB.
const HALF_BYTES: usize = 15 << 20;
/// How long an attacker waits before its next call.
const PAUSE: Duration = Duration::from_millis(20);
/// How long an attacker waits before it connects again, like gRPC clients.
const BACKOFF: Duration = Duration::from_secs(1);

/// A running attack, on its own thread, so that it doesn't slow down other clients of the test.
pub struct Attack {
    runtime: Option<Runtime>,
}

impl Drop for Attack {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Attack {
    /// Runs this many clients at the same time; each repeats the same attack.
    fn of<F: Future<Output = ()> + Send + 'static>(
        clients: usize,
        act: impl Fn() -> F + Clone + Send + Sync + 'static,
    ) -> Self {
        allow_many_files();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.unwrap();
        for _ in 0..clients {
            let act = act.clone();
            runtime.spawn(async move {
                loop {
                    act().await;
                    tokio::time::sleep(BACKOFF).await;
                }
            });
        }
        Self {
            runtime: Some(runtime),
        }
    }

    /// Connections that never send anything.
    pub fn silent(server: SocketAddr, connections: usize) -> Self {
        Self::of(connections, move || async move {
            if let Ok(mut stream) = TcpStream::connect(server).await {
                let _ = stream.read(&mut [0]).await;
            }
        })
    }

    /// Connections that are ready for calls but make none.
    pub fn idle(server: SocketAddr, connections: usize) -> Self {
        Self::of(connections, move || async move {
            if let Ok(mut wire) = Wire::try_connect(server).await {
                wire.closed().await;
            }
        })
    }

    /// Calls that send nearly all of a large message, and then nothing more.
    pub fn half_messages(server: SocketAddr, connections: usize, calls: usize) -> Self {
        Self::calls(server, connections, calls, SUBMIT, half_message(), false)
    }

    /// The same on the peers' port, with the metadata that peers send.
    pub fn half_greetings(server: SocketAddr, connections: usize, calls: usize) -> Self {
        Self::calls(server, connections, calls, GREET, half_message(), false)
    }

    /// Lists whose pages are never read.
    pub fn unread_lists(server: SocketAddr, connections: usize, calls: usize) -> Self {
        let request = ListTasksRequest {
            with_payload: true,
            ..Default::default()
        };
        Self::calls(server, connections, calls, LIST, encoded(&request), true)
    }

    fn calls(
        server: SocketAddr,
        connections: usize,
        calls: usize,
        head: Head,
        body: Bytes,
        is_whole: bool,
    ) -> Self {
        Self::of(connections, move || {
            let body = body.clone();
            async move {
                let Ok(wire) = Wire::try_connect(server).await else {
                    return;
                };
                let calls = (0..calls).map(|_| hold(&wire, head, body.clone(), is_whole));
                join_all(calls).await;
            }
        })
    }
}

/// The start of a message that announces 16 MiB.
fn half_message() -> Bytes {
    let length = u32::try_from(HALF_BYTES + (1 << 20) - 5).unwrap();
    prefixed(0, length, &vec![0; HALF_BYTES])
}

/// Repeats a call until the connection is closed, and reads almost nothing of the responses.
async fn hold(wire: &Wire, (path, headers): Head, body: Bytes, is_whole: bool) {
    while let Ok((answer, mut stream)) = wire.open(path, headers).await {
        if stream.send_data(body.clone(), is_whole).is_err() {
            return;
        }
        let Ok(answer) = answer.await else { return };
        let mut answer = answer.into_body();
        // The window is not enlarged after reading, so the server may send no more.
        while let Some(Ok(_)) = answer.data().await {}
        tokio::time::sleep(PAUSE).await;
    }
}

/// Raises this process's limit of open files as far as allowed.
pub fn allow_many_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    setrlimit(Resource::Nofile, raised).unwrap();
}

/// The peak memory of a process so far, in bytes.
pub fn peak_bytes(pid: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let kib: usize = peak.trim().trim_end_matches(" kB").parse().unwrap();
    kib << 10
}
