//! One node as a process, with its proxy, clock and disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::clock::FakeClock;
use super::liveness::Monitor;
use super::proxy::Links;
use super::sample::Probe;
use super::stall::NODE_TIMEOUT;
use super::volume::Volume;
use crate::RunError;
use crate::api::{NodeAddrs, http_get};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One node, running or not. It is killed when dropped.
pub struct Node {
    /// Its addresses for clients.
    pub place: NodeAddrs,
    /// The program of its next start.
    pub binary: PathBuf,
    /// The address that the other nodes use.
    pub address: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) members: BTreeMap<u64, SocketAddr>,
    pub(super) io_threads: u16,
    pub(super) data: PathBuf,
    pub(super) log: PathBuf,
    pub(super) links: Option<Links>,
    pub(super) monitor: Monitor,
    /// Its clock, if the run sets clocks.
    pub clock: Option<FakeClock>,
    /// Its disk, if it has its own.
    pub volume: Option<Volume>,
    pub(super) child: Option<Child>,
    /// The length of its output at the last start.
    pub(super) log_bytes: u64,
    /// Its disk has failed since: because of that, it may end later and needs a restart.
    pub may_end: bool,
}

/// The result of a start.
#[derive(Debug)]
pub enum StartOutcome {
    /// The node is ready.
    Ready,
    /// It exited without being stopped.
    Ended(ExitStatus),
    /// It runs but isn't ready; with the text of `/readyz`.
    Waits(String),
}

impl Node {
    /// Starts the process without waiting.
    pub fn start(&mut self) -> Result<(), RunError> {
        let log = File::options().append(true).open(&self.log)?;
        self.log_bytes = log.metadata()?.len();
        self.start_with(log.into(), "info")
    }

    /// Starts it with a log that has much to say, through a pipe that nobody reads.
    pub fn start_with_unread_log(&mut self) -> Result<(), RunError> {
        self.start_with(Stdio::piped(), "trace")
    }

    fn start_with(&mut self, log: Stdio, log_level: &str) -> Result<(), RunError> {
        let members = self.members.iter().map(|(id, peer)| format!("{id}={peer}"));
        let members = members.collect::<Vec<_>>().join(",");
        let mut command = Command::new(&self.binary);
        command.arg("run");
        command.args(["--node-id", &self.place.node.to_string()]);
        command.args(["--members", &members]);
        command.args(["--peer-listen", &self.peer.to_string()]);
        command.args(["--listen", &self.place.grpc.to_string()]);
        command.args(["--http-listen", &self.place.http.to_string()]);
        // With these options, snapshots, purges of the log and timeouts happen during the run.
        command.args(["--snapshot-every", "500", "--timeout-sweep", "200ms"]);
        // The checkers need every archived task, and an explicit retention overrides the archive's default size limit.
        command.args(["--archive-retention", "7d"]);
        command.args(["--io-threads", &self.io_threads.to_string()]);
        command.args(["--log-level", log_level]);
        command.arg("--data-dir").arg(&self.data);
        // The caller's environment must not configure the servers under test.
        command
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        if let Some(clock) = &self.clock {
            clock.apply_to(&mut command);
        }
        let name = self.binary.display();
        let child = command.spawn();
        let child = child.map_err(|error| format!("cannot start {name}: {error}"))?;
        if let Some(links) = &self.links {
            links.set_pid(self.place.node, child.id());
        }
        self.monitor.register(Probe {
            place: self.place,
            data: self.data.clone(),
            process: child.id(),
        });
        self.child = Some(child);
        self.may_end = false;
        Ok(())
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data
    }

