//! Reports a service's status to systemd, for units with `Type=notify`.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How often a slow startup requests more time.
const EXTEND_TIMEOUT_INTERVAL: Duration = Duration::from_secs(20);

static IS_ALIVE: AtomicBool = AtomicBool::new(true);

/// Sends a state, such as `READY=1`. Does nothing if systemd didn't request notifications, and never blocks.
pub fn notify(state: &str) {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let sent = parse_socket_address(&socket).and_then(|address| {
        let from = UnixDatagram::unbound()?;
        from.set_nonblocking(true)?;
        from.send_to_addr(state.as_bytes(), &address)
    });
    // The service also works without the notification; systemd's log then reports that it is missing.
    drop(sent);
}

/// Keeps extending the startup timeout until the future is dropped.
pub async fn extend_start_timeout() -> std::convert::Infallible {
    loop {
        // Microseconds from now on.
        notify(&format!(
            "EXTEND_TIMEOUT_USEC={}",
            (3 * EXTEND_TIMEOUT_INTERVAL).as_micros()
        ));
        tokio::time::sleep(EXTEND_TIMEOUT_INTERVAL).await;
    }
}

/// Sends watchdog keep-alives if the unit has `WatchdogSec=`. This must run on the same runtime as the service's own
/// work, so that it stops if that work hangs.
pub async fn feed_watchdog() {
    let other = env::var("WATCHDOG_PID").is_ok_and(|pid| pid != std::process::id().to_string());
    let limit_us = env::var("WATCHDOG_USEC")
        .ok()
        .and_then(|us| us.parse().ok());
    let Some(limit_us) = limit_us.filter(|us| *us > 0 && !other) else {
        return;
    };
    loop {
        if IS_ALIVE.load(Ordering::Relaxed) {
            notify("WATCHDOG=1");
        }
        tokio::time::sleep(Duration::from_micros(limit_us) / 2).await;
    }
}

/// Suspends or resumes the watchdog keep-alives.
pub fn set_alive(is_alive: bool) {
    IS_ALIVE.store(is_alive, Ordering::Relaxed);
}

/// Reports that the configuration is being reloaded, for `Type=notify-reload`. `READY=1` ends the reload.
pub fn notify_reloading() {
    let now = clock_gettime(ClockId::Monotonic);
    let now_us =
        Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32).as_micros();
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={now_us}"));
}

/// The name of a socket: a path, or, on Linux, an abstract name after an `@`.
fn parse_socket_address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}
