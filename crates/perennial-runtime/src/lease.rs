//! The leases of an executor's sinks. [`perennial_coordination::lease`] decides; here are the clock and the waiting.

use std::net::TcpStream;
use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use perennial_coordination::lease::{Holder, Kind, TICK};
use perennial_rpc::taskmanager::{LeaseGrant, LeaseRequest};
use perennial_types::config::SinkFencing;
use perennial_types::{ExecutionAttemptId, JobId, lock};

use crate::cancellation;

/// A wait is logged after so many ticks: longer than a predecessor's lease lasts.
const WARN_AFTER_TICKS: u32 = 50;

/// What a late write of a sink would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteMode {
    /// It would add a duplicate.
    Append,
    /// It would replace a newer value.
    Upsert,
}

/// Why a sink must not write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The next attempt writes the records.
    #[error("the records were not written, because the task has ended")]
    TaskEnded,
    /// The sink may [wait](Lease::wait) and try again.
    #[error("the sink's lease has expired, because no leading JobManager has renewed it")]
    Expired,
}

/// A sink's permission to write. Drop it only when no write is in flight: a successor may then begin at once.
pub struct Lease {
    mode: WriteMode,
    task_ended: Arc<AtomicBool>,
    /// `None` without a cluster.
    registered: Option<(Arc<Leases>, Arc<Entry>)>,
}

struct Entry {
    attempt: ExecutionAttemptId,
    holder: Mutex<Holder>,
    changed: Condvar,
    sockets: Mutex<Vec<Weak<TcpStream>>>,
}

impl Entry {
    /// See [`Lease::watch`]. A permanent timeout would also end the connections to a server that is only slow.
    fn limit_retransmission(&self, holder: &Holder) {
        #[cfg(target_os = "linux")]
        if holder.kind() == Kind::Exclusive {
            let timeout_ms = u32::from(!holder.may_write());
            for socket in lock(&self.sockets).iter().filter_map(Weak::upgrade) {
                // This cannot fail on a TCP socket.
                _ = rustix::net::sockopt::set_tcp_user_timeout(&*socket, timeout_ms);
            }
        }
    }
}

impl Lease {
    pub(crate) fn new(
        leases: Option<&Arc<Leases>>,
        attempt: ExecutionAttemptId,
        mode: WriteMode,
        task_ended: Arc<AtomicBool>,
    ) -> Self {
        Self { mode, task_ended, registered: leases.map(|leases| (Arc::clone(leases), leases.add(attempt, mode))) }
    }

    /// Whether the sink may end the database sessions of its predecessors, instead of holding a lease for upserts.
    pub fn allows_session_fencing(&self) -> bool {
        self.registered.as_ref().is_some_and(|(leases, _)| leases.fencing == SinkFencing::Auto)
    }

    /// Whether [`wait`](Self::wait) would return at once.
    pub(crate) fn is_held(&self) -> bool {
        self.registered.as_ref().is_none_or(|(leases, entry)| leases.observe(entry).may_write())
    }

    /// Blocks until the sink may write, or its task ends.
    pub fn wait(&self) -> Result<(), LeaseError> {
        self.wait_until(Holder::may_write)
    }

    /// For the middle of a write, where a long wait would hold locks: fails if [`wait`](Self::wait) could take unlimited time.
    pub fn check(&self) -> Result<(), LeaseError> {
        self.wait_until(|holder| holder.kind() == Kind::Exclusive || holder.may_write())?;
        if self.is_held() { Ok(()) } else { Err(LeaseError::Expired) }
    }

    /// Blocks until the leader confirms that the attempt had not been replaced when this was called.
    pub fn confirm(&self) -> Result<(), LeaseError> {
        if let Some((leases, entry)) = &self.registered {
            leases.observe(entry).require_confirmation();
            (leases.wake)();
        }
        self.wait_until(Holder::is_confirmed)
    }

