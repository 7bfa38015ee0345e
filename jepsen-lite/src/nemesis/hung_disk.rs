//! A node's disk operations stop returning, as on a detached network volume.

use super::context::FaultContext;
use crate::RunError;
use crate::cluster::strace::SyscallInjector;

/// The calls that hang. Nodes use them only on files.
const CALLS: [&str; 3] = [
    "fdatasync,fsync",
    "pwrite64",
    "fdatasync,fsync,sync_file_range,pwrite64,pread64,getdents64",
];
/// Half an hour in microseconds. A delayed call continues as soon as strace detaches.
const DELAY: &str = "delay_enter=1800000000";

/// Lets the calls hang for a while. After a long fault, the node must be unready and the others must accept writes.
pub async fn inject(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.victim()?;
    let calls = *scene.random.choose(&CALLS).ok_or("no calls are defined")?;
    let node = scene.cluster.node(id)?;
    let (process, output) = (node.pid()?, node.data_dir().with_extension("trace"));
    scene.begin(&[id]);
    scene.record_detail(calls);
    let mut tracer = SyscallInjector::attach(process, calls, DELAY, &[], output).await?;
    if scene.is_lasting() {
        scene.cluster.check_withdrawal(id).await?;
    }
    scene.wait_for_majority().await?;
    tracer.detach().await?;
    scene.cluster.wait_all_ready().await
}
