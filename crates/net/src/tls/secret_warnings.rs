//! Warnings about cluster secret files whose contents are publicly known, or are probably not what the operator
//! intended.

use crate::reload::{FileError, NamedFile, content_lines};

/// Describes the first common mistake in a secret file.
///
/// # Errors
/// If the file can't be read.
pub fn inspect(file: &NamedFile) -> Result<Option<&'static str>, FileError> {
    Ok(content_lines(&file.read()?).find_map(find_problem))
}

fn find_problem(line: &[u8]) -> Option<&'static str> {
    let begins = |with: &[&str]| with.iter().any(|begin| line.starts_with(begin.as_bytes()));
    if begins(&["-----"]) {
        return Some(
            "the file contains a key or certificate, whose first line is public knowledge, so anyone could join the cluster",
        );
    }
    if begins(&["ssh-", "ecdsa-", "sk-"]) {
        return Some(
            "the file contains a public key, so anyone who knows that key could join the cluster",
        );
    }
    if line.iter().any(u8::is_ascii_control) {
        return Some("the file contains control characters and may be encoded as UTF-16");
    }
    if let [first @ (b'"' | b'\''), .., last] = line
        && first == last
    {
        return Some("the secret is in quotes, which would become part of the secret");
    }
    is_assignment(line)
        .then_some("the file contains NAME=SECRET, and the name would become part of the secret")
}

/// A secret may end with `=`, as Base64 does.
fn is_assignment(line: &[u8]) -> bool {
    let mut parts = line.splitn(2, |byte| *byte == b'=');
    let (name, rest) = (parts.next().unwrap_or_default(), parts.next());
    let is_name = |byte: &u8| byte.is_ascii_uppercase() || *byte == b'_';
    !name.is_empty() && name.iter().all(is_name) && rest.is_some_and(|rest| rest.len() > 2)
}

#[cfg(test)]
mod tests {
    use super::super::secret::generate;
    use super::*;

    #[test]
    fn what_is_no_secret_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let secret = generate();
        let look = |text: &[u8]| {
            let path = dir.path().join("secret");
            std::fs::write(&path, text).unwrap();
            let origin = "--cluster-secret".to_owned();
            inspect(&NamedFile { origin, path }).unwrap()
        };
        let wide: Vec<u8> = secret.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (text, word) in [
            (
                format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{secret}\n").into_bytes(),
                "first line",
            ),
            (
                format!("ssh-ed25519 {secret} me@laptop").into_bytes(),
                "public key",
            ),
            (wide, "UTF-16"),
            (format!("\"{secret}\"\r\n").into_bytes(), "quotes"),
            (format!("CLUSTER_SECRET={secret}\n").into_bytes(), "NAME="),
        ] {
            let why = look(&text).unwrap_or_default();
            assert!(why.contains(word), "{word}: {why:?}");
        }
        for text in [
            format!("# our secret, which nobody must know\n{secret}\r\n# the next\r\n"),
            "ABCDEFGHIJKLMNOPQRSTUVWXYZABCDEFGHIJ==".to_owned(),
            "correct horse battery staple, and then some".to_owned(),
        ] {
            assert_eq!(look(text.as_bytes()), None, "{text}");
        }
    }
}