    /// While the lease is expired, the kernel closes this connection instead of retransmitting. It would otherwise deliver a request
    /// from before a network partition when the partition ends, long after the successor's. For the same reason, closing the
    /// socket, as the end of the process does, discards what the server has not acknowledged.
    pub fn watch(&self, socket: &Arc<TcpStream>) {
        if let Some((leases, entry)) = &self.registered {
            if leases.observe(entry).kind() == Kind::Exclusive {
                // This cannot fail on a TCP socket.
                _ = rustix::net::sockopt::set_socket_linger(socket, Some(Duration::ZERO));
            }
            let (mut sockets, socket) = (lock(&entry.sockets), Arc::downgrade(socket));
            sockets.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&socket));
            sockets.push(socket);
        }
    }

    fn wait_until(&self, is_ready: fn(&Holder) -> bool) -> Result<(), LeaseError> {
        let has_ended = || self.task_ended.load(Ordering::Acquire);
        if self.mode == WriteMode::Upsert && has_ended() {
            return Err(LeaseError::TaskEnded);
        }
        let Some((leases, entry)) = &self.registered else { return Ok(()) };
        let mut ticks = 0;
        loop {
            let holder = leases.observe(entry);
            if is_ready(&holder) {
                return Ok(());
            }
            let timed_out =
                entry.changed.wait_timeout(holder, TICK).unwrap_or_else(PoisonError::into_inner).1.timed_out();
            // A sink on the slot's thread keeps its task from ending, so it looks for the cancellation itself.
            cancellation::check();
            if has_ended() || cancellation::is_current_cancelled() {
                return Err(LeaseError::TaskEnded);
            }
            ticks += u32::from(timed_out);
            if timed_out && ticks == WARN_AFTER_TICKS {
                tracing::warn!(
                    "a sink of task attempt {} writes nothing until a leading JobManager confirms that the task has \
                     not been replaced (execution.sink.fencing)",
                    entry.attempt
                );
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some((leases, entry)) = &self.registered {
            leases.remove(entry);
        }
    }
}

/// All leases of an executor.
pub(crate) struct Leases {
    fencing: SinkFencing,
    started: Instant,
    /// Locked before any holder.
    state: Mutex<State>,
    /// Has the executor call [`poll`](Self::poll).
    wake: Box<dyn Fn() + Send + Sync + RefUnwindSafe>,
}

#[derive(Default)]
struct State {
    entries: Vec<Arc<Entry>>,
    /// Whether an exclusive lease was dropped since the last request.
    has_released: bool,
}

impl Leases {
    pub(crate) fn new(fencing: SinkFencing, wake: impl Fn() + Send + Sync + RefUnwindSafe + 'static) -> Arc<Self> {
        Arc::new(Self { fencing, started: Instant::now(), state: Mutex::default(), wake: Box::new(wake) })
    }

    /// Whether upserts of a replaced attempt are prevented.
    pub(crate) fn are_enforced(&self) -> bool {
        self.fencing != SinkFencing::BestEffort
    }

    /// The request to send, if one is due, and the time of the next call.
    pub(crate) fn poll(&self, job: JobId) -> (Option<LeaseRequest>, Option<Instant>) {
        let mut state = lock(&self.state);
        let mut is_due = std::mem::take(&mut state.has_released);
        let (mut attempts, mut exclusive) = (Vec::new(), Vec::new());
        for entry in &state.entries {
            let holder = self.observe(entry);
            entry.limit_retransmission(&holder);
            is_due |= holder.is_due();
            attempts.push(entry.attempt);
            exclusive.extend((holder.kind() == Kind::Exclusive).then_some(entry.attempt));
        }
        let request = LeaseRequest { job, sent: self.started.elapsed(), attempts, exclusive };
        (is_due.then_some(request), (!state.entries.is_empty()).then(|| Instant::now() + TICK))
    }

    pub(crate) fn grant(&self, grant: &LeaseGrant) {
        for entry in lock(&self.state).entries.iter().filter(|entry| grant.attempts.contains(&entry.attempt)) {
            let mut holder = self.observe(entry);
            holder.grant(grant.sent, grant.delay);
            entry.limit_retransmission(&holder);
            entry.changed.notify_all();
        }
    }

    fn add(&self, attempt: ExecutionAttemptId, mode: WriteMode) -> Arc<Entry> {
        let kind = match (self.fencing, mode) {
            (SinkFencing::Lease, _) | (SinkFencing::Auto, WriteMode::Upsert) => Kind::Exclusive,
            _ => Kind::Advisory,
        };
        let mut state = lock(&self.state);
        let holder = Holder::new(kind, self.started.elapsed());
        let entry =
            Arc::new(Entry { attempt, holder: Mutex::new(holder), changed: Condvar::new(), sockets: Mutex::default() });
        state.entries.push(Arc::clone(&entry));
        (self.wake)();
        entry
    }

    fn remove(&self, entry: &Arc<Entry>) {
        let mut state = lock(&self.state);
        state.entries.retain(|other| !Arc::ptr_eq(other, entry));
        state.has_released |= self.observe(entry).kind() == Kind::Exclusive;
        (self.wake)();
    }

    /// Every thread reads the clock itself: after a pause, a sink may run before the executor's thread does.
    fn observe<'a>(&self, entry: &'a Entry) -> MutexGuard<'a, Holder> {
        let mut holder = entry.holder.lock().unwrap_or_else(PoisonError::into_inner);
        holder.observe(self.started.elapsed());
        holder
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::thread;

    use super::*;
    use crate::cancellation::Cancellation;
    use crate::operators::SinkOperator;
    use crate::{Output, RuntimeContext, TaskClock, UserError};

    fn context(fencing: SinkFencing) -> (Arc<Leases>, RuntimeContext) {
        let leases = Leases::new(fencing, || {});
        (Arc::clone(&leases), RuntimeContext::for_tests().with_leases(Some(leases)))
    }

    #[test]
    fn an_upsert_waits_for_a_grant_and_its_lease_is_released() {
        let (leases, context) = context(SinkFencing::Auto);
        let (job, lease) = (context.task().job, context.lease(WriteMode::Upsert));
        assert_eq!(lease.check(), Err(LeaseError::Expired));
        thread::scope(|scope| {
            let sink = scope.spawn(|| lease.wait().unwrap());
            while !sink.is_finished() {
                if let (Some(LeaseRequest { sent, exclusive: attempts, .. }), _) = leases.poll(job) {
                    leases.grant(&LeaseGrant { job, sent, attempts, delay: Duration::ZERO });
                }
                thread::yield_now();
            }
        });
        drop(lease);
        assert_eq!(leases.poll(job).0.unwrap().exclusive, []);
        assert_eq!(leases.poll(job), (None, None));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_watched_socket_retransmits_only_under_a_lease() {
        let (leases, context) = context(SinkFencing::Auto);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = Arc::new(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let lease = context.lease(WriteMode::Upsert);
        lease.watch(&socket);
        let (job, timeout_ms) = (context.task().job, || rustix::net::sockopt::tcp_user_timeout(&*socket).unwrap());
        let LeaseRequest { sent, exclusive: attempts, .. } = leases.poll(job).0.unwrap();
        assert_eq!(timeout_ms(), 1);
        leases.grant(&LeaseGrant { job, sent, attempts, delay: Duration::ZERO });
        leases.poll(job);
        assert_eq!(timeout_ms(), 0);
    }

    #[test]
    fn closing_a_socket_for_upserts_aborts_its_connection() {
        let (_, context) = context(SinkFencing::Auto);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for (mode, end) in [(WriteMode::Upsert, Err(ErrorKind::ConnectionReset)), (WriteMode::Append, Ok(0))] {
            let socket = Arc::new(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            let (mut server, _) = listener.accept().unwrap();
            context.lease(mode).watch(&socket);
            drop(socket);
            assert_eq!(server.read(&mut [0]).map_err(|error| error.kind()), end);
        }
    }

    #[test]
    fn a_wait_ends_with_the_task() {
        let (_leases, context) = context(SinkFencing::Lease);
        let ended = context.clone().ending_with(Arc::new(AtomicBool::new(true)));
        assert_eq!(ended.lease(WriteMode::Append).wait(), Err(LeaseError::TaskEnded));
    }

    #[test]
    fn a_users_sink_is_not_called_after_a_pause_and_its_task_can_be_cancelled() {
        struct Unreachable;

        impl crate::operators::Sink<u64> for Unreachable {
            fn write(&mut self, _: &mut Vec<u64>) -> Result<(), UserError> {
                panic!("a write without a lease")
            }

            fn try_write(&mut self, batch: &mut Vec<u64>) -> Result<(), UserError> {
                self.write(batch)
            }
        }

        let (_, context) = context(SinkFencing::Auto);
        let mut sink = SinkOperator::open("sink", Unreachable, &context, TaskClock::new(), Arc::default()).unwrap();
        // Nothing polls the leases, as in a paused process.
        thread::sleep(3 * TICK);
        sink.try_push(&mut vec![1]).unwrap();
        let cancellation = Arc::<Cancellation>::default();
        cancellation.request();
        assert!(cancellation.interruptible(|| sink.push(&mut vec![1])).is_none());
    }
}
