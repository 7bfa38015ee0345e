use std::net::IpAddr;
use std::sync::Arc;

use super::caller_limits::{CallerLimits, CallerResource, CallerUsage, UsageKey, UsageRegistry};
use super::{
    AccessDenied, AccessRules, AuthRequirement, Caller, ClientInfo, HostCheck, ListenerPolicy,
    Role, RoleScope, rules_file, token,
};

mod jwt;
mod token_files;

const FILE: &str = r#"
[[caller]]
name = "mailer"
tokens = ["MAILER"]
may = [
    { roles = ["work"], queues = ["mail", "mail-*"] },
    { roles = ["submit"], queues = ["bills"] },
]

[[caller]]
name = "ops"
tokens = ["OPS"]
may = [{ roles = ["operate"], queues = ["*"] }]
"#;

/// Parses a file that references no other files.
fn read(text: &str) -> Result<AccessRules, String> {
    rules_file::parse(text, &|_| unreachable!("it has no issuers"), &|_| {
        unreachable!("it has no token files")
    })
}

fn rules() -> AccessRules {
    let text = FILE.replace("MAILER", &token::hash("m"));
    read(&text.replace("OPS", &token::hash("o"))).unwrap()
}

/// Authenticates a remote client that presents these credentials.
fn authenticate_remote(
    rules: &AccessRules,
    authorization: Option<&str>,
) -> Result<Arc<Caller>, AccessDenied> {
    rules.authenticate(&remote_client(&[]), authorization.map(str::as_bytes))
}

fn remote_client(names: &[&str]) -> ClientInfo {
    let door = ListenerPolicy {
        hosts: HostCheck::Off,
        has_remote_api: true,
        has_controls: true,
        is_for_operators: false,
        needs: AuthRequirement::Sometimes,
    };
    let names = names.iter().map(|name| (*name).to_owned());
    ClientInfo::new(Some([10, 0, 0, 7].into()), names.collect(), door)
}

#[test]
fn roles_are_for_queues_by_name_or_beginning() {
    let rules = rules();
    let mailer = authenticate_remote(&rules, Some("Bearer m")).unwrap();
    assert!(mailer.has_role(&[Role::Work], RoleScope::Queue("mail")));
    assert!(mailer.has_role(&[Role::Work], RoleScope::Queue("mail-fast")));
    assert!(!mailer.has_role(&[Role::Work], RoleScope::Queue("mailbox")));
    assert!(!mailer.has_role(&[Role::Work], RoleScope::Queue("bills")));
    assert!(mailer.has_role(&[Role::Read, Role::Submit], RoleScope::Queue("bills")));
    assert!(
        !mailer.has_role(&[Role::Work], RoleScope::AllQueues)
            && mailer.has_role(&[Role::Work], RoleScope::AnyQueue)
    );
    let denied = mailer
        .require_role(&[Role::Read], RoleScope::Queue("mail"))
        .unwrap_err();
    let expected = "permission denied: mailer requires the role read on the queue \"mail\"";
    assert_eq!(denied.to_string(), expected);
    let ops = authenticate_remote(&rules, Some("bearer o ")).unwrap();
    assert!(
        ops.has_role(&[Role::Submit], RoleScope::AllQueues)
            && !ops.has_role(&[Role::Admin], RoleScope::AnyQueue)
    );
    assert!(!ops.is_unrestricted());
}

#[test]
fn who_shows_no_known_token_is_nobody() {
    let rules = rules();
    for wrong in ["Bearer x", "Bearer ", "Basic m", "m", ""] {
        assert_eq!(
            authenticate_remote(&rules, Some(wrong)),
            Err(AccessDenied::UnknownToken),
            "{wrong}"
        );
    }
    assert!(
        !authenticate_remote(&rules, None)
            .unwrap()
            .has_role(&Role::ALL, RoleScope::AnyQueue)
    );
}

#[test]
fn without_a_file_every_admitted_client_may_do_everything() {
    let open = AccessRules::without_file();
    let local = open
        .authenticate(&ClientInfo::local(), Some(b"Bearer x"))
        .unwrap();
    assert!(local.is_unrestricted());
    let other = authenticate_remote(&open, Some("Bearer x")).unwrap();
    assert!(other.is_unrestricted());
    // A page whose host name could belong to another site is rejected whatever it presents, because no valid token exists.
    let page = ClientInfo::local().with_untrusted_origin();
    for shown in [None, Some(&b"Bearer x"[..])] {
        assert_eq!(
            open.authenticate(&page, shown),
            Err(AccessDenied::OtherName)
        );
    }
}

