//! Measures how hostile and broken clients affect a server and a concurrent well-behaved client.
//!
//!     cargo run --example attacks -- --binary target/release/corndogs
//!
//! Each attack runs against its own server, on loopback, with a new data directory and a limit of 1,024 open files.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods
)]

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use corndogs::proto::v1alpha1::SubmitTaskRequest;
use corndogs::proto::v1alpha1::corndogs_service_client::CorndogsServiceClient;
use corndogs::reload::NamedFile;
use corndogs::tls::{ClientFiles, ClientTls, Connector};
use tempfile::TempDir;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

#[path = "../tests/e2e/attacks.rs"]
#[allow(dead_code)]
mod attacks;
#[path = "../tests/common/certs.rs"]
#[allow(dead_code)]
mod certs;
#[path = "../tests/common/web.rs"]
#[allow(dead_code)]
mod web;
#[path = "../tests/e2e/wire.rs"]
#[allow(dead_code)]
mod wire;

use attacks::{Attack, peak_bytes};
use certs::{CertAuthority, MountedSecret};

/// The timeout of a call.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// How long a server may take to start.
const START_LIMIT: Duration = Duration::from_secs(30);
/// The delay between submissions by the well-behaved client.
const PAUSE: Duration = Duration::from_millis(5);

/// Show the server's peak memory and a well-behaved client's latency during each attack.
#[derive(Parser)]
struct Options {
    /// The server to attack [default: CORNDOGS_BIN, else target/release/corndogs].
    #[arg(long)]
    binary: Option<PathBuf>,
    /// How long each attack lasts.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Run only the attacks whose names contain this text.
    #[arg(default_value = "")]
    only: String,
}

type Begin = fn(SocketAddr) -> Option<Attack>;

/// The name of each attack, whether the server uses TLS, and the function that starts the attack.
const ATTACKS: &[(&str, bool, Begin)] = &[
    ("none", false, |_| None),
    ("none, with TLS", true, |_| None),
    ("1,100 idle connections", false, |server| {
        Some(Attack::idle(server, 1100))
    }),
    ("300 silent connections, TLS", true, |server| {
        Some(Attack::silent(server, 300))
    }),
    ("1,000 half messages, 1 connection", false, |server| {
        Some(Attack::half_messages(server, 1, 1000))
    }),
    ("1,000 half messages, 100 connections", false, |server| {
        Some(Attack::half_messages(server, 100, 10))
    }),
    ("10,000 heads, 10 connections", false, |server| {
        Some(Attack::heads(server, 10, 1000))
    }),
    ("1,000 unread lists, 1 connection", false, |server| {
        Some(Attack::unread_lists(server, 1, 1000))
    }),
    ("1,000 unread lists, 100 connections", false, |server| {
        Some(Attack::unread_lists(server, 100, 10))
    }),
];

#[tokio::main]
async fn main() {
    let options = Options::parse();
    let named = std::env::var_os("CORNDOGS_BIN").map(PathBuf::from);
    let binary = options.binary.or(named);
    let binary = binary.unwrap_or_else(|| PathBuf::from("target/release/corndogs"));
    println!("{}, {} s each\n", binary.display(), options.seconds);
    println!(
        "| {:36} | peak MiB | submits | p50 ms | p99 ms | p99 ms, new connection | errors |",
        "attack"
    );
    println!("|{:-<38}|--:|--:|--:|--:|--:|--:|", "");
    for (name, with_tls, begin) in ATTACKS {
        if name.contains(&options.only) {
            let target = Target::start(&binary, *with_tls).await;
            let row = target
                .measure(*begin, Duration::from_secs(options.seconds))
                .await;
            println!("| {name:36} | {row} |");
        }
    }
}

/// The server under attack. It is killed when dropped.
struct Target {
    grpc: SocketAddr,
    child: Child,
    tls: Option<ClientTls>,
    _home: TempDir,
    _secret: Option<MountedSecret>,
}

