//! The thread that watches for disk stalls. It never uses the disk or the state, so it runs when all others are blocked.

mod standby;

use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::watch;

use super::signals::shutdown_signal;
use crate::node::disk_stall::{DiskMonitor, SAMPLE_INTERVAL};
use crate::{output, systemd};
pub use standby::Standby;

/// Starts the thread, which runs until the process exits.
///
/// # Errors
/// If no thread can be started.
pub fn start(disk: Arc<DiskMonitor>, standby: Standby) -> io::Result<()> {
    spawn_thread("disk-watchdog", move || run(disk, standby).boxed_local())
}

fn spawn_thread(
    name: &'static str,
    work: impl FnOnce() -> LocalBoxFuture<'static, io::Result<()>> + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(work())) {
            tracing::error!(%error, "the {name} thread failed");
        }
    };
    std::thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map(drop)
}

async fn run(disk: Arc<DiskMonitor>, standby: Standby) -> io::Result<()> {
    let mut signal = pin!(shutdown_signal());
    let mut is_stopping = false;
    let needs_standby = watch::Sender::new(false);
    loop {
        tokio::select! {
            () = &mut signal, if !is_stopping => is_stopping = true,
            () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
        }
        let status = disk.sample();
        let why = status.stall_message().unwrap_or_default();
        systemd::set_alive(!status.fails_liveness);
        if is_stopping && status.rejects_calls && status.is_overdue {
            exit(&why, &standby);
        }
        let had_standby = needs_standby.send_replace(status.needs_standby);
        if status.needs_standby && !had_standby {
            let (standby, is_needed) = (standby.clone(), needs_standby.subscribe());
            let serve = move || standby.serve(why, is_needed).boxed_local();
            if let Err(error) = spawn_thread("standby", serve) {
                tracing::error!(%error, "cannot start the standby thread");
            }
        }
    }
}

/// Ends a graceful shutdown that would wait for the disk. As after a crash, no acknowledged change is lost.
fn exit(why: &str, standby: &Standby) -> ! {
    tracing::error!("{why}; exiting without a final checkpoint");
    // The kernel keeps the sockets open until the last thread has returned from the disk.
    standby.close();
    drop(output::FlushGuard);
    std::process::exit(1)
}
