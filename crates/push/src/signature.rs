//! Request signatures according to the Standard Webhooks specification.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use corndogs_net::reload::content_lines;
use ring::hmac;

/// The shortest key that the specification allows.
const MIN_KEY_BYTES: usize = 24;

/// One key, or two during a rotation.
pub struct SigningKeys(Vec<hmac::Key>);

impl SigningKeys {
    /// Parses a file with one key on each line. Errors never quote the file.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let keys: Option<Vec<_>> = content_lines(text).map(parse_key).collect();
        let keys = keys.filter(|keys| (1..=2).contains(&keys.len()));
        keys.map(Self).ok_or_else(|| {
            format!(
                "must contain one or two lines, each with whsec_ and at least {MIN_KEY_BYTES} bytes in base64; \
                 generate a key with: echo \"whsec_$(head -c 32 /dev/urandom | base64)\""
            )
        })
    }

    /// Returns the value of the `webhook-signature` header, with one signature for each key.
    pub fn sign(&self, id: &str, timestamp_s: i64, body: &[u8]) -> String {
        let prefix = format!("{id}.{timestamp_s}.");
        let signatures = self.0.iter().map(|key| {
            let mut context = hmac::Context::with_key(key);
            context.update(prefix.as_bytes());
            context.update(body);
            format!("v1,{}", STANDARD.encode(context.sign()))
        });
        signatures.collect::<Vec<_>>().join(" ")
    }
}

fn parse_key(line: &[u8]) -> Option<hmac::Key> {
    let encoded = str::from_utf8(line).ok()?.strip_prefix("whsec_")?;
    let key = STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok()?;
    (key.len() >= MIN_KEY_BYTES).then(|| hmac::Key::new(hmac::HMAC_SHA256, &key))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";

    #[test]
    fn signature_matches_the_standardwebhooks_package() {
        let keys = SigningKeys::parse(format!("{KEY}\r\n").as_bytes()).unwrap();
        assert_eq!(
            keys.sign("id", 1_700_000_000, b"{}"),
            "v1,eMDS3hEMiC6aoJ+osyLHnCRUz8jMCzqaNAYgP2uSVo4="
        );
    }

    #[test]
    fn missing_short_and_surplus_keys_are_rejected() {
        let three = [KEY; 3].join("\n");
        for text in ["", "whsec_", "whsec_AAEC", "whsec_!", &KEY[6..], &three] {
            assert!(SigningKeys::parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
