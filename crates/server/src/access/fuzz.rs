//! Fuzzes the `--access` file: it must be rejected with a reason, or no caller may get a role that the file doesn't grant.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::issuer_entry::KeysEntry;
use super::jwt::Keys;
use super::keys::IssuerKeys;
use super::rules::TokenFile;
use super::{AccessRules, ClientInfo, Role, RoleScope, rules_file, token};
use crate::reload::{FileError, NamedFile, Reloadable};
use corndogs_fuzzing::fuzz_target;

fuzz_target!(
    /// The value of the `authorization` metadata, a zero byte, and then the file.
    access_file,
    4000,
    seeds,
    run
);

fn run(bytes: &[u8]) {
    let (authorization, text) = match bytes.iter().position(|byte| *byte == 0) {
        Some(end) => (&bytes[..end], &bytes[end + 1..]),
        None => (&[][..], bytes),
    };
    let text = String::from_utf8_lossy(text);
    let no_keys = |_: KeysEntry| {
        let keys = Reloadable::load("keys", Vec::new(), |_| Ok(IssuerKeys::default()));
        Ok(Keys::File(keys.unwrap()))
    };
    // Each token file contains its own name.
    let tokens = |name: &str| {
        let file = NamedFile {
            origin: "token_files".into(),
            path: PathBuf::from(name),
        };
        let digests = token::parse_file(name.as_bytes());
        let digests = digests.map_err(|reason| FileError::invalid(&file, reason))?;
        let digests = BTreeSet::from_iter(digests);
        Ok(TokenFile {
            reported_as: file.path,
            digests: Reloadable::load("tokens", Vec::new(), move |_| Ok(digests.clone()))?,
        })
    };
    let rules: AccessRules = match rules_file::parse(&text, &no_keys, &tokens) {
        Ok(rules) => rules,
        Err(reason) => return assert!(!reason.is_empty()),
    };
    for shown in [Some(authorization), None] {
        let Ok(caller) = rules.authenticate(&ClientInfo::local(), shown) else {
            continue;
        };
        for role in Role::ALL {
            assert!(!caller.has_role(&[role], RoleScope::AnyQueue) || text.contains("roles"));
            assert!(
                !caller.has_role(&[role], RoleScope::AllQueues)
                    || caller.has_role(&[role], RoleScope::Queue("mail"))
            );
            assert!(
                !caller.has_role(&[Role::Admin], RoleScope::AllQueues)
                    || caller.has_role(&[role], RoleScope::AllQueues)
            );
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let hash = token::hash("m");
    let rules = format!(
        "Bearer m\0[[caller]]\nname = \"m\"\ntokens = [\"{hash}\"]\nmay = [{{ roles = [\"work\"], queues = [\"mail\", \"m-*\"] }}]\n"
    );
    let anybody =
        format!("{rules}[anybody]\nmay = [{{ roles = [\"admin\"], queues = [\"*\"] }}]\n");
    let with_files = format!("{rules}token_files = [\"m\", \"n\"]\n");
    // The JWT has {"alg":"EdDSA"} and {"iss":"i"}.
    let with_issuer = "Bearer eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJpIn0.AA\0[[issuer]]\nname = \"i\"\naudience = [\"a\"]\ndiscover = true\n\
        [[caller]]\nname = \"m\"\nclaims = [{ iss = \"i\", a.b = true }]\nmay = [{ roles = [\"work\"], queues = [\"*\"] }]\n";
    [rules, anybody, with_files, with_issuer.to_owned()]
        .map(String::into_bytes)
        .into()
}
