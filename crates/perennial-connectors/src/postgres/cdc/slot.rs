//! Replication slots, and the log that they retain.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use perennial::{Gauge, RuntimeContext};
use serde::Deserialize;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::NAME_BYTES_MAX;
use super::connection::{Connection, malformed};
use super::state::{LogIdentity, Lsn, fork};
use crate::cdc::CdcError;

/// A valid name needs no escaping.
pub(super) fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

pub(super) fn temporary_name() -> String {
    format!("perennial_temporary_{:016x}", RandomState::new().hash_one(()))
}

pub(super) fn drop_statement(name: &str) -> String {
    format!("SELECT pg_drop_replication_slot('{name}')")
}

/// Creates a slot, and returns its first position.
pub(super) async fn create(replication: &mut Connection, name: &str, options: &str) -> Result<Lsn, CdcError> {
    match replication.execute(&format!("CREATE_REPLICATION_SLOT \"{name}\" {options}")).await {
        Ok(row) => row.get(1).and_then(|text| Lsn::parse(text)).ok_or_else(malformed),
        Err(CdcError::Unavailable(error)) => Err(CdcError::unavailable(format!(
            "cannot create a replication slot (PostgreSQL first waits for all open write transactions to end): {error}"
        ))),
        Err(error) => Err(error),
    }
}

/// Makes standbys synchronize a slot that was created without that option.
pub(super) async fn enable_failover(
    control: &mut Connection,
    replication: &mut Connection,
    name: &str,
) -> Result<(), CdcError> {
    if Slot::find(control, name).await?.is_some_and(|slot| slot.failover == Some(false)) {
        replication.execute(&format!("ALTER_REPLICATION_SLOT \"{name}\" (FAILOVER)")).await?;
    }
    Ok(())
}

/// Drops a slot that the server has invalidated, so that it can be created again. Nobody can read such a slot.
pub(super) async fn drop_if_invalid(connection: &mut Connection, name: &str) -> Result<(), CdcError> {
    match Slot::find(connection, name).await {
        Err(CdcError::Gap(_)) => connection.execute(&drop_statement(name)).await.map(drop),
        found => found.map(drop),
    }
}

/// Waits briefly for the server to notice that the reader's previous connection has closed.
pub(super) async fn await_release(connection: &mut Connection, name: &str) -> Result<(), CdcError> {
    await_absence(connection, &format!("SELECT FROM pg_replication_slots WHERE slot_name = '{name}' AND active"))
        .await
        .map(drop)
}

/// Returns whether a query has no rows within a second.
async fn await_absence(connection: &mut Connection, query: &str) -> Result<bool, CdcError> {
    const ATTEMPTS: usize = 50;
    const PAUSE: Duration = Duration::from_millis(20);
    for _ in 0..ATTEMPTS {
        if connection.is_true(&format!("NOT EXISTS ({query})")).await? {
            return Ok(true);
        }
        sleep(PAUSE).await;
    }
    Ok(false)
}

/// Drops the slot if it exists. Fails if any job has a [`Claim`] on it, and the server refuses while it is read.
pub(super) async fn drop_if_unused(connection: &mut Connection, name: &str) -> Result<(), CdcError> {
    let claims = format!("SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = {}", Claim::key(name));
    if !await_absence(connection, &claims).await? {
        return Err(CdcError::unavailable(format!("a job uses the replication slot `{name}`")));
    }
    let exists = format!("FROM pg_replication_slots WHERE slot_name = '{name}' AND database = current_database()");
    connection.execute(&format!("{} {exists}", drop_statement(name))).await.map(drop)
}

/// `None` if the slot does not exist.
pub(super) async fn retained_bytes(connection: &mut Connection, name: &str) -> Result<Option<u64>, CdcError> {
    let sql = format!("SELECT pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots WHERE slot_name = '{name}'");
    // An invalidated slot has no position, and retains nothing.
    Ok(connection.execute(&sql).await?.first().map(|bytes| bytes.parse().unwrap_or(0)))
}

/// Otherwise the permanent slot could retain the log for a snapshot that never begins.
pub(super) async fn check_capacity(connection: &mut Connection, needed: u8) -> Result<(), CdcError> {
    let used = "(SELECT count(*) FROM pg_replication_slots WHERE NOT temporary)";
    if connection.is_true(&format!("{used} + {needed} <= current_setting('max_replication_slots')::int")).await? {
        return Ok(());
    }
    Err(CdcError::setup(
        format!("the server has too few free replication slots (the source needs {needed})"),
        "raise max_replication_slots",
    ))
}

