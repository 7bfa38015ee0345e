//! Network faults between the nodes. Clients still reach all nodes, including isolated ones, which must not return stale
//! responses.

use std::time::{Duration, Instant};

use super::context::FaultContext;
use crate::RunError;
use crate::cluster::link::{LinkMode, LinkStats};
use crate::cluster::proxy::LinkId;
use crate::format::format_count;

/// The ways to block a link.
const BLOCKING_MODES: [LinkMode; 4] = [
    LinkMode::Cut,
    LinkMode::Refused,
    LinkMode::Held,
    LinkMode::Lost,
];

/// Isolates the leader.
pub async fn partition(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.leader_or_any()?;
    let flow = random_blocking_mode(scene);
    scene.begin(&[id]);
    let ways = scene.cluster.links_around(&[id]);
    disrupt_links(scene, &ways, flow).await
}

/// Drops everything that the victim sends or should receive.
pub async fn blackhole(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.victim()?;
    scene.begin(&[id]);
    let ways = scene.cluster.links_around(&[id]);
    disrupt_links(scene, &ways, LinkMode::Lost).await
}

/// Splits the nodes in two. With an odd number of nodes, one part can go on.
pub async fn halves(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let minority = (scene.cluster.ids().len() - 1) / 2;
    let ids = scene.victims(minority.max(1))?;
    let flow = random_blocking_mode(scene);
    scene.begin(&ids);
    let ways = scene.cluster.links_around(&ids);
    disrupt_links(scene, &ways, flow).await
}

/// Blocks only one direction: the victim can send but not receive, or receive but not send.
pub async fn one_way(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.victim()?;
    let is_deaf = scene.chance(50);
    let flow = match scene.chance(50) {
        true => LinkMode::Held,
        false => LinkMode::Lost,
    };
    scene.begin(&[id]);
    scene.record_detail(match is_deaf {
        true => "incoming traffic blocked",
        false => "outgoing traffic blocked",
    });
    let mut ways = scene.cluster.links_around(&[id]);
    ways.retain(|(from, to)| id == if is_deaf { *to } else { *from });
    disrupt_links(scene, &ways, flow).await
}

/// Isolates the victim and reconnects it, again and again.
pub async fn flapping(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    const PHASE_MS: std::ops::Range<u64> = 50..1_000;
    let id = scene.victim()?;
    scene.begin(&[id]);
    let ways = scene.cluster.links_around(&[id]);
    let before = scene.cluster.links()?.stats(&ways);
    let began = Instant::now();
    let lasts = scene.duration();
    let mut times = 0;
    while times == 0 || began.elapsed() < lasts {
        let flow = random_blocking_mode(scene);
        for flow in [flow, LinkMode::Open] {
            scene.cluster.links()?.set(&ways, flow);
            let phase_ms = PHASE_MS.start + scene.random.below(PHASE_MS.end - PHASE_MS.start);
            tokio::time::sleep(Duration::from_millis(phase_ms)).await;
        }
        times += 1;
    }
    scene.record_detail(format!("{times} times"));
    heal_links(scene, &ways, before).await
}

/// Slows down the links of the victim or of all nodes: from the latency of a distant data center to almost an election timeout.
pub async fn slow(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    const DELAYS_MS: [u64; 4] = [5, 20, 80, 250];
    let id = scene.victim()?;
    let ids = scene.cluster.ids();
    let is_all = scene.chance(50);
    let delay_ms = scene.random.choose(&DELAYS_MS).copied().unwrap_or_default();
    let jitter_ms = scene.random.below(2 * delay_ms);
    let mut ways = scene.cluster.links_around(&[id]);
    if is_all {
        let pairs = ids
            .iter()
            .flat_map(|from| ids.iter().map(move |to| (*from, *to)));
        ways = pairs.filter(|(from, to)| from != to).collect();
    }
    scene.begin(if is_all {
        &ids
    } else {
        std::slice::from_ref(&id)
    });
    let flow = LinkMode::Slow {
        delay_ms,
        jitter_ms,
    };
    scene.record_detail(format!(
        "{delay_ms} ms delay with up to {jitter_ms} ms jitter"
    ));
    disrupt_links(scene, &ways, flow).await
}

/// Lets only few bytes a second pass on the links of the victim. Pings wait behind log entries, and heartbeats come late.
pub async fn narrow(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    const BYTES_PER_S: [u64; 3] = [20_000, 100_000, 1_000_000];
    let id = scene.victim()?;
    let bytes_per_s = scene.random.choose(&BYTES_PER_S).copied();
    let bytes_per_s = bytes_per_s.unwrap_or(BYTES_PER_S[0]);
    scene.begin(&[id]);
    scene.record_detail(format!("{} bytes per second", format_count(bytes_per_s)));
    let ways = scene.cluster.links_around(&[id]);
    disrupt_links(scene, &ways, LinkMode::Narrow { bytes_per_s }).await
}

fn random_blocking_mode(scene: &mut FaultContext<'_>) -> LinkMode {
    scene
        .random
        .choose(&BLOCKING_MODES)
        .copied()
        .unwrap_or(LinkMode::Cut)
}

async fn disrupt_links(
    scene: &mut FaultContext<'_>,
    ways: &[LinkId],
    flow: LinkMode,
) -> Result<(), RunError> {
    let before = scene.cluster.links()?.stats(ways);
    scene.cluster.links()?.set(ways, flow);
    match flow {
        LinkMode::Open | LinkMode::Slow { .. } | LinkMode::Narrow { .. } => {}
        LinkMode::Held => scene.record_detail("packets are held"),
        LinkMode::Lost => scene.record_detail("packets are dropped"),
        LinkMode::Cut => scene.record_detail("connections are reset"),
        LinkMode::Refused => scene.record_detail("connections are refused"),
    }
    match flow {
        LinkMode::Slow { .. } | LinkMode::Narrow { .. } => scene.wait_for_duration().await,
        _ => scene.wait_for_majority().await?,
    }
    heal_links(scene, ways, before).await
}

async fn heal_links(
    scene: &mut FaultContext<'_>,
    ways: &[LinkId],
    before: LinkStats,
) -> Result<(), RunError> {
    let links = scene.cluster.links()?;
    links.heal_all();
    let after = links.stats(ways);
    scene.record_detail(format!("{} one-way links", ways.len()));
    for (count, what) in [
        (after.resets - before.resets, "connections reset"),
        (after.lost - before.lost, "bytes dropped"),
        (after.late - before.late, "bytes delayed"),
        (after.held - before.held, "bytes held"),
    ] {
        if count > 0 {
            scene.record_detail(format!("{} {what}", format_count(count)));
        }
    }
    scene.cluster.wait_all_ready().await
}
