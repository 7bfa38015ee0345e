//! `corndogs run --check`.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use tempfile::TempDir;

use crate::common::binary;
use crate::common::certs::CertAuthority;

const RULES: &str = "[[caller]]\nname = \"a\"\ntoken_files = [\"token\"]\nmay = [{ roles = [\"work\"], queues = [\"mail\"] }]\n";
const CLUSTER: &str = "--node-id 1 --peer-listen 127.0.0.1:5090 --members 1=127.0.0.1:5090";

/// The working directory of a check.
struct Files(TempDir);

impl Files {
    fn new(files: &[(&str, &str)]) -> Self {
        let dir = TempDir::new().unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        Self(dir)
    }

    fn expect(&self, flags: &str, code: i32, message: &str) {
        self.expect_with(&[], flags, code, message);
    }

    /// `variables` are without their prefix.
    fn expect_with(&self, variables: &[&str], flags: &str, code: i32, message: &str) {
        let mut command = Command::new(binary());
        command
            .args(["run", "--check"])
            .args(flags.split_whitespace());
        command.current_dir(self.0.path()).env_clear();
        command.envs(
            variables
                .iter()
                .map(|name| (format!("CORNDOGS_{name}"), "x")),
        );
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{flags}: {stderr}");
        assert!(stderr.contains(message), "{flags}: {stderr}");
        let expected = if code == 0 {
            "the configuration is valid\n"
        } else {
            ""
        };
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}

#[test]
fn check_uses_neither_the_data_directory_nor_a_port() {
    let files = Files::new(&[("access", RULES), ("token", "one\n")]);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    files.expect(
        &format!("--access access --data-dir data --listen {address}"),
        0,
        "",
    );
    assert!(!files.0.path().join("data").exists());
}

#[test]
fn check_fails_for_what_stops_a_restart_even_if_files_may_be_missing() {
    let typo = format!("{RULES}tokens = [\"x\"]\n");
    let ca = CertAuthority::new("ca");
    let (one, other) = (ca.issue(&["localhost"]), ca.issue(&["localhost"]));
    let files = Files::new(&[
        ("typo", &typo),
        ("junk", "x"),
        ("cert", &one.cert),
        ("key", &other.key),
    ]);
    let secret = format!("{CLUSTER} --cluster-secret junk");
    for (flags, code, message) in [
        ("--max-payload much", 2, "--max-payload"),
        ("--config absent --max-payload much", 2, "--max-payload"),
        ("--access typo", 1, "must be sha256:"),
        ("--tls-cert absent --tls-key junk", 1, "private key"),
        (
            "--tls-cert cert --tls-key key --tls-client-ca absent",
            1,
            "does not match",
        ),
        (secret.as_str(), 1, "at least 32 characters"),
        (
            "--listen 127.0.0.1:5080 --admin-listen 127.0.0.1:5080",
            1,
            "both use port 5080",
        ),
    ] {
        files.expect(&format!("--allow-missing-files {flags}"), code, message);
    }
}

#[test]
fn missing_files_fail_the_check_unless_they_are_allowed() {
    let files = Files::new(&[("access", RULES)]);
    let secret = format!("{CLUSTER} --cluster-secret absent");
    for (flags, code) in [
        ("--config absent", 2),
        ("--access absent", 1),
        ("--tls-cert absent --tls-key absent", 1),
        (secret.as_str(), 1),
    ] {
        files.expect(flags, code, "No such file");
        let allowed = format!("--allow-missing-files {flags}");
        files.expect(&allowed, 0, "must exist when the node starts");
    }
    for files in [files, Files::new(&[("access", RULES), ("token", "")])] {
        files.expect("--access access", 1, "token_files");
        files.expect("--allow-missing-files --access access", 0, "grants nothing");
    }
}

#[test]
fn mistakes_that_a_restarting_node_tolerates_are_warnings() {
    let rules = RULES.replace("mail", "*-mail");
    let files = Files::new(&[("access", &rules), ("token", "one\n")]);
    files.expect("--access access", 0, "a new node would reject");
    files.expect("--default-queue 'mail'", 0, "enclosed in quotes");
}

#[test]
fn unknown_variables_fail_the_check_only_if_they_resemble_an_option() {
    let files = Files::new(&[]);
    files.expect_with(
        &["MAX_PAYLAOD"],
        "",
        2,
        "did you mean CORNDOGS_MAX_PAYLOAD?",
    );
    let others = ["VOLUME", "PORT", "SERVICE_HOST", "TLS_CA", "ADDRESS"];
    files.expect_with(&others, "", 0, "ignoring unknown environment variables");
}
