//! Selects each server's threading mode, so that faults meet both, whatever the machine's number of cores.
//!
//! The nodes of a cluster alternate, and the test's name and the seed determine which begins.
//! `CORNDOGS_TEST_IO_THREADS` gives every server the same `--io-threads`.

use super::env_number;

/// The suite that kills single servers and breaks their disks.
const FAULT_SUITE: &str = "storage::";

pub fn of_node(id: u64) -> u64 {
    let name: u64 = test_name().bytes().map(u64::from).sum();
    let seed = env_number("CORNDOGS_SEED", 1);
    fixed().unwrap_or((name ^ seed ^ id) % 2 * 2)
}

/// `None` leaves the server's default.
pub fn of_single_server() -> Option<u64> {
    match test_name().starts_with(FAULT_SUITE) {
        true => Some(of_node(1)),
        false => fixed(),
    }
}

fn fixed() -> Option<u64> {
    let given = std::env::var("CORNDOGS_TEST_IO_THREADS").ok();
    given.map(|count| count.parse().unwrap())
}

/// The test runner names each test's thread.
fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}
