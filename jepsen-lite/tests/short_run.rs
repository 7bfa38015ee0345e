//! The files and exit codes of a run. `tests/run.sh jepsen-lite` covers the workloads and the faults.
//!
//! `CORNDOGS_BIN` names the server's binary; by default it is the one in the same target directory.

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::process::Command;

use jepsen_lite::check::check;
use jepsen_lite::history::read;
use jepsen_lite::report::Report;

fn server_binary() -> PathBuf {
    let named = std::env::var_os("CORNDOGS_BIN");
    named.map_or_else(
        || PathBuf::from(env!("CARGO_BIN_EXE_jepsen-lite")).with_file_name("corndogs"),
        PathBuf::from,
    )
}

#[test]
#[ignore = "slow"]
fn run_writes_reports_and_a_history_with_the_same_verdict() {
    let out = tempfile::tempdir().unwrap();
    let ran = Command::new(env!("CARGO_BIN_EXE_jepsen-lite"))
        .args(["--time", "1", "--nodes", "1", "--clients", "2"])
        .args(["--nemesis", "pause", "--seed", "7"])
        .arg("--binary")
        .arg(server_binary())
        .arg("--out")
        .arg(out.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    assert_eq!(ran.status.code(), Some(0), "{said}");

    let report = std::fs::read(out.path().join("report.json")).unwrap();
    let report: Report = serde_json::from_slice(&report).unwrap();
    assert!(report.is_valid);
    assert!(report.timeline.leader().is_some());
    let history = File::open(out.path().join("history.jsonl")).unwrap();
    let operations = read(BufReader::new(history)).unwrap();
    let mut history_checkers = report.checkers;
    assert!(history_checkers.remove("liveness").is_some());
    history_checkers.remove("availability");
    assert_eq!(check(&operations).checkers, history_checkers);
    let page = std::fs::read_to_string(out.path().join("report.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("valid: "));
}

#[test]
fn without_a_server_there_is_no_verdict() {
    let ran = Command::new(env!("CARGO_BIN_EXE_jepsen-lite"))
        .args(["--binary", "/nowhere/corndogs"])
        .output()
        .unwrap();
    assert_eq!(ran.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&ran.stderr).contains("/nowhere/corndogs"));
}
