//! The servers that `host`, `hostaddr` and `port` list.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;

use super::keywords::{Settings, describe};

/// The socket directory that `psql` uses if no host is specified.
const DEFAULT_SOCKET_DIR: &str = "/var/run/postgresql";
const DEFAULT_PORT: u16 = 5432;

pub struct DatabaseHost {
    /// A host name, an IP address, or the directory of a Unix socket.
    pub name: String,
    /// The address to use instead of resolving the name.
    pub address: Option<IpAddr>,
    pub port: u16,
}

impl DatabaseHost {
    pub fn list(settings: &Settings) -> Result<Vec<Self>, String> {
        let [names, addresses, ports] =
            ["host", "hostaddr", "port"].map(|name| settings.list(name));
        let count = names.len().max(addresses.len()).max(1);
        if ![0, count].contains(&names.len().min(addresses.len())) {
            return Err("host and hostaddr must have the same number of entries".to_owned());
        }
        if ![0, 1, count].contains(&ports.len()) {
            return Err(format!(
                "{} must have one entry, or one for each host",
                describe("port")
            ));
        }
        let host = |at: usize| {
            let entries = [
                names.get(at),
                addresses.get(at),
                ports.get(at).or(ports.first()),
            ];
            let [name, address, port] =
                entries.map(|entry| entry.copied().filter(|entry| !entry.is_empty()));
            Self::parse(name, address, port)
        };
        (0..count).map(host).collect()
    }

    fn parse(
        name: Option<&str>,
        address: Option<&str>,
        port: Option<&str>,
    ) -> Result<Self, String> {
        let name = name.filter(|name| address.is_none() || !name.starts_with('/'));
        let name = name.or(address).unwrap_or(DEFAULT_SOCKET_DIR).to_owned();
        if name.starts_with('@') {
            return Err("abstract Unix sockets are not supported".to_owned());
        }
        let address = address.map(str::parse).transpose();
        let address =
            address.map_err(|_| format!("{} must be an IP address", describe("hostaddr")))?;
        let port = port.map(|port| port.trim().parse()).transpose();
        let port =
            port.map_err(|_| format!("{} must be a number from 1 to 65535", describe("port")))?;
        Ok(Self {
            name,
            address,
            port: port.map_or(DEFAULT_PORT, NonZeroU16::get),
        })
    }

    pub fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }

    pub fn name_in_password_file(&self) -> &str {
        match &*self.name {
            DEFAULT_SOCKET_DIR => "localhost",
            name => name,
        }
    }
}

impl fmt::Display for DatabaseHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.contains(':') && !self.is_socket() {
            true => write!(f, "[{}]:{}", self.name, self.port),
            false => write!(f, "{}:{}", self.name, self.port),
        }
    }
}