impl Target {
    async fn start(binary: &PathBuf, with_tls: bool) -> Self {
        let home = tempfile::tempdir().unwrap();
        let listeners = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [grpc, http] = listeners.map(|listener| listener.local_addr().unwrap());
        let secret = with_tls.then(|| {
            let ca = CertAuthority::new("attacked");
            MountedSecret::new(&ca.issue(&["localhost", "127.0.0.1"]), &ca)
        });
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -n 1024; exec \"$@\"", "sh"]);
        command.arg(binary).arg("run");
        command.arg("--data-dir").arg(home.path().join("data"));
        command.args([
            "--listen",
            &grpc.to_string(),
            "--http-listen",
            &http.to_string(),
        ]);
        if let Some(secret) = &secret {
            command.arg("--tls-cert").arg(secret.cert_path());
            command.arg("--tls-key").arg(secret.key_path());
        }
        let child = command
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let target = Self {
            grpc,
            child,
            tls: secret.as_ref().map(client_tls),
            _home: home,
            _secret: secret,
        };
        let until = Instant::now() + START_LIMIT;
        while !web::is_ready(http) {
            assert!(Instant::now() < until, "the server failed to start");
            sleep(Duration::from_millis(20)).await;
        }
        target
    }

    async fn connect(&self) -> Result<CorndogsServiceClient<Channel>, String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{}", self.grpc)).unwrap();
        let endpoint = endpoint.connect_timeout(CALL_LIMIT).timeout(CALL_LIMIT);
        let connected = match &self.tls {
            None => endpoint.connect().await,
            Some(tls) => {
                endpoint
                    .connect_with_connector(Connector::new(tls.clone()))
                    .await
            }
        };
        connected
            .map(CorndogsServiceClient::new)
            .map_err(|error| format!("{error:?}"))
    }

    /// A row of the table.
    async fn measure(self, begin: Begin, lasts: Duration) -> String {
        // Enough for full pages of lists.
        let mut client = self.connect().await.unwrap();
        for _ in 0..5 {
            submit(&mut client, 1 << 20).await.unwrap();
        }
        let attack = begin(self.grpc);
        let until = Instant::now() + lasts;
        let this = Arc::new(self);
        let (kept, new) = (Figures::default(), Figures::default());
        let mut clients = JoinSet::new();
        for _ in 0..4 {
            clients.spawn(keeps_its_connection(client.clone(), kept.clone(), until));
        }
        clients.spawn(connects_anew(this.clone(), new.clone(), until));
        clients.join_all().await;
        let peak_mib = peak_bytes(this.child.id()) >> 20;
        drop(attack);
        let (mut kept, mut new) = (kept.0.lock().await, new.0.lock().await);
        format!(
            "{peak_mib} | {} | {:.1} | {:.1} | {:.1} | {}",
            kept.ms.len() + new.ms.len(),
            kept.percentile(50),
            kept.percentile(99),
            new.percentile(99),
            kept.errors + new.errors
        )
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn client_tls(secret: &MountedSecret) -> ClientTls {
    let path = secret.ca_path();
    let origin = "attacks".into();
    let ca = NamedFile { origin, path };
    ClientTls::load(&ClientFiles { ca, identity: None }).unwrap()
}

/// Submission latencies.
#[derive(Clone, Default)]
struct Figures(Arc<Mutex<Measured>>);

#[derive(Default)]
struct Measured {
    ms: Vec<f64>,
    errors: usize,
}

impl Figures {
    async fn note(&self, begun: Instant, result: Result<(), String>) {
        let mut measured = self.0.lock().await;
        measured.ms.push(begun.elapsed().as_secs_f64() * 1000.0);
        if let Err(error) = result {
            measured.errors += 1;
            if measured.errors == 1 {
                eprintln!("first error: {error}");
            }
        }
    }
}

impl Measured {
    fn percentile(&mut self, percent: usize) -> f64 {
        self.ms.sort_by(f64::total_cmp);
        let at = self.ms.len() * percent / 100;
        self.ms.get(at).copied().unwrap_or(f64::NAN)
    }
}

async fn submit(client: &mut CorndogsServiceClient<Channel>, payload: usize) -> Result<(), String> {
    let request = SubmitTaskRequest {
        payload: vec![0; payload].into(),
        ..Default::default()
    };
    let submitted = timeout(CALL_LIMIT, client.submit_task(request)).await;
    let submitted = submitted.map_err(|_| "timed out".to_owned())?;
    submitted.map(drop).map_err(|status| format!("{status:?}"))
}

async fn keeps_its_connection(
    mut client: CorndogsServiceClient<Channel>,
    figures: Figures,
    until: Instant,
) {
    while Instant::now() < until {
        let begun = Instant::now();
        let result = submit(&mut client, 128).await;
        figures.note(begun, result).await;
        sleep(PAUSE).await;
    }
}

async fn connects_anew(target: Arc<Target>, figures: Figures, until: Instant) {
    while Instant::now() < until {
        let begun = Instant::now();
        let result = match target.connect().await {
            Ok(mut client) => submit(&mut client, 128).await,
            Err(error) => Err(error),
        };
        figures.note(begun, result).await;
        sleep(PAUSE).await;
    }
}
