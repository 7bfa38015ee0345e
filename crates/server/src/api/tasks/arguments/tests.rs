use serde_json::{Value, json};

use super::condition::ArgumentCondition;
use super::decode::decode;

fn check(payload: &Value, matching: &str, others: &str) {
    let arguments = decode(payload.to_string().as_bytes()).unwrap();
    for (terms, expected) in [(matching, true), (others, false)] {
        for term in terms.split_whitespace() {
            let condition = ArgumentCondition::parse(term).unwrap();
            assert_eq!(condition.matches(&arguments), expected, "{term}: {payload}");
        }
    }
}

#[test]
fn whole_values_match_as_numbers_and_as_strings() {
    for order in [json!(4711), json!("4711"), json!(4711.0), json!([1, 4711])] {
        let others = "order=471 order=47110 order=04711 711 order orders=4711";
        check(
            &json!({"order": order}),
            "order=4711 Order=4711 4711",
            others,
        );
    }
    check(
        &json!({"id": 9_007_199_254_740_993u64, "price": 19.9, "paid": true, "note": null}),
        "id=9007199254740993 price=19.90 paid=True note=null",
        "id=9007199254740992 price=19 other=null",
    );
}

#[test]
fn a_path_starts_at_an_argument() {
    check(
        &json!({"customer": {"id": 7}, "items": [{"sku": "a"}, {"sku": "b"}], "a.b": 1}),
        "customer.id=7 7 items.sku=b a.b=1",
        "id=7 customer=7 customerid=7 customer.id.x=7 ääää=1",
    );
}

#[test]
fn case_matters_only_in_quotes_and_parts_need_an_asterisk() {
    check(
        &json!({"to": "User4711@MÜLLER.de", "key": "a=*", "cc": ""}),
        r#"to=user4711@müller.de user4711@* *.DE to=*4711* to="User4711@MÜLLER.de" "a=*" cc="""#,
        r#"user4711@ 4711* *4711 to="user4711@müller.de" "a*""#,
    );
    for wrong in ["", " ", "order=", "=1", "*", "a=**", r#""order": 1"#] {
        assert!(ArgumentCondition::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn only_the_arguments_of_frameworks_are_searched() {
    let body = r#"[[7], {"order": 4711}, {"chain": [{"args": [99]}]}]"#;
    let celery = json!({"body": body, "content-type": "application/json", "headers": {"task": "Mail", "id": "99"}, "properties": {}});
    let django = json!({"args": [7], "kwargs": {"order": 4711}});
    let sidekiq = |args| json!({"class": "Mail", "jid": "99", "retry": 99, "args": args});
    let keywords = json!({"order": {"_aj_globalid": "gid://shop/Order/4711"}, "_aj_ruby2_keywords": ["order"]});
    let active_job = json!([{"job_class": "Mail", "executions": 99, "arguments": [7, keywords]}]);
    let plain = json!([7, {"order": 4711}]);
    for payload in [celery, django, sidekiq(plain), sidekiq(active_job)] {
        check(
            &payload,
            "7 args=7 4711 order=4711",
            "99 Mail order order=7",
        );
    }
    check(&json!({"class": "first", "args": [1]}), "class=first", "");
}

#[test]
fn typed_values_match_as_the_application_wrote_them() {
    check(
        &json!({
            "id": {"__type__": "uuid", "__value__": {"hex": "018bcfe567d8738c82412171cd18c75f"}},
            "price": {"__type__": "decimal", "__value__": "1.50"},
            "day": {"_aj_serialized": "DateSerializer", "value": "2027-01-01"},
        }),
        "id=018bcfe5-67d8-738c-8241-2171cd18c75f price=1.50 day=2027-01-01",
        "uuid decimal DateSerializer",
    );
}

#[test]
fn plain_text_is_one_value_and_other_payloads_are_not_decoded() {
    assert_eq!(decode(b"dog.jpg\n"), Some(json!("dog.jpg")));
    for payload in [&b"\xff"[..], b"{\"a\":", &[b'['; 9999], &[b'a'; 300_000]] {
        assert_eq!(decode(payload), None);
    }
}
