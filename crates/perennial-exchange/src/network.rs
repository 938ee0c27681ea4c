//! The executors of a job among themselves: who is connected, and where channels from outside end.

mod connection;
mod dialer;
mod event_loop;

use std::collections::HashMap;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use perennial_security::Members;
use perennial_types::JobId;

pub(crate) use self::event_loop::Handle;
use self::event_loop::{Command, EventLoop};
use crate::decoder::Pool;
use crate::frame::{ChannelKey, Greeting};
use crate::inputs::Inputs;
use crate::liveness::Liveness;
use crate::outbound::{Outbound, RemoteSender};
use crate::{Gate, Room};

/// Another executor of the job.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Its name among the job's executors.
    pub name: String,
    /// Where its data port listens, `host:port`.
    pub address: String,
}

/// The executors of a job among themselves. One per executor; it lives as long as the process.
pub struct Network {
    name: String,
    thread: Arc<Handle>,
    inputs: Arc<Inputs>,
    outbound: Mutex<HashMap<Peer, Arc<Outbound>>>,
}

impl Network {
    /// Accepts the job's other executors on `listener`. `name` is this executor's, `credit` what each channel from outside
    /// is granted, in batches. With `members` they speak TLS, and only processes of the cluster are let in. A connection
    /// fails when the peer is silent for somewhat longer than `heartbeat_timeout`.
    pub fn start(
        listener: TcpListener,
        job: JobId,
        name: String,
        credit: u32,
        members: Option<Arc<Members>>,
        heartbeat_timeout: Duration,
    ) -> io::Result<Self> {
        let liveness = Liveness::new(heartbeat_timeout);
        let inputs = Arc::new(Inputs::new(credit));
        let endpoint =
            Endpoint { job, name: name.clone(), members, liveness, inputs: Arc::clone(&inputs), pool: Pool::default() };
        Ok(Self { name, thread: EventLoop::start(listener, endpoint)?, inputs, outbound: Mutex::default() })
    }

    /// Says where a channel from another executor ends. Its producer gets credit once both have come.
    pub fn register_input(&self, key: ChannelKey, gate: Arc<Gate>, index: usize) {
        self.inputs.register(key, gate, index);
    }

    /// Forgets the inputs of a gate that nobody has connected to.
    pub fn forget_inputs(&self, gate: &Arc<Gate>) {
        self.inputs.forget_gate(gate);
    }

    /// Opens a channel to a task of another executor, connecting to it in the background if need be.
    ///
    /// When it cannot be reached the task fails through `room`.
    pub fn open(&self, peer: &Peer, key: &ChannelKey, room: Arc<Room>) -> io::Result<RemoteSender> {
        let mut outbound = self.outbound.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = match outbound.get(peer) {
            Some(connection) if connection.is_usable() => Arc::clone(connection),
            _ => {
                let connection = Arc::new(Outbound::new(self.name.clone(), peer.clone(), Arc::clone(&self.thread)));
                self.thread.send(Command::Connect(Arc::clone(&connection)))?;
                outbound.insert(peer.clone(), Arc::clone(&connection));
                connection
            }
        };
        Ok(connection.open(key, room))
    }
}

/// What all connections of this executor have in common.
struct Endpoint {
    job: JobId,
    name: String,
    /// What this executor shows the others; none when they speak in the clear.
    members: Option<Arc<Members>>,
    liveness: Liveness,
    inputs: Arc<Inputs>,
    pool: Pool,
}

impl Endpoint {
    /// Why a peer does not belong here, if it does not.
    fn refusal(&self, greeting: &Greeting) -> Option<String> {
        if greeting.job != self.job {
            Some(format!("the connection reached a process that runs job {}, not {}", self.job, greeting.job))
        } else if greeting.to != self.name {
            Some(format!(
                "the connection reached the job's process on TaskManager `{}`, not \
                `{}`",
                self.name, greeting.to
            ))
        } else {
            None
        }
    }
}
