//! Fuzzes connection strings, service files and password files.

use corndogs_fuzzing::fuzz_target;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio_postgres::config::SslMode;

use super::keywords::Settings;
use super::{DatabaseConfig, connection_string, password_file, service_file};

fuzz_target!(
    /// Each input is read in all three formats, and used as a password.
    postgres_settings,
    600,
    seeds,
    run
);

fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(settings) = connection_string::parse(&text) {
        check_round_trips(&settings);
    }
    if let Ok(Some(settings)) = service_file::find_service(&text, "shop") {
        assert_eq!(settings.get("service"), None);
        check_round_trips(&settings);
    }
    let key = ["db", "5432", "orders", "shop"].map(str::to_owned);
    if let Some(password) = password_file::find_password(&text, &key) {
        assert!(!password.contains('\n'));
    }
    let password = text.replace(['\n', '\r'], "");
    let line = format!(
        "db:*:*:shop:{}",
        password.replace('\\', r"\\").replace(':', r"\:")
    );
    assert_eq!(password_file::find_password(&line, &key), Some(password));
}

fn check_round_trips(settings: &Settings) {
    let (mut url, mut pairs) = ("postgres://?".to_owned(), String::new());
    for (name, value) in &settings.0 {
        url += &format!("{name}={}&", utf8_percent_encode(value, NON_ALPHANUMERIC));
        pairs += &format!(
            "{name} = '{}'\n",
            value.replace('\\', r"\\").replace('\'', r"\'")
        );
    }
    for text in [url, pairs].iter().filter(|text| !text.is_empty()) {
        assert!(
            connection_string::parse(text).as_ref() == Ok(settings),
            "{text}"
        );
        if let Ok(database) = DatabaseConfig::parse(&format!("{text}sslmode=require"), |_| None) {
            assert_eq!(
                (database.tls.mode, database.tls.fallback),
                (SslMode::Require, None)
            );
            assert!(!database.display_name().contains(char::is_control));
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    [
        "postgres://u:p%40@db:1,[::1]:2/d?sslmode=allow&schema=s&ssl=true",
        "postgresql://%2Ftmp/d?user=a@b&connect_timeout=3",
        "host=a,b hostaddr=::1, port = 1\npassword='a \\' b' user=a\\ b sslcert=c sslkey=k",
        "# services\n[other]\nport=1\n[shop]\nhost=db\nuser=shop\n",
        "other:*:*:*:a\ndb:5432:*:shop:b\\:c\n",
    ]
    .map(Vec::from)
    .into()
}