#[test]
fn a_certificate_names_its_owner() {
    let text = FILE.replace("MAILER", &token::hash("m"));
    let text = text.replace(
        "tokens = [\"OPS\"]",
        "certificates = [\"ops.example\", \"spiffe://a/ops\"]",
    );
    let rules = read(&text).unwrap();
    for names in [&["ops.example"][..], &["x", "spiffe://a/ops"]] {
        let ops = rules.authenticate(&remote_client(names), None).unwrap();
        assert_eq!(ops.name(), Some("ops"));
        // A token takes precedence over a certificate.
        let mailer = rules
            .authenticate(&remote_client(names), Some(b"Bearer m"))
            .unwrap();
        assert_eq!(mailer.name(), Some("mailer"));
    }
    for names in [&["mailer"][..], &["a.ops.example"], &[]] {
        assert_eq!(
            rules
                .authenticate(&remote_client(names), None)
                .unwrap()
                .name(),
            None
        );
    }
}

#[test]
fn a_caller_has_its_limits() {
    let limits = CallerLimits {
        calls: 2,
        claims_per_s: 3,
        ..CallerLimits::default()
    };
    let account = Arc::new(CallerUsage::default());
    let begin = || account.try_acquire(CallerResource::Call, &limits);
    let (first, _second) = (begin().unwrap(), begin().unwrap());
    let denied = begin().err().unwrap().to_string();
    assert!(
        denied.starts_with("calls: the caller has reached its limit on this node (2)"),
        "{denied}"
    );
    assert!(account.try_acquire(CallerResource::Stream, &limits).is_ok());
    drop(first);
    assert!(begin().is_ok());
    // These claims exceed the allowance of two seconds, in case a new second starts during the test.
    let refused = (0..7).filter(|_| account.count_claim(&limits).is_err());
    assert!(refused.count() >= 1);
}

#[test]
fn an_account_is_kept_while_its_claims_count() {
    let accounts = UsageRegistry::default();
    let owner = |name: &str| UsageKey::Caller(name.to_owned());
    let limits = CallerLimits {
        claims_per_s: 1,
        ..CallerLimits::default()
    };
    let claims = (0..200).map(|_| {
        accounts
            .get_or_create(owner("a"))
            .count_claim(&limits)
            .is_ok()
    });
    // The bound leaves a margin for seconds that elapse during the test.
    assert!(claims.filter(|is_ok| *is_ok).count() < 100);
    for number in 0..1000 {
        accounts.get_or_create(owner(&format!("{number}")));
    }
    assert!(
        accounts
            .get_or_create(owner("a"))
            .count_claim(&limits)
            .is_err()
            || accounts.len() < 1000
    );
    assert!(accounts.len() < 500);
}

#[test]
fn an_ipv6_network_is_one_address() {
    let network = |text: &str| {
        let from: IpAddr = text.parse().unwrap();
        ClientInfo::new(Some(from), Vec::new(), remote_client(&[]).door).network()
    };
    assert_eq!(network("2001:db8:1:2::7"), network("2001:db8:1:2:3::"));
    assert_ne!(network("2001:db8:1:2::7"), network("2001:db8:1:3::7"));
    assert_eq!(network("::ffff:10.0.0.7"), network("10.0.0.7"));
    assert_ne!(network("10.0.0.8"), network("10.0.0.7"));
}

#[test]
fn new_tokens_differ() {
    let [one, other] = [token::generate(), token::generate()];
    assert!(one != other && one.len() == 73);
    // Tokens contain nothing predictable, such as a timestamp.
    assert_ne!(one[..17], other[..17]);
}

#[test]
fn a_mistake_in_the_file_is_named() {
    let known = FILE.replace("MAILER", &token::hash("m"));
    let same = known.replace("OPS", &token::hash("m"));
    for (text, reason) in [
        ("", "no caller has a token, a certificate or claims"),
        (&*known, "caller \"ops\": a token must be sha256:"),
        (
            &same,
            "caller \"ops\": a token is already assigned to \"mailer\"",
        ),
        (
            &FILE.replace("\"work\"", "\"wrok\""),
            "unknown variant `wrok`",
        ),
        (&FILE.replace("queues", "queue"), "unknown field `queue`"),
    ] {
        let error = read(text).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
}
