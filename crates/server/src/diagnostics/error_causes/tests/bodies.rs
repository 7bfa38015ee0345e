use super::{assert_causes, assert_distinct_causes, assert_same_cause};

#[test]
fn a_body_is_what_it_says_is_wrong() {
    assert_causes(&[
        (
            r#"got 422: {"order":{"status":"open","id":17},"error":{"code":"no_stock","message":"Not in stock"}}"#,
            "got 422: no_stock: Not in stock",
        ),
        (
            "<?xml version=\"1.0\"?><reply><item>17</item><fault><code>T-12</code><text>weight is missing</text></fault></reply>",
            "code T-12: weight is missing",
        ),
        (
            "<html><head><title>502 Bad Gateway</title></head><body><h1>502 Bad Gateway</h1><hr>nginx/1.25</body></html>",
            "502 Bad Gateway",
        ),
        (r#"{"errors":{"email":["is taken"]}}"#, "email is taken"),
        (r#"cannot read {"id":17,"lines":[1,2]}"#, "cannot read *"),
    ]);
}

#[test]
fn the_order_of_a_body_does_not_matter() {
    assert_same_cause(&[
        r#"{"code":"closed","message":"Account is closed","id":"a1"}"#,
        r#"{"id":"b2","message":"Account is closed","code":"closed"}"#,
    ]);
}

#[test]
fn other_faults_are_other_causes() {
    assert_distinct_causes(&[
        r#"{"error":"invalid_grant","id":1}"#,
        r#"{"error":"invalid_scope","id":1}"#,
        "<a><fault>no login</fault></a>",
        "<a><fault>no zip</fault></a>",
    ]);
}

#[test]
fn a_cut_body_is_read_as_far_as_it_goes() {
    assert_same_cause(&[
        r#"bad answer: {"items":[{"id":17,"na"#,
        r#"bad answer: {"items":[{"id":99,"name":"lamp","pri"#,
    ]);
}
