//! `corndogs work`, which runs a program for each task.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use corndogs::proto::v1alpha1::*;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;

use crate::common::{Api, Server, binary, metric, wait_until};
use crate::tasks::additions::submit;

/// A worker whose handler is a shell script. The handler runs in its own directory; the worker is killed when dropped.
struct Worker {
    child: Child,
    home: TempDir,
}

impl Worker {
    /// Starts it; the flags are split at spaces.
    fn start(server: &Server, flags: &str, script: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        let mut command = Command::new(binary());
        command
            .args(["work", "-q", "q", "-a", &server.grpc.to_string()])
            .args(flags.split_whitespace())
            .args(["--", "sh", "-c", script])
            .current_dir(home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(home.path().join("stderr")).unwrap());
        let child = command.spawn().unwrap();
        Self { child, home }
    }

    /// A file that the handlers wrote; empty if there is none.
    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).unwrap_or_default()
    }

    fn write(&self, name: &str) {
        fs::write(self.home.path().join(name), "").unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits until a file contains a text: stderr, or a file that a handler wrote.
    async fn until_said(&mut self, name: &str, text: &str) {
        wait_until(text, async || {
            let stderr = self.read("stderr");
            assert_eq!(self.child.try_wait().unwrap(), None, "{stderr}");
            self.read(name).contains(text).then_some(())
        })
        .await;
    }

    /// Waits for its end: the exit code and stderr.
    async fn ended(&mut self) -> (Option<i32>, String) {
        let ended = async || self.child.try_wait().unwrap();
        let status = wait_until("the worker's end", ended).await;
        (status.code(), self.read("stderr"))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        if std::thread::panicking() {
            eprintln!("--- the worker's stderr:\n{}", self.read("stderr"));
        }
    }
}

fn task(payload: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        payload: payload.to_owned().into(),
        ..submit("q")
    }
}

async fn until_state(api: &mut Api, task: &Task, state: &str) -> Task {
    wait_until(state, async || {
        let now = api.get(&task.uuid).await.unwrap().unwrap();
        (now.current_state == state).then_some(now)
    })
    .await
}

#[tokio::test]
async fn a_program_works_on_tasks_and_its_exit_code_ends_them() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let good = SubmitTaskRequest {
        metadata: [("tenant".to_owned(), "a b".to_owned())].into(),
        ..task("hello")
    };
    let good = api.submit(good).await.unwrap();
    let script = "
        payload=$(cat)
        [ $payload = hello ] || { echo no $payload here >&2; exit 3; }
        echo $CORNDOGS_TASK_UUID $CORNDOGS_TASK_QUEUE $CORNDOGS_TASK_ATTEMPT $CORNDOGS_TASK_WORKER \\
            $CORNDOGS_METADATA_tenant $CORNDOGS_ADDRESS >told";
    let mut worker = Worker::start(&server, "--worker me", script);
    worker.until_said("told", "\n").await;
    until_state(&mut api, &good, "completed").await;
    let told = format!("{} q 1 me a b {}\n", good.uuid, server.grpc);
    assert_eq!(worker.read("told"), told);

    let request = SubmitTaskRequest {
        max_attempts: 1,
        ..task("mercy")
    };
    let bad = api.submit(request).await.unwrap();
    let dead = until_state(&mut api, &bad, "dead").await;
    assert_eq!(dead.last_error, "no mercy here");
    worker.signal(Signal::TERM);
    let (code, said) = worker.ended().await;
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("no mercy here"), "{said}");
    assert!(said.ends_with("stopped: 1 completed, 1 failed\n"), "{said}");
}

#[tokio::test]
async fn a_completion_and_the_next_claim_are_one_log_entry() {
    const TASKS: usize = 60;
    let server = Server::start().await;
    let mut api = server.api().await;
    for _ in 0..TASKS {
        api.submit(task("")).await.unwrap();
    }
    let syncs = async || metric(server.http, "corndogs_log_fsync_seconds_count").await;
    let before = syncs().await;
    let mut worker = Worker::start(&server, "", "echo >>done");
    worker.until_said("done", &"\n".repeat(TASKS)).await;
    worker.signal(Signal::TERM);
    let (_, said) = worker.ended().await;
    assert!(said.contains("stopped: 60 completed, 0 failed"), "{said}");
    // The two calls may come apart now and then.
    let syncs = syncs().await - before;
    assert!(syncs < 1.7 * TASKS as f64, "{syncs} syncs");
}

