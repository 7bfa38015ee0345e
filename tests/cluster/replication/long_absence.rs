//! Measures the impact on the running nodes when a follower returns after a long absence.
//!
//! `CORNDOGS_AWAY_ENTRIES` sets how many log entries it misses, and `CORNDOGS_AWAY_WRITERS` how many clients write them. More
//! clients mean more tasks per entry. The measurements are printed for information.

use std::time::{Duration, Instant};

use crate::common::cluster::Cluster;
use crate::common::submitters::{SubmitTiming, Submitters, quantile_ms};
use crate::common::{Random, env_number};

/// The number of timed clients, and how long each rests after a call, so that the machine isn't full.
const CLIENTS: usize = 16;
const REST: Duration = Duration::from_millis(20);
/// How long calls are timed before the node returns, and after it has caught up.
const CALM: Duration = Duration::from_secs(2);
/// Enough for a million entries on a small machine.
const PATIENCE: Duration = Duration::from_secs(600);
/// The node has caught up when it lacks no more entries than this.
const LEVEL: u64 = 200;

/// A process's peak resident memory since this was last called, in MiB.
fn peak_rss_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    // Writing 5 resets the peak.
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
    kib.map_or(0, |kib| kib.parse::<u64>().unwrap() / 1024)
}

fn row(phase: &str, time: Duration, submits: Vec<SubmitTiming>, rss_mib: [u64; 3]) {
    let took: Vec<Duration> = submits.iter().map(|submit| submit.took).collect();
    let [leader, other, away] = rss_mib;
    println!(
        "| {phase} | {:.1} | {} | {:.2} / {:.2} / {:.2} | {leader} | {other} | {away} |",
        time.as_secs_f64(),
        took.len(),
        quantile_ms(&took, 0.5),
        quantile_ms(&took, 0.99),
        quantile_ms(&took, 1.0)
    );
}

async fn last_index(cluster: &Cluster, id: u64) -> u64 {
    cluster.node(id).own_status().await.unwrap().last_log_index
}

/// Waits until the log has grown by this many entries.
async fn fill(cluster: &Cluster, leader: u64, entries: u64) {
    let began = Instant::now();
    let until = last_index(cluster, leader).await + entries;
    let writers = env_number("CORNDOGS_AWAY_WRITERS", 4) as usize;
    let writers = Submitters::start(&[cluster.api(leader)], writers, Duration::ZERO);
    while last_index(cluster, leader).await < until {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let (tasks, took) = (writers.take_timings().len(), began.elapsed());
    writers.stop().await;
    println!("away for {entries} entries, {tasks} tasks, {took:.0?}");
}

async fn caught_up(cluster: &Cluster, id: u64, leader: u64) {
    let began = Instant::now();
    loop {
        let at = last_index(cluster, leader).await;
        let own = cluster.node(id).own_status().await;
        if own.is_some_and(|own| own.applied_index + LEVEL >= at) {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "not caught up in {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_others_go_on_while_a_follower_catches_up() {
    let entries = env_number("CORNDOGS_AWAY_ENTRIES", 1000);
    let every = (entries / 10).clamp(500, 100_000).to_string();
    let mut random = Random::seeded("away");
    let mut cluster = Cluster::start_with(3, |setup| setup.arg("--snapshot-every", &every)).await;
    let (away, leader) = cluster.follower_and_leader(&mut random).await;
    let others = cluster.other_ids(away);
    let other = *others.iter().find(|id| **id != leader).unwrap();
    cluster.node_mut(away).kill();
    let behind = last_index(&cluster, leader).await;
    fill(&cluster, leader, entries).await;
    cluster.wait_for_purge(behind).await;

    println!("| | s | submits | submit p50 / p99 / max ms | RSS leader MiB | follower | away |");
    println!("|---|--:|--:|--:|--:|--:|--:|");
    let apis = [cluster.api(leader), cluster.api(other)];
    let writers = Submitters::start(&apis, CLIENTS, REST);
    let peak_rss = |cluster: &Cluster| {
        [leader, other, away].map(|id| {
            let node = cluster.node(id);
            let is_running = node.is_serving();
            if is_running {
                peak_rss_mib(node.pid())
            } else {
                0
            }
        })
    };
    tokio::time::sleep(Duration::from_secs(1)).await;
    let _warm_up = (writers.take_timings(), peak_rss(&cluster));
    tokio::time::sleep(CALM).await;
    row("away", CALM, writers.take_timings(), peak_rss(&cluster));

    let began = Instant::now();
    cluster.node_mut(away).start();
    caught_up(&cluster, away, leader).await;
    let took = began.elapsed();
    row(
        "catching up",
        took,
        writers.take_timings(),
        peak_rss(&cluster),
    );
    tokio::time::sleep(CALM).await;
    row(
        "caught up",
        CALM,
        writers.take_timings(),
        peak_rss(&cluster),
    );
    writers.stop().await;

    let stderr = cluster.node(away).stderr();
    assert!(stderr.contains("receiving a snapshot"), "{stderr}");
    cluster.node_mut(away).wait_ready().await;
    cluster.assert_same_state().await;
}
