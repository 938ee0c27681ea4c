//! Opens a [`Connection`]: socket, TLS, password and session settings.

use std::time::Duration;

use bytes::BytesMut;
use perennial_security::TlsAdvice;
use postgres_protocol::authentication::{md5_hash, sasl};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};

use super::connection::{Connection, Fields, malformed, within};
use crate::cdc::CdcError;
use crate::postgres::session::tls;

/// Unless the address has a `connect_timeout`.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Settings that a server lacks are skipped.
///
/// - Text forms are fixed, so that a retraction equals its row whatever the defaults become.
/// - Without `row_security`, a policy is an error instead of a filter.
/// - A snapshot may take hours, but the server soon releases the slot and the locks of a lost machine.
const SETTINGS: &str = "SELECT set_config(name, value, false) FROM (VALUES \
    ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('bytea_output', 'hex'), ('extra_float_digits', '3'), \
    ('lc_monetary', 'C'), ('row_security', 'off'), ('jit', 'off'), ('statement_timeout', '0'), ('transaction_timeout', '0'), \
    ('idle_session_timeout', '0'), ('idle_in_transaction_session_timeout', '0'), ('lock_timeout', '60s'), ('wal_sender_timeout', '10s'), \
    ('tcp_keepalives_idle', '10'), ('tcp_keepalives_interval', '5') \
    ) AS settings (name, value) WHERE current_setting(name, true) IS NOT NULL";

/// The codes of authentication requests.
const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Queries,
    /// Queries and replication commands.
    Replication,
}

/// Connects to the first host of `config`.
pub(super) async fn connect(config: &Config, purpose: Purpose) -> Result<Connection, CdcError> {
    within(config.get_connect_timeout().copied().unwrap_or(LOGIN_TIMEOUT), Box::pin(log_in(config, purpose))).await?
}

async fn log_in(config: &Config, purpose: Purpose) -> Result<Connection, CdcError> {
    let user = config.get_user().ok_or_else(|| CdcError::setup("the connection URL has no user", "add one"))?;
    if config.get_channel_binding() == ChannelBinding::Require {
        return Err(CdcError::setup("`channel_binding=require` is not supported", "use `sslmode=verify-full`"));
    }
    let mut connection = open(config).await?;
    let parameters = [
        ("user", user),
        ("database", config.get_dbname().unwrap_or(user)),
        ("client_encoding", "UTF8"),
        ("application_name", config.get_application_name().unwrap_or("perennial-cdc")),
        ("options", config.get_options().unwrap_or_default()),
        ("replication", if purpose == Purpose::Replication { "database" } else { "false" }),
    ];
    connection.output.send(|bytes| frontend::startup_message(parameters, bytes)).await?;
    authenticate(&mut connection, user, config.get_password()).await?;
    connection.input.next_row().await?;
    connection.execute(SETTINGS).await?;
    Ok(connection)
}

async fn open(config: &Config) -> Result<Connection, CdcError> {
    let port = config.get_ports().first().copied().unwrap_or(5432);
    let name = match config.get_hosts().first() {
        Some(Host::Tcp(name)) => name,
        Some(Host::Unix(directory)) => {
            return Ok(Connection::new(UnixStream::connect(directory.join(format!(".s.PGSQL.{port}"))).await?));
        }
        None => return Err(CdcError::setup("the connection URL has no host", "add one")),
    };
    let target = config.get_hostaddrs().first().map_or_else(|| name.clone(), ToString::to_string);
    let mut socket = TcpStream::connect((target, port)).await?;
    socket.set_nodelay(true)?;
    if config.get_ssl_mode() == SslMode::Disable {
        return Ok(Connection::new(socket));
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    match socket.read_u8().await? {
        b'S' => {
            let mut tls = tls().map_err(CdcError::unavailable)?;
            let connector =
                MakeTlsConnect::<TcpStream>::make_tls_connect(&mut tls, name).map_err(CdcError::unavailable)?;
            let stream = connector.connect(socket).await.map_err(|error| match TlsAdvice::SYSTEM.explain(&error) {
                Some(refused) => CdcError::Refused(refused.to_string().into()),
                None => error.into(),
            })?;
            Ok(Connection::new(stream))
        }
        b'N' if config.get_ssl_mode() == SslMode::Prefer => Ok(Connection::new(socket)),
        b'N' => Err(CdcError::Refused("the server does not support TLS".into())),
        _ => Err(malformed()),
    }
}

async fn authenticate(connection: &mut Connection, user: &str, password: Option<&[u8]>) -> Result<(), CdcError> {
    let Connection { input, output } = connection;
    let password =
        || password.ok_or_else(|| CdcError::Refused("the server asks for a password, but none is configured".into()));
    // While a SCRAM exchange is open, the server has yet to prove that it knows the password.
    let mut exchange = None;
    loop {
        let (b'R', body) = input.next().await? else { return Err(malformed()) };
        let mut fields = Fields(&body);
        match (fields.u32().ok_or_else(malformed)?, &mut exchange) {
            (OK, None) => return Ok(()),
            (CLEARTEXT, None) => {
                let password = password()?;
                output.send(|bytes| frontend::password_message(password, bytes)).await?;
            }
            (MD5, None) => {
                let hash = md5_hash(user.as_bytes(), password()?, fields.take().ok_or_else(malformed)?);
                output.send(|bytes| frontend::password_message(hash.as_bytes(), bytes)).await?;
            }
            (SASL, None) => {
                let scram = exchange.insert(sasl::ScramSha256::new(password()?, sasl::ChannelBinding::unsupported()));
                output
                    .send(|bytes| frontend::sasl_initial_response(sasl::SCRAM_SHA_256, scram.message(), bytes))
                    .await?;
            }
            (SASL_CONTINUE, Some(scram)) => {
                scram.update(fields.0)?;
                output.send(|bytes| frontend::sasl_response(scram.message(), bytes)).await?;
            }
            (SASL_FINAL, Some(scram)) => {
                scram.finish(fields.0)?;
                exchange = None;
            }
            _ => {
                return Err(CdcError::setup(
                    "the authentication method is not supported",
                    "allow scram-sha-256 in the \
                server's pg_hba.conf",
                ));
            }
        }
    }
}