#[tokio::test]
async fn a_lost_lease_ends_all_that_a_handler_started() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let held = api.submit(task("")).await.unwrap();
    let script = "sleep 1000 & echo $$ $! >pids.new; mv pids.new pids; wait";
    let mut worker = Worker::start(&server, "--lease 4s", script);
    worker.until_said("pids", "\n").await;
    let pids = worker.read("pids");
    let pids = pids.split_whitespace().map(|pid| pid.parse().unwrap());
    let pids: Vec<Pid> = pids.map(|pid| Pid::from_raw(pid).unwrap()).collect();
    // This takes longer than the lease, which is extended.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    let now = api.get(&held.uuid).await.unwrap().unwrap();
    assert_eq!(
        (now.current_state.as_str(), now.attempt),
        ("submitted-working", 1)
    );
    assert!(pids.iter().all(|pid| test_kill_process(*pid).is_ok()));
    let cancel = CancelTaskRequest {
        uuid: now.uuid,
        queue: now.queue,
        current_state: now.current_state,
        attempt: 0,
        ..Default::default()
    };
    api.client.cancel_task(cancel).await.unwrap();
    wait_until("the end of both processes", async || {
        let is_gone = |pid: &Pid| test_kill_process(*pid).is_err();
        pids.iter().all(is_gone).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_worker_that_is_told_to_stop_waits_and_told_again_gives_back() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let [first, second, third] = [1, 2, 3].map(|_| task(""));
    let first = api.submit(first).await.unwrap();
    let second = api.submit(second).await.unwrap();
    // Both handlers run at the same time: each waits for the other.
    let script = "
        echo yes >began-$CORNDOGS_TASK_UUID
        while [ $(ls began-* | wc -l) -lt 2 ]; do sleep 0.02; done
        while [ ! -e end-$CORNDOGS_TASK_UUID ]; do sleep 0.02; done";
    let mut worker = Worker::start(&server, "--jobs 2", script);
    for task in [&first, &second] {
        let began = format!("began-{}", task.uuid);
        worker.until_said(&began, "yes").await;
    }
    worker.signal(Signal::INT);
    let waits = "no longer claiming tasks, and waiting for";
    worker.until_said("stderr", waits).await;
    // A second signal within a second is a duplicate.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let third = api.submit(third).await.unwrap();
    worker.write(&format!("end-{}", first.uuid));
    until_state(&mut api, &first, "completed").await;
    worker.signal(Signal::INT);
    let (code, said) = worker.ended().await;
    assert_eq!(code, Some(0), "{said}");
    let back = api.get(&second.uuid).await.unwrap().unwrap();
    assert_eq!(back.current_state, "submitted", "{said}");
    assert_eq!((back.last_error.as_str(), back.attempt), ("", 1));
    assert_eq!(api.get(&third.uuid).await.unwrap(), Some(third));
}

#[tokio::test]
async fn a_server_that_goes_away_is_waited_for() {
    let mut server = Server::start().await;
    let mut api = server.api().await;
    let held = api.submit(task("")).await.unwrap();
    let script = "echo yes >began; while [ ! -e end ]; do sleep 0.02; done";
    let mut worker = Worker::start(&server, "", script);
    worker.until_said("began", "yes").await;
    server.kill();
    worker.write("end");
    let tries = "retrying until the server responds";
    worker.until_said("stderr", tries).await;
    let server = server.restart().await;
    let mut api = server.api().await;
    until_state(&mut api, &held, "completed").await;
    worker.until_said("stderr", "is reachable again").await;
    let said = worker.read("stderr");
    assert_eq!(said.matches(tries).count(), 1, "{said}");
}

#[tokio::test]
async fn a_program_that_cant_be_run_costs_no_attempt() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(task("")).await.unwrap();
    let mut command = Command::new(binary());
    let address = server.grpc.to_string();
    command.args(["work", "-q", "q", "-a", &address, "./nowhere"]);
    let ran = tokio::task::spawn_blocking(move || command.output().unwrap());
    let ran = ran.await.unwrap();
    let said = String::from_utf8(ran.stderr).unwrap();
    assert_eq!(ran.status.code(), Some(1), "{said}");
    assert!(said.contains("cannot run ./nowhere: "), "{said}");
    let now = api.get(&task.uuid).await.unwrap().unwrap();
    assert_eq!(now.current_state, "submitted");
}

/// Everything behind the first word is the program's; before it, an option that nobody knows is none.
#[tokio::test]
async fn an_unknown_option_is_no_program() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let task = api.submit(task("")).await.unwrap();
    let address = server.grpc.to_string();
    for words in ["-j4 --queu q -- true", "-q q --threads 4 -- true"] {
        let mut command = Command::new(binary());
        command
            .args(["work", "-a", &address])
            .args(words.split(' '));
        let ran = tokio::task::spawn_blocking(move || command.output().unwrap());
        assert_eq!(ran.await.unwrap().status.code(), Some(2), "{words}");
    }
    assert_eq!(api.get(&task.uuid).await.unwrap().unwrap(), task);
    let worker = Worker::start(&server, "-j4", "exit 0");
    until_state(&mut api, &task, "completed").await;
    drop(worker);
}
