use super::{assert_causes, assert_distinct_causes, assert_same_cause};

#[test]
fn what_differs_is_left_out() {
    assert_causes(&[
        (
            "550 5.1.1 <ann@example.org>: user unknown",
            "550 5.1.1: user unknown",
        ),
        (
            "connect to 10.0.3.7:5432 timed out after 30 s",
            "connect to *:5432 timed out",
        ),
        (
            "connect to [2001:db8::ff00:42]:80 failed",
            "connect to:* failed",
        ),
        (
            "HTTP 500 from https://api.shop.example/orders/8812?id=9",
            "HTTP 500 from api.shop.example",
        ),
        ("no task 018bcfe5-67d8-738c-8241-2171cd18c75f.", "no task *"),
        (
            "order-17-failed at 2026-12-21T12:04:10Z",
            "order-*-failed at *",
        ),
        ("disk full", "disk full"),
        ("größer als 5 €", "größer als *"),
        ("", ""),
    ]);
}

#[test]
fn a_bracket_that_never_closes_takes_nothing_with_it() {
    assert_distinct_causes(&[
        "index 12 not in [0, 10) of table users",
        "index 7 not in [0, 5) of the card list",
    ]);
    assert_distinct_causes(&[
        "\u{1b}[31mdatabase is down\u{1b}[0m",
        "\u{1b}[31mcard was declined\u{1b}[0m",
    ]);
    assert_causes(&[("\u{1b}[1;31mdisk full\u{1b}[0m", "disk full")]);
}

#[test]
fn codes_stay() {
    assert_causes(&[
        ("exit code 137", "exit code 137"),
        (
            "Connection refused (os error 111)",
            "Connection refused (os error 111)",
        ),
        ("ORA-01017: invalid username", "ORA-01017: invalid username"),
        (
            "direct debit 99172 returned: AM04",
            "direct debit * returned: AM04",
        ),
        ("PUT /items/17 -> 409", "PUT * -> 409"),
        (
            "payment provider: 503 for ch_7d0c72308ab9",
            "payment provider: 503 for *",
        ),
    ]);
    assert_distinct_causes(&[
        "HTTP 503",
        "HTTP 404",
        "exit code 1",
        "exit code 137",
        "signal 9",
        "signal 11",
    ]);
    assert_distinct_causes(&["HTTP/1.1 503 from 17", "HTTP/1.1 404 from 17"]);
    assert_same_cause(&["HTTP 503 after 20 ms", "HTTP 503 after 1.3 s"]);
}

#[test]
fn amounts_lose_their_units() {
    assert_same_cause(&[
        "upload took 900 ms",
        "upload took 1m30s",
        "upload took 2 hours",
    ]);
    assert_same_cause(&["paid EUR 17.20 too much", "paid 1,200.00 USD too much"]);
}

#[test]
fn names_of_a_program_stay_and_input_does_not() {
    assert_distinct_causes(&[
        "no getUserById",
        "no getHttpMsg",
        "no XMLHttpRequest",
        "no S3Client",
    ]);
    assert_distinct_causes(&["unknown column 'tax'", "unknown column 'zip'"]);
    assert_distinct_causes(&[
        "variable MAIL_HOST is not set",
        "variable MAIL_USER is not set",
    ]);
    assert_same_cause(&[
        "'abc' is not a valid date",
        "'31.31.2026' is not a valid date",
    ]);
    assert_same_cause(&["cannot read „Angebot Mai.pdf“", "cannot read „x.pdf“"]);
    assert_same_cause(&["Key (slug)=(red-shoes) exists", "Key (slug)=(hats) exists"]);
}

#[test]
fn the_reason_of_a_failed_connection_stays() {
    assert_distinct_causes(&[
        "Max retries exceeded (Caused by NameResolutionError('no such host'))",
        "Max retries exceeded (Caused by ConnectTimeoutError('too slow'))",
        "Max retries exceeded (Caused by NewConnectionError('<Connection at 0x7f12ab34cd56>: failed: [Errno 111] refused'))",
        "Max retries exceeded (Caused by NewConnectionError('<Connection at 0x7f12ab34cd56>: failed: [Errno 113] no route'))",
    ]);
}

