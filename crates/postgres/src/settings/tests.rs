//! `test_libpq_settings.py` also compares real connections with those of `psql`.

use corndogs_net::tls::VerifyMode;

use super::*;

fn parse(text: &str) -> Result<DatabaseConfig, String> {
    DatabaseConfig::parse(text, |_| None)
}

#[test]
fn a_database_is_named_as_applications_name_it() {
    for text in [
        "postgres://shop:a%20b@db:6/orders",
        " postgresql+psycopg://shop:a%20b@db:6/orders?sslmode=prefer\r\n",
        "postgresql://shop:a%20b@db:6/orders?connection_limit=5&pgbouncer=true&connect_timeout=9",
        "host=db port=6 user=shop password='a b' dbname=orders sslmode=disable TimeZone=Asia/Tokyo",
    ] {
        let database = parse(text).unwrap();
        assert_eq!(
            database.display_name(),
            "postgresql://db:6/orders",
            "{text}"
        );
        assert_eq!(database.config.get_password(), Some(&b"a b"[..]), "{text}");
    }
    let odd = parse("host=db password='a? sslmode=b' schema=x").unwrap();
    assert_eq!(odd.config.get_password(), Some(&b"a? sslmode=b"[..]));
    let quoted = parse("postgres://u:p?w@db/d?schema=My%22s").unwrap();
    assert_eq!(quoted.qualified_table("tasks"), r#""My""s".tasks"#);
}

#[test]
fn servers_are_checked_as_psql_checks_them() {
    for (settings, mode, check) in [
        ("", SslMode::Prefer, VerifyMode::Nothing),
        ("sslmode=require", SslMode::Require, VerifyMode::Nothing),
        (
            "sslmode=require&sslrootcert=a",
            SslMode::Require,
            VerifyMode::Ca,
        ),
        (
            "sslmode=verify-full",
            SslMode::Require,
            VerifyMode::CaAndName,
        ),
        (
            "sslrootcert=system",
            SslMode::Require,
            VerifyMode::CaAndName,
        ),
    ] {
        let database = parse(&format!("postgres://db/d?{settings}")).unwrap();
        assert_eq!((database.tls.mode, database.tls.files.check), (mode, check));
    }
    let strict = |name: &str| (name == "PGSSLMODE").then(|| "verify-full".to_owned());
    let database = DatabaseConfig::parse("postgres://db/d", strict).unwrap();
    assert_eq!(database.tls.files.check, VerifyMode::CaAndName);
}

#[test]
fn no_refusal_shows_the_password() {
    for text in [
        "mysql://u:Secret1@db/d",
        "postgres://u:a@Secret1@db/d",
        "postgres://u:Secret1@db:port/d",
        "postgres://u:Secret1@db/d?sslmode=on",
        "host=db password=a Secret1=b",
        "Secret1",
    ] {
        let why = parse(text).err().unwrap();
        assert!(!why.contains("Secret1"), "{why}");
    }
}

#[test]
fn protection_that_would_be_lost_is_an_error() {
    for (text, named) in [
        ("gssencmode=require", "GSSAPI"),
        ("require_auth=scram-sha-256", "require_auth"),
        ("requirepeer=postgres", "requirepeer"),
        ("sslcrl=a", "sslcrl"),
        ("sslcrldir=a", "sslcrldir"),
        ("sslcertmode=require", "sslcertmode"),
        ("sslmode=''", "sslmode"),
        ("sslnegotiation=direct", "sslmode"),
        ("password= sslmode=require", "no value"),
        ("postgres://db/d?schema=a?sslmode=require", "separated by &"),
        ("postgres://db/d?sslaccept=strict", "sslaccept"),
    ] {
        let why = parse(text).err().unwrap();
        assert!(why.contains(named), "{text}: {why}");
    }
}

#[test]
fn failed_verification_has_no_unencrypted_fallback() {
    for mode in ["allow", "prefer"] {
        let tls = parse(&format!("sslmode={mode} sslrootcert=a")).unwrap().tls;
        assert_eq!((tls.mode, tls.fallback), (SslMode::Prefer, None));
    }
}

#[test]
fn unambiguous_passwords_need_no_encoding() {
    for password in ["12/ab+c=", "a?b#c", "100%", "a:b"] {
        let database = parse(&format!("postgres://u:{password}@[::1]:6,db/d")).unwrap();
        assert_eq!(database.config.get_password(), Some(password.as_bytes()));
        assert_eq!(database.display_name(), "postgresql://[::1]:6,db:5432/d");
    }
}

#[test]
fn timeouts_have_the_units_of_libpq() {
    let database = parse("connect_timeout=1 tcp_user_timeout=9000").unwrap();
    assert_eq!(database.connect_timeout, Some(Duration::from_secs(2)));
    assert_eq!(
        database.config.get_tcp_user_timeout(),
        Some(&Duration::from_secs(9))
    );
}
