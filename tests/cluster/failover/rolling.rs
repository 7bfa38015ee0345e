//! A rolling restart of all nodes causes no client errors.

use std::time::Duration;

use crate::common::Random;
use crate::common::cluster::Cluster;
use crate::common::history::History;
use crate::common::workload::drain;
use crate::load::{CLIENTS, Load, check_everywhere};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rolling_restart_shows_no_error_to_clients_that_try_another_node() {
    let mut random = Random::seeded("rolling restart");
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, "rolling", &mut random, Duration::from_secs(20));
    load.progress().await;
    // The leader comes last, so usually only one restart moves the leadership.
    let leader = cluster.leader().await;
    let mut order = cluster.other_ids(leader);
    order.push(leader);
    for id in order {
        tokio::time::sleep(Duration::from_millis(200 + random.below(300))).await;
        let end = cluster.node_mut(id).stop().await;
        assert_eq!(end.code(), Some(0), "{}", cluster.node(id).stderr());
        load.progress().await;
        cluster.node_mut(id).start();
        cluster.node_mut(id).wait_ready().await;
    }
    load.progress().await;
    let record = load.stop().await;
    println!(
        "{} events, {} errors seen",
        record.events.len(),
        record.unknown.len()
    );
    for error in &record.unknown {
        println!("seen by the application: {error}");
    }
    assert!(record.events.len() > CLIENTS, "there was no load");
    let mut history = History::default();
    check_everywhere(&cluster, &mut history, &record).await;
    history.check_drained(&drain(&cluster.api(1)).await);
    cluster.assert_same_state().await;
    assert_eq!(record.unknown, Vec::<String>::new(), "errors were seen");
}
