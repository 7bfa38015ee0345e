//! Connects to the first host that accepts writes. Unlike the driver's own loop, this one limits the duration of each
//! handshake, reports each host's error, and reads passwords and certificates again for each connection.

use std::net::IpAddr;
use std::sync::Once;
use std::time::Duration;

use corndogs_clock::{blocking, clock};
use corndogs_console::notice::print_note;
use corndogs_net::tls::DatabaseTlsFiles;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tokio_postgres::config::{Config, SslMode};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Connection, Error, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::database_error::{DatabaseError, may_be_caused_by_tls};
use super::settings::DatabaseConfig;
use super::settings::hosts::DatabaseHost;

const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

type TlsStream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

/// Everything that is needed to connect to one address.
#[derive(Clone)]
pub struct Endpoint {
    config: Config,
    tls: MakeRustlsConnect,
}

pub struct Connected {
    pub client: Client,
    pub connection: Connection<Socket, TlsStream>,
    pub endpoint: Endpoint,
}

impl Endpoint {
    pub async fn connect(&self) -> Result<Connected, Error> {
        let (client, connection) = self.config.connect(self.tls.clone()).await?;
        Ok(Connected {
            client,
            connection,
            endpoint: self.clone(),
        })
    }

    async fn connect_with_fallback(
        mut self,
        fallback: Option<SslMode>,
    ) -> Result<Connected, DatabaseError> {
        static UNENCRYPTED_WARNING: Once = Once::new();
        let (first, mode) = match (self.connect().await, fallback) {
            (Err(error), Some(mode)) if may_be_caused_by_tls(&error) => {
                (DatabaseError::from(error), mode)
            }
            (result, _) => return Ok(result?),
        };
        self.config.ssl_mode(mode);
        let connected = match self.connect().await.map_err(DatabaseError::from) {
            Ok(connected) => connected,
            // The second attempt decides, because it may have failed only for a server that is still starting.
            Err(second) => {
                return Err(DatabaseError {
                    is_lasting: second.is_lasting,
                    ..DatabaseError::join(vec![first, second])
                });
            }
        };
        if mode == SslMode::Disable {
            UNENCRYPTED_WARNING.call_once(|| {
                print_note(&format!(
                    "connected to PostgreSQL without TLS, as sslmode=prefer allows: {first}"
                ))
            });
        }
        Ok(connected)
    }
}

pub async fn connect(
    database: &DatabaseConfig,
    deadline: Duration,
) -> Result<Connected, DatabaseError> {
    let mut hosts: Vec<_> = database.hosts.iter().collect();
    if database.shuffles_hosts {
        hosts.sort_by_cached_key(|_| clock::random_u64());
    }
    let mut errors = Vec::new();
    for host in hosts {
        match connect_to_host(database, host, deadline).await {
            Ok(connected) => return Ok(connected),
            Err(error) if database.hosts.len() == 1 => return Err(error),
            Err(error) => errors.push(error.prefixed(host)),
        }
    }
    Err(DatabaseError::join(errors))
}

async fn connect_to_host(
    database: &DatabaseConfig,
    host: &DatabaseHost,
    deadline: Duration,
) -> Result<Connected, DatabaseError> {
    // PostgreSQL has no TLS on Unix sockets, so libpq ignores `sslmode` there.
    let (mode, fallback) = match host.is_socket() {
        true => (SslMode::Disable, None),
        false => (database.tls.mode, database.tls.fallback),
    };
    let files = match (mode, fallback) {
        (SslMode::Disable, None) => DatabaseTlsFiles::default(),
        _ => database.tls.files.clone(),
    };
    let tls = blocking::run(move || files.load_config())
        .await
        .map_err(DatabaseError::transient)?;
    let tls = MakeRustlsConnect::new(tls.map_err(DatabaseError::permanent)?);
    let per_address = database.connect_timeout.unwrap_or(DEFAULT_CONNECT_TIMEOUT);
    let mut config = database.config.clone();
    config
        .host(&host.name)
        .port(host.port)
        .ssl_mode(mode)
        .connect_timeout(per_address);
    let password_hint = load_password(database, host, &mut config).await.err();
    let mut addresses = resolve(host, deadline).await?;
    if database.shuffles_hosts {
        addresses.sort_by_cached_key(|_| clock::random_u64());
    }
    let limit = match (
        database.connect_timeout,
        database.hosts.len(),
        addresses.len(),
    ) {
        // Without an alternative, a slow server is worth waiting for.
        (None, 1, 1) => deadline.max(per_address),
        _ => per_address,
    };
    let mut errors = Vec::new();
    for address in addresses {
        let (mut config, tls) = (config.clone(), tls.clone());
        if let Some(address) = address {
            config.hostaddr(address);
        }
        match timeout(
            limit,
            Endpoint { config, tls }.connect_with_fallback(fallback),
        )
        .await
        {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) => errors.push(error),
            Err(_) => errors.push(DatabaseError::timed_out(limit)),
        }
    }
    let mut error = DatabaseError::join(errors);
    if let Some(hint) = password_hint.filter(|_| error.why.contains("password missing")) {
        error.why += &format!("; {hint}");
    }
    Err(error)
}

/// An error matters only if the server then asks for a password.
async fn load_password(
    database: &DatabaseConfig,
    host: &DatabaseHost,
    config: &mut Config,
) -> Result<(), String> {
    if let Some(file) = database.password_file.clone() {
        let (dbname, user) = (
            config.get_dbname().unwrap_or_default(),
            config.get_user().unwrap_or_default(),
        );
        let key = [
            host.name_in_password_file(),
            &host.port.to_string(),
            dbname,
            user,
        ]
        .map(str::to_owned);
        let password = blocking::run(move || file.lookup(&key)).await;
        config.password(password.map_err(|error| error.to_string())??);
    }
    Ok(())
}

/// A host's IP addresses, or one `None` for a Unix socket.
async fn resolve(
    host: &DatabaseHost,
    deadline: Duration,
) -> Result<Vec<Option<IpAddr>>, DatabaseError> {
    if host.is_socket() || host.address.is_some() {
        return Ok(vec![host.address]);
    }
    let found = timeout(deadline, lookup_host((&*host.name, host.port))).await;
    let found = found.map_err(|_| DatabaseError::timed_out(deadline).prefixed("name server"))?;
    Ok(found
        .map_err(DatabaseError::transient)?
        .map(|address| Some(address.ip()))
        .collect())
}