#[test]
fn people_and_companies_are_data() {
    assert_same_cause(&[
        "invoice 17 of customer Ann Lee is unpaid",
        "invoice 9 of customer Jan van der Berg is unpaid",
        "invoice 4 of customer Lamp & Sons Ltd is unpaid",
    ]);
    assert_same_cause(&[
        "order 17 (Ann Lee, Ghent) has no zip",
        "order 18 has no zip",
    ]);
}

#[test]
fn files_of_tasks_are_data_and_those_of_the_program_are_not() {
    assert_same_cause(&[
        "cannot open /tmp/ab12/list (new).csv: gone",
        "cannot open /tmp/x/photo.png: gone",
    ]);
    assert_same_cause(&[
        "cannot read holiday list.xlsx: damaged",
        "cannot read IMG_2231.HEIC: damaged",
    ]);
    assert_distinct_causes(&[
        "cannot open /etc/shop/rates.yml",
        "cannot open /etc/shop/taxes.yml",
    ]);
}

#[test]
fn members_of_a_pool_are_one_and_partners_are_not() {
    assert_same_cause(&[
        "no answer from db-a.int.example",
        "no answer from db-c.int.example",
    ]);
    assert_same_cause(&[
        "pod mail-x7k2qzzv4-9bzvd failed",
        "pod mail-b9fgdkxc2-kkzvd failed",
    ]);
    assert_distinct_causes(&[
        "https://api.bank.example timed out",
        "https://api.post.example timed out",
    ]);
}

#[test]
fn a_trouble_of_a_whole_service_or_disk_is_one() {
    assert_same_cause(&[
        "Get \"https://api.bank.example/accounts/7\": connection refused",
        "Post \"https://api.bank.example/transfers\": connection refused",
    ]);
    assert_same_cause(&[
        "write /mnt/out/a/1.xml: no space left",
        "write /mnt/out/b/list.xml: no space left",
    ]);
    assert_same_cause(&[
        "webhook to shop.lamp.example failed",
        "webhook to hooks.otter.example failed",
    ]);
}

#[test]
fn what_follows_the_reason_does_not_matter() {
    assert_same_cause(&[
        "Printer tray is empty. Tried 3 times, last at 12:04.",
        "Printer tray is empty. Page 7 of 9 was next.",
    ]);
    assert_same_cause(&[
        "ERROR: stock below zero\nrow 17 (lamp, Ghent)",
        "ERROR: stock below zero\nrow 4 (chair, Lier)",
    ]);
    // A statement that something failed doesn't identify the cause.
    assert_distinct_causes(&[
        "Could not send the letter. Envelope too small.",
        "Could not send the letter. Stamp not paid.",
    ]);
}

#[test]
fn text_before_an_exception_class_does_not_matter() {
    assert_same_cause(&[
        "print 9: java.lang.IllegalStateException: tray is quite empty",
        "tray is quite empty",
    ]);
}

#[test]
fn different_operations_and_products_are_different_causes() {
    assert_distinct_causes(&[
        "fetch invoice 17: context deadline exceeded",
        "send mail 17: context deadline exceeded",
    ]);
    assert_distinct_causes(&[
        "cannot sync to Google Drive",
        "cannot sync to Microsoft Teams",
    ]);
}

#[test]
fn an_aside_goes_unless_it_holds_a_code() {
    assert_same_cause(&[
        "no paper (printer 17)",
        "no paper (printer 4, 2 pages left)",
        "no paper",
    ]);
    assert_distinct_causes(&["no paper (error 17)", "no paper (error 4)"]);
}

#[test]
fn one_partner_is_not_another() {
    let trace = |host: &str| {
        format!(
            "com.acme.SyncError: GET https://{host}/v1/items/17 failed\n\tat com.acme.Sync.run(Sync.java:3)\nCaused by: java.net.SocketTimeoutException: Read timed out\n\t... 3 more"
        )
    };
    assert_distinct_causes(&[&trace("api.bank.example"), &trace("api.post.example")]);
}

#[test]
fn what_a_server_answers_tells_causes_apart() {
    assert_distinct_causes(&["SMTP 421 try later", "SMTP 550 try later"]);
    assert_distinct_causes(&["got 401 from partner", "got 503 from partner"]);
    assert_causes(&[("order 17 does not exist", "order * does not exist")]);
}
