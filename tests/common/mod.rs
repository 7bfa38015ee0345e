//! Starts a real server process on free ports, with helpers for talking to it.
//!
//! `CORNDOGS_BIN` selects a binary to test instead of this build's.
// Each test binary uses only some of this.
#![allow(clippy::disallowed_methods, dead_code, unused_imports)]

mod api;
pub mod certs;
pub mod cluster;
pub mod corruption;
mod failure;
pub mod history;
pub mod hung_disk;
mod io_threads;
pub mod large_values;
mod log_purge;
mod random;
pub mod schedules;
pub mod small_disk;
pub mod stats;
pub mod submitters;
mod test_clock;
pub mod wall_clock;
mod web;
pub mod worker_stream;
pub mod workload;

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub use api::{Api, CallResult, code, error_mentions, with_idempotency_key};
pub use failure::{FailureKind, classify_failure};
pub use log_purge::wait_for_purge;
pub use random::Random;
pub use test_clock::TestClock;
pub use web::{http_call, http_get, metric, metrics};

/// How long anything may take on a slow machine before a test gives up.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to look for free ports: another process may take one before the server binds it.
const PORT_TRIES: usize = 10;

pub fn binary() -> PathBuf {
    let named = std::env::var_os("CORNDOGS_BIN");
    named.map_or_else(
        || PathBuf::from(env!("CARGO_BIN_EXE_corndogs")),
        PathBuf::from,
    )
}

/// A number from the environment, for runs that are longer than usual.
pub fn env_number(variable: &str, default: u64) -> u64 {
    let given = std::env::var(variable);
    given.map_or(default, |given| given.parse().unwrap())
}

/// The processor time that a process has used, in seconds.
pub fn cpu_time_s(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // The process's name may contain anything, so this reads what follows it: utime and stime, in hundredths.
    let (_, fields) = stat.rsplit_once(')').unwrap();
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks = ticks.map(|ticks| ticks.parse::<f64>().unwrap());
    ticks.sum::<f64>() / 100.0
}

/// How a server is started.
#[derive(Clone)]
pub struct ServerSetup {
    pub data_dir: PathBuf,
    /// Whether other machines reach the server.
    pub is_public: bool,
    /// Another program than [`binary`].
    pub program: Option<PathBuf>,
    wrapper: Vec<String>,
    args: Vec<String>,
    env: Vec<(String, String)>,
    /// Applies unless the test gives `--io-threads`.
    io_threads: Option<u64>,
}

