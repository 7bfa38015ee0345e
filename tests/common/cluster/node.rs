//! One node of a cluster: its process, and what it reports.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use corndogs::proto::cluster::cluster_service_client::ClusterServiceClient;
use corndogs::proto::cluster::{self, StatusRequest, StatusResponse};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tonic::transport::Endpoint;

use super::super::{ServerSetup, TEST_TIMEOUT, http_get, io_threads, now_ns, wait_until};

/// How long one node may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A port that stays free while its node is down: it is below those of outgoing connections, and in a block that this
/// process has reserved against concurrent tests, by holding the first port for UDP.
fn free_port() -> SocketAddr {
    const BLOCK: u16 = 64;
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().unwrap();
    loop {
        let mut addresses = reserved.by_ref().map(|port| (Ipv4Addr::LOCALHOST, port));
        if let Some(address) = addresses.find(|address| TcpListener::bind(address).is_ok()) {
            return address.into();
        }
        let first = 10_000 + (now_ns() / 1000) as u16 % 340 * BLOCK;
        if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
            std::mem::forget(reservation);
            *reserved = first..first + BLOCK;
        }
    }
}

/// One node, running or not.
pub struct Node {
    pub id: u64,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub peer: SocketAddr,
    /// Its `--members`.
    pub members: String,
    setup: ServerSetup,
    home: TempDir,
    child: Option<Child>,
    paused: bool,
}

impl Node {
    pub fn new(id: u64, setup: &ServerSetup) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut setup = setup.clone();
        setup.data_dir = home.path().join("data");
        setup.io_threads = Some(io_threads::of_node(id));
        Self {
            id,
            grpc: free_port(),
            http: free_port(),
            peer: free_port(),
            members: String::new(),
            setup,
            home,
            child: None,
            paused: false,
        }
    }

    /// Its data directory.
    pub fn set_data_dir(&mut self, data_dir: PathBuf) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        self.setup.data_dir = data_dir;
    }

    /// Changes the options of its next starts.
    pub fn configure(&mut self, change: impl FnOnce(ServerSetup) -> ServerSetup) {
        self.setup = change(self.setup.clone());
    }

    /// `ID=HOST:PORT`, as its peers use it.
    pub fn member_arg(&self) -> String {
        format!("{}={}", self.id, self.peer)
    }

    /// Starts the process without waiting.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.path().join("stderr"))
            .unwrap();
        let setup = self.setup.clone();
        let setup = setup
            .arg("--node-id", &self.id.to_string())
            .arg("--members", &self.members)
            .arg("--peer-listen", &self.peer.to_string())
            .arg("--listen", &self.grpc.to_string())
            .arg("--http-listen", &self.http.to_string());
        self.child = Some(setup.command().stderr(log).spawn().unwrap());
        self.paused = false;
    }

    pub fn is_running(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// Whether it was started, and neither ended by this test nor paused.
    pub fn is_serving(&self) -> bool {
        self.child.is_some() && !self.paused
    }

    /// Waits until it is ready.
    pub async fn wait_ready(&mut self) {
        let patience = Instant::now() + TEST_TIMEOUT;
        loop {
            assert!(
                self.is_running(),
                "node {} ended by itself:\n{}",
                self.id,
                self.stderr()
            );
            let (code, text) = self.readyz().await;
            if code == 200 {
                return;
            }
            assert!(
                Instant::now() < patience,
                "node {} is not ready in {TEST_TIMEOUT:?}: {code} {text}",
                self.id
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Status and text of `/readyz`; status 0 if there is no answer.
    pub async fn readyz(&self) -> (u16, String) {
        http_get(self.http, "/readyz").await.unwrap_or_default()
    }

    /// The cluster's status as this node reports it; none if it doesn't answer.
    pub async fn status(&self) -> Option<StatusResponse> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.grpc)).unwrap();
        let endpoint = endpoint
            .timeout(STATUS_TIMEOUT)
            .connect_timeout(STATUS_TIMEOUT);
        let mut service = ClusterServiceClient::new(endpoint.connect().await.ok()?);
        let answer = service.status(StatusRequest {}).await;
        answer.ok().map(tonic::Response::into_inner)
    }

    /// The node's own entry in its status.
    pub async fn own_status(&self) -> Option<cluster::Node> {
        let status = self.status().await?;
        status.nodes.into_iter().find(|node| node.id == self.id)
    }

    /// Its stderr since its first start.
    pub fn stderr(&self) -> String {
        let bytes = fs::read(self.home.path().join("stderr")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until stderr or `/readyz` contains one of these texts. The process may have ended by then.
    pub async fn wait_for_message(&self, texts: &[&str]) -> String {
        let what = format!("node {} says one of {texts:?}", self.id);
        wait_until(&what, async || {
            let said = self.readyz().await.1 + &self.stderr();
            let lower = said.to_lowercase();
            texts
                .iter()
                .any(|text| lower.contains(text))
                .then_some(said)
        })
        .await
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// kill -9, also of a paused process. Does nothing if there is no process.
    pub fn kill(&mut self) {
        if self.is_running() {
            self.signal(Signal::KILL);
        }
        if let Some(mut child) = self.child.take() {
            child.wait().unwrap();
        }
        self.paused = false;
    }

    /// SIGSTOP.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
        self.paused = true;
    }

    /// SIGCONT.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// Sends SIGTERM and returns the exit status.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        let child = self.child.as_mut().unwrap();
        let what = "the end after SIGTERM";
        let status = wait_until(what, async || child.try_wait().unwrap()).await;
        self.child = None;
        status
    }

    pub fn data_dir(&self) -> &Path {
        &self.setup.data_dir
    }

    /// Renames its data directory, so that it starts with an empty one.
    pub fn move_data_away(&self) {
        assert!(self.child.is_none(), "end it first");
        let away = self.home.path().join(format!("away-{}", now_ns()));
        fs::rename(&self.setup.data_dir, away).unwrap();
    }

    /// Deletes all its data, like a new disk.
    pub fn wipe(&mut self) {
        assert!(self.child.is_none(), "end it first");
        fs::remove_dir_all(&self.setup.data_dir).unwrap();
    }
}