/// What a server has left for the slots of one job.
#[derive(Deserialize)]
struct Capacity {
    missing_slots: i64,
    free_slots: i64,
    /// Including those that read the job's slots now.
    free_senders: i64,
}

/// Refuses a job before its sources have filled the server with slots that nobody reads. `names` are valid.
pub(super) async fn check_job_capacity(
    connection: &mut Connection,
    names: &[String],
    takes_snapshot: bool,
) -> Result<(), CdcError> {
    let (list, count) = (names.join(","), names.len() as i64);
    let sql = format!(
        "SELECT {count} - count(*) FILTER (WHERE slot_name = ANY ('{{{list}}}')) AS missing_slots, \
         current_setting('max_replication_slots')::int - count(*) AS free_slots, \
         current_setting('max_wal_senders')::int - count(*) FILTER (WHERE active AND slot_name <> ALL ('{{{list}}}')) \
         AS free_senders FROM pg_replication_slots WHERE NOT temporary"
    );
    let Capacity { missing_slots, free_slots, free_senders } = connection.query(&sql).await?.ok_or_else(malformed)?;
    // Snapshots take turns at one temporary slot.
    let needed = missing_slots + i64::from(takes_snapshot);
    if missing_slots <= 0 {
        Ok(())
    } else if needed > free_slots {
        Err(CdcError::setup(
            format!("the job needs {needed} more replication slots, and the server has {free_slots} free"),
            "raise max_replication_slots, or drop unused slots",
        ))
    } else if count > free_senders {
        Err(CdcError::setup(
            format!("the job needs {count} WAL senders, and the server has {free_senders} free"),
            "raise max_wal_senders",
        ))
    } else {
        Ok(())
    }
}

/// A shared advisory lock that shows which job uses a slot, also during its snapshot. It ends with its connection.
pub(super) struct Claim<'a> {
    name: &'a str,
    /// Hashes of the slot's name and of the job's id.
    keys: [u64; 2],
}

impl<'a> Claim<'a> {
    /// The connection of a job that has just ended gets so many pauses to close.
    const ATTEMPTS: usize = 25;
    const PAUSE: Duration = Duration::from_millis(200);

    fn key(text: &str) -> u64 {
        xxh3_64(text.as_bytes()) >> 33
    }

    pub(super) async fn take(
        connection: &mut Connection,
        name: &'a str,
        context: &RuntimeContext,
    ) -> Result<Self, CdcError> {
        let keys @ [slot, job] = [name, &context.task().job.to_string()].map(Self::key);
        connection.execute(&format!("SELECT pg_try_advisory_lock_shared({slot}, {job})")).await?;
        Ok(Self { name, keys })
    }

    /// A new job must not wait for another job's slot: it would take it at that job's next restart, and release its log.
    pub(super) async fn check_sole(&self, connection: &mut Connection) -> Result<(), CdcError> {
        let [slot, job] = self.keys;
        let others =
            format!("SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = {slot} AND objid <> {job}");
        for _ in 0..Self::ATTEMPTS {
            if connection.is_true(&format!("NOT EXISTS ({others})")).await? {
                return Ok(());
            }
            sleep(Self::PAUSE).await;
        }
        Err(CdcError::setup(
            format!("another job uses the replication slot `{}`", self.name),
            "stop that job, or choose another slot name",
        ))
    }
}

/// Reports how much log a slot retains.
pub(super) struct Retention {
    gauge: Gauge,
    warning_bytes: f64,
}

impl Retention {
    /// Further warnings follow at each doubling.
    const FIRST_WARNING_BYTES: f64 = 1e9;

    pub(super) fn new(context: &RuntimeContext) -> Self {
        Self { gauge: context.metrics().gauge("retainedWalBytes"), warning_bytes: Self::FIRST_WARNING_BYTES }
    }

