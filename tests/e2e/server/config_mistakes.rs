//! Slightly wrong settings and files. A new node rejects them and reports the fix; a node that has already run with them logs a
//! warning.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use corndogs::tls::secret;

use crate::common::{Server, ServerSetup, http_call, wait_until};
use crate::security::access::{caller, role};

/// A server that runs as root would be let into everything.
fn without_privileges(setup: ServerSetup) -> ServerSetup {
    if !rustix::process::geteuid().is_root() {
        return setup;
    }
    let without =
        ["--bounding-set", "--inh-caps"].map(|set| format!("{set}=-dac_override,-dac_read_search"));
    setup.wrapper(&["setpriv", &without[0], &without[1]])
}

/// The exit code and stderr of a server that must not start, whose ports nobody else has taken.
fn refused(setup: &ServerSetup) -> (Option<i32>, String) {
    loop {
        let refused = setup.expect_start_failure();
        if !refused.1.contains("cannot listen") {
            return refused;
        }
    }
}

fn assert_refused(setup: &ServerSetup, code: i32, words: &[&str]) {
    let (found, stderr) = refused(setup);
    assert_eq!(found, Some(code), "{stderr}");
    for word in words {
        assert!(stderr.contains(word), "no {word:?} in:\n{stderr}");
    }
}

#[tokio::test]
async fn variables_that_nobody_knows_are_named() {
    let known = [
        "PORT",
        "SERVICE_HOST",
        "ADMIN_SERVICE_PORT_GRPC",
        "PORT_5080_TCP_ADDR",
        "TOKEN_FILE",
    ];
    let server = Server::start_with(|setup| {
        let setup = known.iter().fold(setup, |setup, name| {
            setup.env(&format!("CORNDOGS_{name}"), "x")
        });
        setup.env(&format!("CORNDOGS_{}", "DATADIR"), "/data")
    })
    .await;
    let stderr = server.stderr();
    let warning = stderr
        .lines()
        .find(|line| line.contains("ignoring unknown environment variables"));
    let warning = warning.unwrap_or_else(|| panic!("{stderr}"));
    assert!(
        warning.contains("DATADIR (did you mean CORNDOGS_DATA_DIR?)"),
        "{warning}"
    );
    assert!(
        !known
            .iter()
            .any(|name| warning.contains(&format!("_{name}"))),
        "{warning}"
    );
}

#[tokio::test]
async fn values_with_quotes_are_refused_for_new_directories() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().display();
    for (name, word) in [
        (format!("{path}/data\r"), "Windows line endings"),
        (format!("{path}/data "), "a leading or trailing space"),
        (format!("'{path}/data'"), "enclosed in quotes"),
        ("~/data".to_owned(), "use the full path"),
        ("$HOME/data".to_owned(), "use the full path"),
    ] {
        let setup = ServerSetup::new(Path::new(&name)).wrapper(&["env", "-C", &path.to_string()]);
        assert_refused(&setup, 2, &["--data-dir", word]);
    }
    assert_eq!(
        fs::read_dir(home.path()).unwrap().count(),
        0,
        "a directory was made"
    );
    let setup = ServerSetup::new(&home.path().join("data"));
    let quoted = setup.env("CORNDOGS_DEFAULT_QUEUE", "\"mail\"");
    assert_refused(
        &quoted,
        2,
        &["CORNDOGS_DEFAULT_QUEUE", "enclosed in quotes"],
    );
    // A node that has run with such a value goes on.
    let mut server = Server::start().await;
    server.kill();
    let quoted = server.setup().env("CORNDOGS_DEFAULT_QUEUE", "\"mail\"");
    let server = server.restart_with(quoted).await;
    assert!(
        server.stderr().contains("enclosed in quotes"),
        "{}",
        server.stderr()
    );
}

#[tokio::test]
async fn nobody_else_can_look_into_a_new_directory() {
    let mut server = Server::start().await;
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    assert_eq!(mode(server.data_dir()), 0o700);
    assert_eq!(mode(&server.data_dir().join("group-0")), 0o700);
    assert!(!server.stderr().contains("all users of this machine"));
    server.kill();
    fs::set_permissions(server.data_dir(), Permissions::from_mode(0o755)).unwrap();
    let mut server = server.restart().await;
    assert!(!server.stderr().contains("all users of this machine"));
    server.kill();
    let data = server.data_dir().join("group-0");
    fs::set_permissions(data, Permissions::from_mode(0o755)).unwrap();
    let server = server.restart().await;
    assert!(server.stderr().contains("chmod 700"), "{}", server.stderr());
    assert_eq!(mode(server.data_dir()), 0o755, "it was changed");
}

