//! Tokens: random strings that callers present. The `--access` file stores only their SHA-256 hashes, so reading the
//! file doesn't reveal a usable token. A token has 244 random bits, so its hash needs neither a salt nor key
//! stretching.

use sha2::{Digest as _, Sha256};

use crate::clock;
use crate::reload::content_lines;

/// The SHA-256 of a token.
pub type Digest = [u8; 32];

/// The prefix of tokens, which lets people and secret scanners recognise them.
const TOKEN_PREFIX: &str = "corndogs_";
/// The prefix of token hashes in the access file.
const HASH_PREFIX: &str = "sha256:";

/// Generates a new token.
pub fn generate() -> String {
    let [first, second] = [clock::random_uuid(), clock::random_uuid()];
    format!("{TOKEN_PREFIX}{}{}", first.simple(), second.simple())
}

/// A token's hash, in the format of the access file.
pub fn hash(token: &str) -> String {
    let hex = digest(token.as_bytes()).map(|byte| format!("{byte:02x}"));
    format!("{HASH_PREFIX}{}", hex.concat())
}

/// Parses a hash from the access file.
pub(super) fn parse_hash(text: &str) -> Result<Digest, String> {
    let wrong = || {
        format!(
            "must be {HASH_PREFIX} followed by 64 hexadecimal digits, as printed by `corndogs access token`"
        )
    };
    let hex = text.strip_prefix(HASH_PREFIX).ok_or_else(wrong)?;
    let mut digest = Digest::default();
    if hex.len() != 2 * digest.len() || !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(wrong());
    }
    for (byte, digits) in digest.iter_mut().zip(hex.as_bytes().chunks(2)) {
        let digits = std::str::from_utf8(digits).map_err(|_| wrong())?;
        *byte = u8::from_str_radix(digits, 16).map_err(|_| wrong())?;
    }
    Ok(digest)
}

/// Hashes the tokens in a token file, one per line. Errors never quote the file.
pub(super) fn parse_file(text: &[u8]) -> Result<Vec<Digest>, &'static str> {
    let hash_line = |line: &[u8]| {
        if line.starts_with(HASH_PREFIX.as_bytes()) {
            return Err("the file contains a hash instead of a token; list hashes in `tokens`");
        }
        if line.iter().any(u8::is_ascii_control) || std::str::from_utf8(line).is_err() {
            return Err("the file is not plain text; save it as UTF-8, with one token per line");
        }
        Ok(digest(line))
    };
    content_lines(text).map(hash_line).collect()
}

/// Whether the text is a generated token or a hash.
pub(super) fn is_token_or_hash(text: &str) -> bool {
    let digits = text.strip_prefix(TOKEN_PREFIX);
    digits.map_or(text.starts_with(HASH_PREFIX), |digits| {
        parse_hash(&format!("{HASH_PREFIX}{digits}")).is_ok()
    })
}

/// The token in `Bearer TOKEN`; the scheme's case doesn't matter (RFC 9110, 11.1).
pub(super) fn parse_bearer(authorization: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = authorization.split_at_checked("Bearer ".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(b"Bearer ");
    is_bearer.then(|| token.trim_ascii())
}

/// A token's SHA-256.
pub(super) fn digest(token: &[u8]) -> Digest {
    Sha256::digest(token).into()
}
