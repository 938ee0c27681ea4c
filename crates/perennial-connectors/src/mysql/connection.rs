//! A connection on which every wait has a deadline.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, SslOpts, Value};
use rustls::RootCertStore;
use tokio::time::timeout;

use super::address::{Address, Tls};
use super::column::literal;
use super::error::Failure;

/// Includes DNS and TLS.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer than the server's waits for locks, so that the server names the cause.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(65);

/// The protocol's limit. A row or an event can be larger than the server's present `max_allowed_packet`.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// Overrides every default of the server that changes values or results. Literals rely on the character set and on `sql_mode`.
/// `wait_timeout` ends the transaction of a lost machine, whose locks would block the next attempt for hours.
const SETUP: &str = "SET NAMES utf8mb4, sql_mode = 'STRICT_ALL_TABLES,NO_ZERO_DATE,NO_ZERO_IN_DATE,NO_AUTO_VALUE_ON_ZERO', \
                     time_zone = '+00:00', autocommit = 1, completion_type = 0, sql_select_limit = 18446744073709551615, \
                     sql_auto_is_null = 0, wait_timeout = 30, lock_wait_timeout = 50, innodb_lock_wait_timeout = 50";

/// A connection is not reused after this idle time, because `wait_timeout` is about to close it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

pub(super) struct Connection {
    pub(super) client: Conn,
    /// The longest statement that the server accepts.
    pub(super) statement_bytes_max: usize,
    pub(super) idle_time_max: Duration,
}

impl Connection {
    /// Connects to the first host that is available and suits `access`.
    pub(super) async fn open(address: &Address, access: Access) -> Result<Self, Failure> {
        let mut failures = Vec::new();
        for (host, port) in &address.hosts {
            let open = async {
                let mut connection = Self::open_host(address, host, *port).await?;
                connection.check_access(access).await.map(|()| connection)
            };
            match open.await {
                Err(failure) if failure.is_transient() && address.hosts.len() > 1 => {
                    failures.push(format!("{host}:{port}: {failure}"));
                }
                opened => return opened,
            }
        }
        Err(Failure::NoHost(failures))
    }

    /// A user with all rights can write to a replica, so the server's refusal is no protection.
    pub(super) async fn check_access(&mut self, access: Access) -> Result<(), Failure> {
        let is_replica = access == Access::Write && self.is_read_only().await?;
        if is_replica { Err(Failure::ReadOnly) } else { Ok(()) }
    }

    async fn is_read_only(&mut self) -> Result<bool, Failure> {
        let settings: [String; 2] = self.first("SELECT @@read_only, @@innodb_read_only").await?;
        Ok(settings.iter().any(|value| !matches!(value.as_str(), "0" | "OFF")))
    }

    async fn open_host(address: &Address, host: &str, port: u16) -> Result<Self, Failure> {
        let plain = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(port)
            .user(address.user.as_ref())
            .pass(address.password.as_ref())
            .db_name(address.database.as_ref())
            .prefer_socket(false)
            .tcp_keepalive(Some(ANSWER_TIMEOUT))
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .init(vec![SETUP]);
        let encrypted = plain.clone().ssl_opts(tls_options(address.tls()));
        let client = wait(LOGIN_TIMEOUT, async {
            match Conn::new(encrypted).await {
                Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if address.tls() == Tls::Preferred => {
                    Conn::new(plain).await
                }
                other => other,
            }
        })
        .await?;
        let mut connection = Self { client, statement_bytes_max: 0, idle_time_max: IDLE_TIME_MAX };
        let [packet_bytes] = connection.first("SELECT @@max_allowed_packet").await?;
        // The command has a header.
        connection.statement_bytes_max = packet_bytes.parse().unwrap_or(PACKET_BYTES_MAX).saturating_sub(16);
        Ok(connection)
    }

    pub(super) async fn execute(&mut self, statement: &str) -> Result<(), Failure> {
        self.rows(statement).await.map(drop)
    }

    /// Checks the names in a statement and the rights for it, without running it.
    pub(super) async fn check(&mut self, statement: &str) -> Result<(), Failure> {
        self.execute(&format!("PREPARE checked FROM {}", literal(statement))).await
    }

    pub(super) async fn rows(&mut self, query: &str) -> Result<Vec<mysql_async::Row>, Failure> {
        wait(ANSWER_TIMEOUT, self.client.query(query)).await
    }

    /// The first `N` values of each row. Null is empty.
    pub(super) async fn texts<const N: usize>(&mut self, query: &str) -> Result<Vec<[String; N]>, Failure> {
        let text = |row, index| String::from_utf8_lossy(cell(row, index).unwrap_or_default()).into_owned();
        let rows = self.rows(query).await?;
        Ok(rows.iter().map(|row| std::array::from_fn(|index| text(row, index))).collect())
    }

    /// The row of a query that always has one.
    pub(super) async fn first<const N: usize>(&mut self, query: &str) -> Result<[String; N], Failure> {
        self.texts(query).await?.into_iter().next().ok_or_else(|| Failure::Client(format!("`{query}` returned no row")))
    }
}

/// A value of a result in the text protocol, unless it is null.
pub(super) fn cell(row: &mysql_async::Row, index: usize) -> Option<&[u8]> {
    if let Some(Value::Bytes(bytes)) = row.as_ref(index) { Some(bytes) } else { None }
}

pub(super) async fn wait<R>(limit: Duration, request: impl Future<Output = Result<R, Error>>) -> Result<R, Failure> {
    let answer = timeout(limit, request).await;
    Ok(answer.map_err(|_| Failure::Unavailable(format!("no answer within {} s", limit.as_secs())))??)
}

fn tls_options(mode: Tls) -> Option<SslOpts> {
    // The client takes the process's default provider, and would panic if a job linked two and chose none.
    _ = crate::tls::provider().as_ref().clone().install_default();
    match mode {
        Tls::Disabled => None,
        Tls::Preferred | Tls::Unverified => Some(SslOpts::default().with_danger_accept_invalid_certs(true)),
        Tls::Verified => {
            let roots = rustls_native_certs::load_native_certs().certs.into_iter();
            // The client fails if a single certificate is unusable.
            let roots = roots.filter(|root| RootCertStore::empty().add(root.clone()).is_ok());
            let roots = roots.map(|root| root.to_vec().into()).collect();
            Some(SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots))
        }
    }
}
