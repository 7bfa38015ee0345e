//! Nodes whose disks are full. Needs root, for small file systems of their own.

use corndogs::proto::v1alpha1::*;

use super::snapshot::leave_behind;
use crate::common::cluster::Cluster;
use crate::common::large_values::{back_up, claim, write_entries};
use crate::common::small_disk::SmallDisk;
use crate::common::worker_stream::complete_by_attempt;
use crate::common::{Api, Random, metric, wait_until};

/// Fills the disk until less than the reserve is left.
const FILLER_BYTES: u64 = 2 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to mount"]
async fn a_leader_whose_disk_fills_leaves_the_lead_to_one_with_room() {
    let disk = SmallDisk::mount();
    let mut cluster = Cluster::unstarted(3).await;
    cluster.node_mut(1).set_data_dir(disk.data_dir());
    for id in cluster.ids() {
        cluster.node_mut(id).start();
    }
    cluster.wait_all_ready().await;
    cluster.run_command_ok(2, &["transfer-leader", "1"]).await;
    let filler = disk.data_dir().join("filler");
    std::fs::write(
        &filler,
        vec![7; (disk.free_bytes() - FILLER_BYTES) as usize],
    )
    .unwrap();
    wait_until("a word that the disk is almost full", async || {
        let (code, text) = cluster.node(1).readyz().await;
        (code == 503 && text.contains("almost full")).then_some(())
    })
    .await;
    wait_until("another leader", async || {
        let leader = cluster.node(2).status().await?.leader;
        [2, 3].contains(&leader).then_some(())
    })
    .await;
    // The new leader takes writes, and timeouts happen by themselves.
    let submit = SubmitTaskRequest {
        queue: "q".into(),
        timeout: 1,
        ..Default::default()
    };
    let mut api = cluster.api(2);
    api.submit(submit).await.unwrap();
    let claim = GetNextTaskRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let claimed = api.claim(claim).await.unwrap().unwrap();
    wait_until("the timeout of a task", async || {
        let task = api.get(&claimed.uuid).await.unwrap()?;
        (task.current_state == "submitted").then_some(())
    })
    .await;
    std::fs::remove_file(&filler).unwrap();
    cluster.wait_all_ready().await;
    cluster.api(1).assert_serves().await;
    cluster.assert_same_state().await;
}

/// An entry that it couldn't write would end it. So it takes none, and the others go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to mount"]
async fn a_follower_without_room_waits_for_it() {
    let disk = SmallDisk::mount();
    let mut cluster = Cluster::unstarted(3).await;
    cluster.node_mut(1).set_data_dir(disk.data_dir());
    for id in cluster.ids() {
        cluster.node_mut(id).start();
    }
    cluster.wait_all_ready().await;
    cluster.run_command_ok(3, &["transfer-leader", "2"]).await;
    disk.fill_leaving(512 << 10);
    wait_until("a node without room", async || {
        (cluster.node(1).readyz().await.0 == 503).then_some(())
    })
    .await;
    let mut api = cluster.api(3);
    for _ in 0..200 {
        let submit = SubmitTaskRequest {
            queue: "q".into(),
            payload: vec![7; 20_000].into(),
            ..Default::default()
        };
        api.submit(submit).await.unwrap();
    }
    let (code, text) = cluster.node(1).readyz().await;
    assert_eq!(code, 503, "{text}");
    // After a restart it can't catch up, and reports why.
    cluster.node_mut(1).kill();
    cluster.node_mut(1).start();
    wait_until("a starting node that reports its full disk", async || {
        let (_, text) = cluster.node(1).readyz().await;
        (text.contains("starting") && text.contains("almost full")).then_some(())
    })
    .await;
    disk.remove_filler();
    cluster.wait_all_ready().await;
    cluster.assert_same_state().await;
    cluster.api(1).assert_serves().await;
}

const PAYLOAD_BYTES: usize = 512 << 10;

