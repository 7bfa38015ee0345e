//! The standard process metrics: CPU time, memory, open files and threads.
//!
//! Memory, threads and the start time come from `/proc`, so only Linux has them.

use std::fs;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

const GAUGES: [(&str, Unit, &str); 7] = [
    (
        "process_open_fds",
        Unit::Count,
        "Number of open file descriptors.",
    ),
    (
        "process_max_fds",
        Unit::Count,
        "Maximum number of open file descriptors.",
    ),
    (
        "process_virtual_memory_bytes",
        Unit::Bytes,
        "Virtual memory size in bytes.",
    ),
    (
        "process_virtual_memory_max_bytes",
        Unit::Bytes,
        "Maximum amount of virtual memory available in bytes.",
    ),
    (
        "process_resident_memory_bytes",
        Unit::Bytes,
        "Resident memory size in bytes.",
    ),
    (
        "process_start_time_seconds",
        Unit::Seconds,
        "Start time of the process since unix epoch in seconds.",
    ),
    (
        "process_threads",
        Unit::Count,
        "Number of OS threads in the process.",
    ),
];

/// Registers the descriptions of the metrics with the recorder.
pub fn describe() {
    describe_counter!(
        "process_cpu_seconds_total",
        Unit::Seconds,
        "Total user and system CPU time spent in seconds."
    );
    for (name, unit, help) in GAUGES {
        describe_gauge!(name, unit, help);
    }
}

/// Records the current values. Those that the system doesn't provide are omitted.
pub fn collect() {
    let cpu_time = clock_gettime(ClockId::ProcessCPUTime);
    counter!("process_cpu_seconds_total").absolute(cpu_time.tv_sec.unsigned_abs());
    if let Some(stat) = fs::read_to_string("/proc/self/stat")
        .ok()
        .and_then(|text| ProcStat::parse(&text))
    {
        gauge!("process_virtual_memory_bytes").set(stat.virtual_bytes as f64);
        gauge!("process_resident_memory_bytes")
            .set((stat.resident_pages * page_size() as u64) as f64);
        gauge!("process_threads").set(stat.threads as f64);
        if let Some(booted_s) = fs::read_to_string("/proc/stat")
            .ok()
            .and_then(|text| boot_time_s(&text))
        {
            let started_s = booted_s + stat.started_ticks / clock_ticks_per_second();
            gauge!("process_start_time_seconds").set(started_s as f64);
        }
    }
    if let Ok(files) = fs::read_dir("/proc/self/fd").or_else(|_| fs::read_dir("/dev/fd")) {
        // Don't count the descriptor of the directory itself.
        gauge!("process_open_fds").set(files.count().saturating_sub(1) as f64);
    }
    // 0 means that there is no limit.
    let limit = |resource| getrlimit(resource).current.unwrap_or(0) as f64;
    gauge!("process_max_fds").set(limit(Resource::Nofile));
    gauge!("process_virtual_memory_max_bytes").set(limit(Resource::As));
}

/// The fields of `/proc/self/stat` that are used.
#[derive(Debug, PartialEq, Eq)]
struct ProcStat {
    threads: u64,
    started_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl ProcStat {
    fn parse(text: &str) -> Option<Self> {
        // The process name may contain any character. The field after it is the third.
        let (_, rest) = text.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            threads: field(20)?,
            started_ticks: field(22)?,
            virtual_bytes: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

fn boot_time_s(stat: &str) -> Option<u64> {
    let booted = stat.lines().find_map(|line| line.strip_prefix("btime "));
    booted?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_anything_in_it_is_skipped() {
        let text = "42 (a) S 9 (b) R 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23";
        let stat = ProcStat::parse(text).unwrap();
        let expected = ProcStat {
            threads: 17,
            started_ticks: 19,
            virtual_bytes: 20,
            resident_pages: 21,
        };
        assert_eq!(stat, expected);
        assert_eq!(ProcStat::parse("42 (a) S 1"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_systems_own_text_is_understood() {
        let stat = ProcStat::parse(&fs::read_to_string("/proc/self/stat").unwrap()).unwrap();
        assert!(stat.threads > 0 && stat.resident_pages > 0, "{stat:?}");
        assert!(boot_time_s(&fs::read_to_string("/proc/stat").unwrap()).is_some());
    }
}