    /// Whether its process exists.
    pub fn is_running(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// The id of its process.
    ///
    /// # Errors
    /// If it isn't running.
    pub fn pid(&self) -> Result<u32, RunError> {
        let child = self.child.as_ref().ok_or("the node is not running")?;
        Ok(child.id())
    }

    /// Waits until it is ready. Like a supervisor, restarts it if it has ended because of a failed disk.
    pub async fn wait_ready(&mut self) -> Result<(), RunError> {
        let mut exit = self.wait_ready_or_exit().await?;
        if exit.is_some_and(|status| self.is_disk_failure_exit(status)) {
            self.start()?;
            exit = self.wait_ready_or_exit().await?;
        }
        match exit {
            None => Ok(()),
            Some(status) => Err(self.error(&format!("exited unexpectedly: {status}"))),
        }
    }

    /// Waits until it is ready or has exited, for as long as it makes progress. Returns the status if it has exited.
    ///
    /// # Errors
    /// A liveness violation if it responds but makes no progress.
    pub async fn wait_ready_or_exit(&mut self) -> Result<Option<ExitStatus>, RunError> {
        let (monitor, id) = (self.monitor.clone(), self.place.node);
        let started = tokio::select! {
            started = self.wait_for_start(Duration::MAX) => started?,
            error = monitor.wait_for_stall(id) => return Err(error),
        };
        match started {
            StartOutcome::Ready => Ok(None),
            StartOutcome::Ended(status) => Ok(Some(status)),
            StartOutcome::Waits(why) => Err(self.error(&format!("is not ready: {why}"))),
        }
    }

    /// Waits until it is ready or has ended, but not longer than this.
    pub async fn wait_for_start(&mut self, patience: Duration) -> Result<StartOutcome, RunError> {
        let began = Instant::now();
        loop {
            let ended = match &mut self.child {
                Some(child) => child.try_wait()?,
                None => return Err(self.error("was not started")),
            };
            if let Some(status) = ended {
                return Ok(StartOutcome::Ended(status));
            }
            let why = match http_get(self.place.http, "/readyz").await {
                Ok((200, _)) => return Ok(StartOutcome::Ready),
                Ok((_, why)) => why.trim().to_owned(),
                Err(error) => error.to_string(),
            };
            if began.elapsed() > patience {
                return Ok(StartOutcome::Waits(why));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The text of `/readyz`; none if the node is ready.
    pub async fn unready_reason(&self) -> Option<String> {
        match http_get(self.place.http, "/readyz").await {
            Ok((200, _)) => None,
            Ok((_, why)) => Some(why.trim().to_owned()),
            Err(error) => Some(error.to_string()),
        }
    }

    /// A value from its metrics.
    pub async fn metric(&self, name: &str) -> Option<f64> {
        let (_, page) = http_get(self.place.http, "/metrics").await.ok()?;
        let mut lines = page.lines().filter_map(|line| line.strip_prefix(name));
        lines.find_map(|rest| rest.trim().parse().ok())
    }

    /// Whether it ended with an error because of a failed disk.
    fn is_disk_failure_exit(&self, status: ExitStatus) -> bool {
        self.may_end && status.code() == Some(1)
    }

    /// Returns an error if its process has ended. If that was because of its disk, restarts it instead.
    pub(super) async fn check_running(&mut self) -> Result<(), RunError> {
        let ended = match &mut self.child {
            Some(child) => child.try_wait()?,
            None => None,
        };
        match ended {
            Some(status) if self.is_disk_failure_exit(status) => self.wait_ready().await,
            Some(status) => Err(self.error(&format!("exited unexpectedly: {status}"))),
            None => Ok(()),
        }
    }

    /// Its log since the last start.
    pub fn log_since_start(&self) -> String {
        let mut said = Vec::new();
        let read = File::open(&self.log).and_then(|mut log| {
            log.seek(SeekFrom::Start(self.log_bytes))?;
            log.read_to_end(&mut said)
        });
        match read {
            Ok(_) => String::from_utf8_lossy(&said).into_owned(),
            Err(error) => format!("{}: {error}", self.log.display()),
        }
    }

    /// The last line of its log.
    pub fn last_log_line(&self) -> String {
        let said = self.log_since_start();
        said.lines().last().unwrap_or_default().to_owned()
    }

    /// An error about this node.
    pub fn error(&self, what: &str) -> RunError {
        let (id, log, last) = (self.place.node, self.log.display(), self.last_log_line());
        format!("node {id} {what}; its last line in {log}: {last}").into()
    }

    /// Sends a signal to its process.
    pub fn signal(&self, signal: Signal) -> Result<(), RunError> {
        let pid = Pid::from_raw(i32::try_from(self.pid()?)?);
        Ok(kill_process(pid.ok_or("invalid process id 0")?, signal)?)
    }

    /// kill -9, also of a paused process.
    pub async fn kill(&mut self) -> Result<(), RunError> {
        if let Some(child) = &mut self.child {
            child.kill()?;
            self.wait_for_exit().await?;
            self.child = None;
        }
        Ok(())
    }

    /// Sends SIGTERM; the node must end by itself with exit code 0.
    pub async fn terminate(&mut self) -> Result<(), RunError> {
        self.signal(Signal::TERM)?;
        let status = self.wait_for_exit().await?;
        if !status.success() && !self.is_disk_failure_exit(status) {
            return Err(self.error(&format!("failed after SIGTERM: {status}")));
        }
        self.child = None;
        Ok(())
    }

    async fn wait_for_exit(&mut self) -> Result<ExitStatus, RunError> {
        let began = Instant::now();
        loop {
            let child = self.child.as_mut().ok_or("the node is not running")?;
            match child.try_wait()? {
                Some(status) => return Ok(status),
                None if began.elapsed() > NODE_TIMEOUT => {
                    return Err(self.error("did not exit after a signal"));
                }
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Removes all its data; it must not be running.
    pub fn wipe(&mut self) -> Result<(), RunError> {
        if self.child.is_some() {
            return Err("cannot wipe a running node".into());
        }
        match fs::remove_dir_all(&self.data) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Its disk.
    ///
    /// # Errors
    /// If it doesn't have its own.
    pub fn disk(&self) -> Result<&Volume, RunError> {
        Ok(self
            .volume
            .as_ref()
            .ok_or("the node has no dedicated disk")?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // Nobody could handle an error here.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