    pub(super) fn report(&mut self, slot: &Slot) {
        let bytes = slot.retained_bytes.unwrap_or_default();
        self.gauge.set(bytes);
        if bytes > self.warning_bytes {
            tracing::warn!(
                "the replication slot `{}` retains {:.1} GB of write-ahead log on the database's disk; possible \
                 causes are back pressure, restarts, failing checkpoints and long transactions; to limit the size, \
                 set max_slot_wal_keep_size",
                slot.slot_name,
                bytes / 1e9
            );
            self.warning_bytes = bytes * 2.0;
        } else if bytes < Self::FIRST_WARNING_BYTES / 2.0 {
            self.warning_bytes = Self::FIRST_WARNING_BYTES;
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Slot {
    slot_name: String,
    is_suitable: Option<bool>,
    active_pid: Option<i32>,
    /// `None` before PostgreSQL 17.
    failover: Option<bool>,
    confirmed_flush_lsn: Option<String>,
    wal_status: Option<String>,
    invalidation_reason: Option<String>,
    retained_bytes: Option<f64>,
}

impl Slot {
    pub(super) async fn find(connection: &mut Connection, name: &str) -> Result<Option<Self>, CdcError> {
        let sql = format!(
            "SELECT *, plugin = 'pgoutput' AND database = current_database() AND NOT two_phase AS is_suitable, \
             pg_current_wal_lsn() - restart_lsn AS retained_bytes FROM pg_replication_slots WHERE slot_name = '{name}'"
        );
        let Some(slot) = connection.query::<Self>(&sql).await? else { return Ok(None) };
        if slot.is_suitable != Some(true) {
            let problem = format!(
                "the replication slot `{name}` is for another database, uses a plugin other than pgoutput, or \
                    uses two-phase decoding"
            );
            return Err(CdcError::setup(problem, "choose another replication slot name"));
        }
        if slot.wal_status.as_deref() == Some("lost") || slot.invalidation_reason.is_some() {
            let drop = drop_statement(name);
            return Err(CdcError::Gap(format!(
                "the server has invalidated the replication slot `{name}` and purged its log; run {drop}"
            )));
        }
        Ok(Some(slot))
    }

    /// The slot, if it still has the log from `position`. Otherwise the server would silently start later.
    pub(super) async fn require(connection: &mut Connection, name: &str, position: Lsn) -> Result<Self, CdcError> {
        let slot = Self::find(connection, name).await?;
        let slot = slot.ok_or_else(|| CdcError::Gap(format!("the replication slot `{name}` no longer exists")))?;
        match slot.confirmed()? {
            confirmed if confirmed > position => Err(CdcError::Gap(format!(
                "the replication slot `{name}` is at {confirmed}, ahead of the job's position {position}: another \
                 reader has used it, or the job was not restored from its newest checkpoint"
            ))),
            _ => Ok(slot),
        }
    }

    pub(super) fn confirmed(&self) -> Result<Lsn, CdcError> {
        let confirmed = self.confirmed_flush_lsn.as_deref().and_then(Lsn::parse);
        confirmed.ok_or_else(|| {
            CdcError::unavailable(format!("the replication slot `{}` is still being created", self.slot_name))
        })
    }

    /// The previous attempt holds the slot until the server notices its end.
    pub(super) fn check_free(&self) -> Result<(), CdcError> {
        let Some(pid) = self.active_pid else { return Ok(()) };
        let name = &self.slot_name;
        Err(CdcError::unavailable(format!(
            "the replication slot `{name}` is in use by process {pid} of the PostgreSQL server; each job needs its \
             own slot"
        )))
    }
}

/// The answer to `IDENTIFY_SYSTEM`.
pub(super) struct ServerLog {
    pub(super) system: String,
    pub(super) timeline: u32,
    end: Lsn,
}

impl ServerLog {
    pub(super) async fn identify(replication: &mut Connection) -> Result<Self, CdcError> {
        let row = replication.execute("IDENTIFY_SYSTEM").await?;
        let [system, timeline, end, ..] = row.as_slice() else { return Err(malformed()) };
        let (timeline, end) = timeline.parse().ok().zip(Lsn::parse(end)).ok_or_else(malformed)?;
        Ok(Self { system: system.clone(), timeline, end })
    }

    /// Checks that this log equals the `known` one up to `horizon`.
    pub(super) async fn check(
        &self,
        replication: &mut Connection,
        known: &LogIdentity,
        horizon: Lsn,
    ) -> Result<(), CdcError> {
        if self.system != known.system {
            return Err(CdcError::Gap(
                "the server belongs to another database cluster than the one that the job's state was taken \
                 from"
                    .to_owned(),
            )
            .of_other_server());
        }
        let shared = if self.timeline > known.timeline {
            let row = replication.execute(&format!("TIMELINE_HISTORY {}", self.timeline)).await?;
            fork(row.get(1).ok_or_else(malformed)?, known.timeline)
        } else {
            (self.timeline == known.timeline).then_some(self.end)
        };
        if shared.is_some_and(|shared| shared >= horizon) {
            return Ok(());
        }
        Err(CdcError::Gap(format!(
            "the job has read timeline {} of the write-ahead log up to position {horizon}, but the server was \
             promoted or restored from an earlier position",
            known.timeline
        )))
    }
}
