//! libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use corndogs_net::reload::NamedFile;

use super::keywords::Settings;

#[derive(Clone)]
pub struct PasswordFile {
    file: NamedFile,
    /// Only the default file must be private, because a mounted Kubernetes secret is readable by its group.
    is_default: bool,
}

impl PasswordFile {
    /// The file to use, unless the settings contain a password.
    pub fn select(settings: &Settings, home: Option<&Path>) -> Option<Self> {
        let named = settings.get("passfile");
        let path = named
            .map(Into::into)
            .or(home.map(|home| home.join(".pgpass")))?;
        let origin = "passfile".to_owned();
        settings.get("password").is_none().then_some(Self {
            file: NamedFile { origin, path },
            is_default: named.is_none(),
        })
    }

    /// Returns the password for a host, port, database and user, or the reason why there is none. Blocks.
    pub fn lookup(&self, key: &[String; 4]) -> Result<String, String> {
        let path = &self.file.path;
        match path.metadata() {
            Err(_) if self.is_default => {
                return Err("set one in the URL, PGPASSWORD or a password file".to_owned());
            }
            Ok(found) if self.is_default && found.permissions().mode() & 0o077 != 0 => {
                return Err(format!(
                    "{path:?} was ignored because other users can access it; run chmod 600 on it"
                ));
            }
            _ => {}
        }
        let text = self.file.read().map_err(|error| error.to_string())?;
        find_password(&String::from_utf8_lossy(&text), key)
            .ok_or_else(|| format!("{path:?} has no line for {}", key.join(":")))
    }
}

pub fn find_password(text: &str, key: &[String; 4]) -> Option<String> {
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .find_map(|mut line| {
            for wanted in key {
                let (field, rest) = take_field(line);
                line = rest.filter(|_| field == *wanted || line.starts_with("*:"))?;
            }
            Some(take_field(line).0)
        })
}

/// Returns the first field without its escapes, and the text after its colon.
fn take_field(line: &str) -> (String, Option<&str>) {
    let (mut chars, mut field) = (line.chars(), String::new());
    while let Some(c) = chars.next() {
        match c {
            ':' => return (field, Some(chars.as_str())),
            '\\' => field.push(chars.next().unwrap_or(c)),
            _ => field.push(c),
        }
    }
    (field, None)
}