async fn submit_large(api: &mut Api, count: usize, random: &mut Random) {
    for _ in 0..count {
        let submit = SubmitTaskRequest {
            queue: "q".into(),
            uuid: random.uuid(),
            payload: vec![7; PAYLOAD_BYTES].into(),
            ..Default::default()
        };
        wait_until("space for a task", async || {
            api.submit(submit.clone()).await.ok()
        })
        .await;
    }
}

/// The follower's disk holds neither both backlogs, nor its own and the new tasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to mount"]
async fn follower_catches_up_with_a_backlog_above_half_of_its_volume() {
    let (disk, mut random) = (SmallDisk::mount_sized(64 << 10), Random::seeded("backlog"));
    let mut cluster = Cluster::unstarted(3).await;
    cluster.node_mut(3).set_data_dir(disk.data_dir());
    for id in cluster.ids() {
        cluster.node_mut(id).configure(|setup| {
            setup
                .arg("--snapshot-every", "20")
                .arg("--election-timeout", "3s")
        });
        cluster.node_mut(id).start();
    }
    cluster.wait_all_ready().await;
    cluster.run_command_ok(1, &["transfer-leader", "1"]).await;
    submit_large(&mut cluster.api(3), 70, &mut random).await;
    cluster.node_mut(3).stop().await;

    let mut api = cluster.api(1);
    for _ in 0..60 {
        let task = api.claim(claim()).await.unwrap().unwrap();
        api.complete(complete_by_attempt(&task)).await.unwrap();
    }
    submit_large(&mut api, 60, &mut random).await;
    let last_index = cluster.node(1).own_status().await.unwrap().last_log_index;
    write_entries(&mut api, 40).await;
    cluster.wait_for_purge(last_index).await;

    cluster.node_mut(3).start();
    cluster.wait_all_ready().await;
    let fetched = metric(cluster.node(3).http, "corndogs_fetched_value_bytes_total").await;
    assert_eq!(fetched, (60 * PAYLOAD_BYTES) as f64);
    back_up(cluster.node(3).grpc).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to mount"]
async fn leader_whose_last_follower_has_no_space_for_a_snapshot_reports_an_outage() {
    let disk = SmallDisk::mount();
    let mut cluster = Cluster::unstarted(3).await;
    cluster.node_mut(1).set_data_dir(disk.data_dir());
    for id in cluster.ids() {
        let node = cluster.node_mut(id);
        node.configure(|setup| setup.arg("--snapshot-every", "100"));
        node.start();
    }
    cluster.wait_all_ready().await;
    let behind = cluster.node(1).own_status().await.unwrap().last_log_index;
    cluster.node_mut(1).stop().await;
    leave_behind(
        &cluster,
        behind,
        30_000,
        &mut Random::seeded("behind a snapshot"),
    )
    .await;
    disk.fill_leaving(2 << 20);
    cluster.node_mut(1).start();
    let rejects_submits = async |http| metric(http, "corndogs_disk_rejects_submits").await == 1.0;
    wait_until("the follower's reason", async || {
        let (_, text) = cluster.node(1).readyz().await;
        let has_reason = text.contains("the last snapshot transfer failed");
        (has_reason && rejects_submits(cluster.node(1).http).await).then_some(())
    })
    .await;

    let leader = wait_until("a leader", async || {
        Some(cluster.node(2).status().await?.leader).filter(|id| *id > 1)
    })
    .await;
    cluster.node_mut(if leader == 2 { 3 } else { 2 }).kill();
    wait_until("the report of the outage", async || {
        let node = cluster.node(leader);
        let outlook = node.status().await?.outlook;
        let is_reported = outlook.contains("Writes are unavailable")
            && outlook.contains("Node 1 reports: the last snapshot transfer failed");
        (is_reported && metric(node.http, "corndogs_ready").await == 0.0).then_some(())
    })
    .await;

    disk.grow();
    wait_until("the recovery", async || {
        let status = cluster.node(leader).status().await?;
        let mut nodes = status.nodes.iter();
        nodes
            .all(|node| node.refuses_writes.is_empty() && node.lag_reason.is_empty())
            .then_some(())
    })
    .await;
    cluster.api(leader).assert_serves().await;
    assert!(!rejects_submits(cluster.node(1).http).await);
}
