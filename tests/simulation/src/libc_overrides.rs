//! Replaces functions of libc: the time, random numbers, and syncs of files.
//!
//! The linker prefers these symbols to libc's, only in this program. All threads get the simulated time, and their syncs are seen.
//! Only the thread that runs the simulation gets seeded random numbers.
#![allow(unsafe_code, reason = "replacing libc's functions requires the C ABI")]

use std::cell::RefCell;
use std::ffi::{CStr, c_char, c_int, c_long, c_uint, c_void};
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::{Handle, Id};

use crate::disk;

/// When the simulation begins, in seconds since 1970.
const START_TIME_S: i64 = 1_700_000_000;
const NS_PER_S: i64 = 1_000_000_000;

/// Time since the simulation began, on all threads; negative before that.
static NOW_NS: AtomicI64 = AtomicI64::new(-1);

thread_local! {
    static CHANCE: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    static SKEWS_NS: RefCell<Vec<(Id, i64)>> = const { RefCell::new(Vec::new()) };
}

/// Makes this thread part of the simulation.
pub fn seed_thread(seed: u64) {
    CHANCE.with_borrow_mut(|chance| *chance = Some(StdRng::seed_from_u64(seed)));
}

/// Sets the time since the simulation began.
pub fn set_now_ns(now_ns: i64) {
    NOW_NS.store(now_ns, Ordering::Relaxed);
}

/// The time since the simulation began.
pub fn now_ns() -> i64 {
    NOW_NS.load(Ordering::Relaxed)
}

/// Sets how far a host's wall clock is ahead; its runtime identifies the host.
pub fn set_skew_ns(host: Id, skew_ns: i64) {
    SKEWS_NS.with_borrow_mut(|skews| {
        skews.retain(|(known, _)| *known != host);
        skews.push((host, skew_ns));
    });
}

fn skew_ns() -> i64 {
    let Ok(host) = Handle::try_current().map(|handle| handle.id()) else {
        return 0;
    };
    SKEWS_NS.with_borrow(|skews| {
        let found = skews.iter().find(|(known, _)| *known == host);
        found.map_or(0, |(_, skew_ns)| *skew_ns)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let now_ns = NOW_NS.load(Ordering::Relaxed);
    if now_ns < 0 {
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int };
    }
    let is_wall = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let skew_ns = if is_wall { skew_ns() } else { 0 };
    let now_ns = START_TIME_S * NS_PER_S + now_ns + skew_ns;
    let now = libc::timespec {
        tv_sec: now_ns / NS_PER_S,
        tv_nsec: (now_ns % NS_PER_S) as c_long,
    };
    unsafe { time.write(now) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let filled = CHANCE.try_with(|chance| {
        let mut chance = chance.try_borrow_mut().ok()?;
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
        chance.as_mut()?.fill_bytes(bytes);
        Some(length as isize)
    });
    match filled {
        Ok(Some(length)) => length,
        _ => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize },
    }
}

/// The processor time that this process has used, whatever the simulated time is.
pub fn cpu_time() -> Duration {
    // All zeros is a valid value, and the call can't fail.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) };
    let time = |time: libc::timeval| {
        Duration::new(time.tv_sec.unsigned_abs(), 0)
            + Duration::from_micros(time.tv_usec.unsigned_abs())
    };
    time(usage.ru_utime) + time(usage.ru_stime)
}

fn fd_path(fd: RawFd) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{fd}")).ok()
}

fn fail_with_errno(error: c_int) -> c_int {
    unsafe { libc::__errno_location().write(error) };
    -1
}

fn sync(fd: RawFd, syscall: c_long) -> c_int {
    match fd_path(fd).and_then(|path| disk::on_sync(&path)) {
        Some(Ok(())) => 0,
        Some(Err(error)) => fail_with_errno(error),
        None => unsafe { libc::syscall(syscall, fd) as c_int },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(fd: RawFd) -> c_int {
    sync(fd, libc::SYS_fsync)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(fd: RawFd) -> c_int {
    sync(fd, libc::SYS_fdatasync)
}

/// Only looks durable: it writes no metadata and flushes no disk's cache.
#[unsafe(no_mangle)]
unsafe extern "C" fn sync_file_range(_: RawFd, _: i64, _: i64, _: c_uint) -> c_int {
    0
}

fn c_path(path: *const c_char) -> Option<PathBuf> {
    let path = unsafe { CStr::from_ptr(path) };
    path.to_str().ok().map(|path| Path::new(path).to_owned())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    if let (Some(from), Some(to)) = (c_path(from), c_path(to)) {
        disk::on_rename(&from, &to);
    }
    unsafe { libc::syscall(libc::SYS_rename, from, to) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    if let Some(path) = c_path(path) {
        disk::on_unlink(&path);
    }
    unsafe { libc::syscall(libc::SYS_unlink, path) as c_int }
}