/// The files belong to somebody else, as after a start as root: nothing is damaged.
#[tokio::test]
async fn files_of_somebody_else_are_not_called_damaged() {
    let mut server = Server::start().await;
    server.api().await.assert_serves().await;
    server.kill();
    let group = server.data_dir().join("group-0");
    let log = group.join("log");
    let newest = fs::read_dir(&log)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .max()
        .unwrap();
    for closed in [
        &log,
        &newest,
        &group.join("checkpoint"),
        &server.data_dir().join("identity"),
    ] {
        let before = fs::metadata(closed).unwrap().permissions();
        fs::set_permissions(closed, Permissions::from_mode(0o000)).unwrap();
        let (code, stderr) = refused(&without_privileges(server.setup()));
        fs::set_permissions(closed, before).unwrap();
        let said = stderr.lines().last().unwrap();
        assert_eq!(code, Some(1), "{stderr}");
        assert!(
            said.contains("chown -R") && !said.contains("restore"),
            "{closed:?}: {said}"
        );
        assert!(!said.contains("never truncated"), "{said}");
    }
    server.restart().await.api().await.assert_serves().await;
}

#[tokio::test]
async fn patterns_of_an_unknown_kind_are_refused_in_new_files() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("access.toml");
    let with_file = |setup: ServerSetup| setup.arg("--access", file.to_str().unwrap());
    for pattern in [
        "!salaries",
        "*-mail",
        "mail-?",
        "mail,bills",
        "m*l",
        "[mb]ail",
        " mail",
        "",
    ] {
        fs::write(&file, caller("ops", &role("admin", pattern))).unwrap();
        let setup = with_file(ServerSetup::new(&home.path().join("data")));
        assert_refused(&setup, 1, &["caller \"ops\"", &format!("{pattern:?}")]);
        fs::remove_dir_all(home.path().join("data")).unwrap();
    }
    // A server that has such a file already takes it for what it says.
    let mut server = Server::start().await;
    server.kill();
    fs::write(
        &file,
        caller(
            "ops",
            r#"{ roles = ["admin"], queues = ["*", "!salaries"] }"#,
        ),
    )
    .unwrap();
    let setup = with_file(server.setup());
    let server = server.restart_with(setup).await;
    assert!(
        server
            .stderr()
            .contains("a new node would reject this file")
    );
    let submit = async |queue: &str| {
        let request = format!(r#"{{"queue": {queue:?}}}"#);
        http_call(
            server.http,
            "SubmitTask",
            "authorization: Bearer ops\r\n",
            &request,
        )
        .await
        .0
    };
    assert_eq!((submit("mail").await, submit("salaries").await), (200, 403));
    // Further ones are refused, and change nothing.
    fs::write(
        &file,
        caller("ops", r#"{ roles = ["admin"], queues = ["*-x"] }"#),
    )
    .unwrap();
    wait_until("a warning", async || {
        server.stderr().contains("\"*-x\"").then_some(())
    })
    .await;
    assert_eq!(submit("mail").await, 200);
}

#[tokio::test]
async fn anybody_may_be_the_only_one_who_may() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("access.toml");
    let anybody =
        |role: &str| format!("[anybody]\nmay = [{{ roles = [{role:?}], queues = [\"*\"] }}]\n");
    fs::write(&file, anybody("admin")).unwrap();
    let server = Server::start_with(|setup| setup.arg("--access", file.to_str().unwrap())).await;
    assert_eq!(
        http_call(server.http, "SetQueue", "", r#"{"queue": "q"}"#)
            .await
            .0,
        200
    );
    fs::write(&file, anybody("look")).unwrap();
    let setup = ServerSetup::new(&home.path().join("data")).arg("--access", file.to_str().unwrap());
    assert_refused(&setup, 1, &["no client could make changes"]);
}

#[test]
fn new_cluster_rejects_a_secret_file_with_an_assignment() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("secret");
    fs::write(&file, format!("SECRET={}\n", secret::generate())).unwrap();
    let setup = ServerSetup::new(&home.path().join("data"))
        .arg("--node-id", "1")
        .arg("--peer-listen", "127.0.0.1:0")
        .arg("--members", "1=127.0.0.1:1")
        .arg("--cluster-secret", file.to_str().unwrap());
    assert_refused(
        &setup,
        1,
        &["--cluster-secret", "NAME=SECRET", "generate a secret"],
    );
    assert!(!home.path().join("data").exists());
}

#[test]
fn a_quoted_name_of_the_file_with_options_is_named() {
    let home = tempfile::tempdir().unwrap();
    let setup =
        ServerSetup::new(&home.path().join("data")).env("CORNDOGS_CONFIG", "\"corndogs.toml\"");
    assert_refused(&setup, 2, &["CORNDOGS_CONFIG", "enclosed in quotes"]);
}