impl ServerSetup {
    pub fn new(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            is_public: false,
            program: None,
            wrapper: Vec::new(),
            args: Vec::new(),
            env: Vec::new(),
            io_threads: io_threads::of_single_server(),
        }
    }

    pub fn arg(mut self, flag: &str, value: &str) -> Self {
        self.args.extend([flag.to_owned(), value.to_owned()]);
        self
    }

    /// Removes a flag that [`ServerSetup::arg`] has given, with its value.
    pub fn without_arg(mut self, flag: &str) -> Self {
        if let Some(at) = self.args.iter().position(|arg| arg == flag) {
            self.args.drain(at..at + 2);
        }
        self
    }

    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Removes a variable that [`ServerSetup::env`] has set.
    pub fn without_env(mut self, name: &str) -> Self {
        self.env.retain(|(known, _)| known != name);
        self
    }

    /// Runs the server under another command, which must exec it, so that the process id stays the same.
    pub fn wrapper(mut self, command: &[&str]) -> Self {
        self.wrapper = command.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    fn command(&self) -> Command {
        let mut words = self.wrapper.clone();
        let program = self.program.clone().unwrap_or_else(binary);
        words.push(program.display().to_string());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).arg("run").args(&self.args);
        command.arg("--data-dir").arg(&self.data_dir);
        // The caller's environment must not configure the server under test.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        if let Some(count) = self.io_threads {
            command.env("CORNDOGS_IO_THREADS", count.to_string());
        }
        command.envs(self.env.iter().cloned());
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// Runs a server that must not start. Returns its exit code and its stderr.
    pub fn expect_start_failure(&self) -> (Option<i32>, String) {
        let home = tempfile::tempdir().unwrap();
        let mut server = Server::spawn(self.clone(), home, free_ports());
        while server.is_running() {
            assert!(
                !web::is_ready(server.http),
                "it was not refused:\n{}",
                server.stderr()
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        (server.child.wait().unwrap().code(), server.stderr())
    }

    /// Runs a server that a background check must stop, possibly after it was ready. Returns its exit code and its stderr.
    pub async fn expect_exit(&self) -> (Option<i32>, String) {
        let home = tempfile::tempdir().unwrap();
        let mut server = Server::spawn(self.clone(), home, free_ports());
        let status = wait_until("an exit", async || server.child.try_wait().unwrap()).await;
        (status.code(), server.stderr())
    }

    pub async fn start(self) -> Server {
        let home = tempfile::tempdir().unwrap();
        Server::start_in(self, home).await
    }
}

/// Two ports that were free a moment ago.
fn free_ports() -> [SocketAddr; 2] {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    [bind(), bind()].map(|listener| listener.local_addr().unwrap())
}

/// A server process. It is killed when dropped.
pub struct Server {
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    setup: ServerSetup,
    home: TempDir,
    child: Child,
}

impl Server {
    /// A server with default options on a new data directory.
    pub async fn start() -> Self {
        Self::start_with(|setup| setup).await
    }

    pub async fn start_with(configure: impl FnOnce(ServerSetup) -> ServerSetup) -> Self {
        let home = tempfile::tempdir().unwrap();
        let setup = configure(ServerSetup::new(&home.path().join("data")));
        Self::start_in(setup, home).await
    }

    pub async fn start_with_clock(
        configure: impl FnOnce(ServerSetup) -> ServerSetup,
    ) -> (Self, TestClock) {
        let clock = TestClock::new();
        let server = Self::start_with(|setup| clock.apply_to(configure(setup))).await;
        (server, clock)
    }

    async fn start_in(setup: ServerSetup, mut home: TempDir) -> Self {
        for _ in 0..PORT_TRIES {
            let mut server = Self::spawn(setup.clone(), home, free_ports());
            match server.wait_ready().await {
                Ok(()) => return server,
                Err(text) if text.contains("cannot listen") => home = server.take_home(),
                Err(text) => panic!("the server did not start:\n{text}"),
            }
        }
        panic!("no free ports");
    }

    fn spawn(setup: ServerSetup, home: TempDir, [grpc, http]: [SocketAddr; 2]) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(home.path().join("stderr"))
            .unwrap();
        let mut command = setup.command();
        let listen = match setup.is_public {
            true => format!("0.0.0.0:{}", grpc.port()),
            false => grpc.to_string(),
        };
        command
            .arg("--listen")
            .arg(listen)
            .arg("--http-listen")
            .arg(http.to_string());
        let child = command.stderr(log).spawn().unwrap();
        Self {
            grpc,
            http,
            setup,
            home,
            child,
        }
    }

    /// Waits until it serves; panics with its stderr if it ends before that.
    async fn wait_ready(&mut self) -> Result<(), String> {
        let patience = Instant::now() + TEST_TIMEOUT;
        while Instant::now() < patience {
            if self.child.try_wait().unwrap().is_some() {
                return Err(self.stderr());
            }
            if self.readyz().await.0 == 200 {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(format!("not ready in {TEST_TIMEOUT:?}:\n{}", self.stderr()))
    }

    /// Status and text of `/readyz`; status 0 if there is no answer.
    pub async fn readyz(&self) -> (u16, String) {
        http_get(self.http, "/readyz").await.unwrap_or_default()
    }

    pub async fn api(&self) -> Api {
        Api::connect(self.grpc).await
    }

    pub fn data_dir(&self) -> &Path {
        &self.setup.data_dir
    }

    pub fn stderr(&self) -> String {
        let bytes = fs::read(self.home.path().join("stderr")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns stderr once it contains this text. Another thread writes the log, so a line can follow its call's response.
    pub async fn wait_for_log(&self, text: &str) -> String {
        wait_until(text, async || {
            Some(self.stderr()).filter(|log| log.contains(text))
        })
        .await
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// kill -9.
    pub fn kill(&mut self) {
        if self.is_running() {
            self.signal(Signal::KILL);
        }
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and returns the exit code.
    pub async fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.wait().await.code()
    }

    /// Waits until the process has ended. Doesn't block this test's clients, which have to close their connections.
    pub async fn wait(&mut self) -> ExitStatus {
        let patience = Instant::now() + TEST_TIMEOUT;
        while Instant::now() < patience {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("still running after {TEST_TIMEOUT:?}:\n{}", self.stderr());
    }

    /// Once the process has ended, starts it again with the same directory and ports.
    pub async fn restart(self) -> Self {
        let setup = self.setup.clone();
        self.restart_with(setup).await
    }

    /// The same with other options.
    pub async fn restart_with(mut self, setup: ServerSetup) -> Self {
        assert!(!self.is_running(), "end it first");
        let addresses = [self.grpc, self.http];
        let mut server = Self::spawn(setup.clone(), self.take_home(), addresses);
        match server.wait_ready().await {
            Ok(()) => server,
            Err(text) if text.contains("cannot listen") => {
                Self::start_in(setup, server.take_home()).await
            }
            Err(text) => panic!("the server did not start again:\n{text}"),
        }
    }

    /// Starts it again without waiting until it serves.
    pub fn restart_without_waiting(mut self) -> Self {
        let (setup, home) = (self.setup.clone(), self.take_home());
        Self::spawn(setup, home, [self.grpc, self.http])
    }

    /// Starts it again and kills it after this time, ready or not.
    pub fn restart_and_kill(&mut self, after: Duration) {
        let home = self.take_home();
        let mut server = Self::spawn(self.setup.clone(), home, [self.grpc, self.http]);
        std::thread::sleep(after);
        server.kill();
        self.home = server.take_home();
    }

    pub fn setup(&self) -> ServerSetup {
        self.setup.clone()
    }

    fn take_home(&mut self) -> TempDir {
        std::mem::replace(&mut self.home, tempfile::tempdir().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- the server's stderr:\n{}", self.stderr());
        }
    }
}

/// The wall clock, in nanoseconds since 1970.
pub fn now_ns() -> u64 {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    u64::try_from(now.as_nanos()).unwrap()
}

/// Repeats a question until the answer is right, or panics after [`TEST_TIMEOUT`]. Long waits ask less often.
pub async fn wait_until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    while began.elapsed() < TEST_TIMEOUT {
        if let Some(answer) = ask().await {
            return answer;
        }
        let pause = began.elapsed() / 25;
        let pause = pause.clamp(Duration::from_millis(20), Duration::from_millis(100));
        tokio::time::sleep(pause).await;
    }
    panic!("not within {TEST_TIMEOUT:?}: {what}");
}
