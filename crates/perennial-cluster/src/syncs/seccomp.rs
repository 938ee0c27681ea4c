//! A seccomp filter that suspends each `fsync` and `fdatasync`, and optionally each `pwrite`, until this process responds.
#![expect(unsafe_code, reason = "rustix has no seccomp, and the crates that do link a C library")]

use std::io;
use std::mem::offset_of;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::PathBuf;

/// A suspended system call. A signal invalidates it, and the thread then repeats the call under a new id.
#[derive(Clone, Copy)]
pub(super) struct Call {
    id: u64,
    pub(super) thread: u32,
    number: libc::c_long,
    arguments: [u64; 6],
}

impl Call {
    /// A path that leads to the call's file while the call is suspended.
    pub(super) fn file(&self) -> PathBuf {
        let [descriptor, ..] = self.arguments;
        format!("/proc/{}/fd/{}", self.thread, descriptor as RawFd).into()
    }

    /// The bytes that it writes; `None` for a sync.
    pub(super) fn written(&self) -> Option<Range<u64>> {
        let [_, _, count, offset, ..] = self.arguments;
        (self.number == libc::SYS_pwrite64).then(|| offset..offset.saturating_add(count))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Response {
    Execute,
    IoError,
}

/// Receives the suspended calls. Once it is closed, they fail with `ENOSYS`.
pub(super) struct Listener(OwnedFd);

impl Listener {
    /// Filters the calling thread, and every process that it starts from now on. The filter cannot be removed.
    pub(super) fn install(with_writes: bool) -> io::Result<Self> {
        let instruction = |code: u32, k: u32, jt: u8| libc::sock_filter { code: code as u16, jt, jf: 0, k };
        let skip_if = |call: libc::c_long, jt| instruction(libc::BPF_JMP | libc::BPF_JEQ, call as u32, jt);
        let mut filter = vec![
            instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset_of!(libc::seccomp_data, nr) as u32, 0),
            skip_if(libc::SYS_fsync, 2),
            skip_if(libc::SYS_fdatasync, 1),
            instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
            instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
        ];
        if with_writes {
            filter.insert(1, skip_if(libc::SYS_pwrite64, 3));
        }
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        // TSYNC_ESRCH has no effect here, but kernels before 5.7 reject it. Those before 5.5 could not resume a call.
        // SPEC_ALLOW keeps kernels before 5.16 from slowing the processes with speculation mitigations.
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER
            | libc::SECCOMP_FILTER_FLAG_TSYNC_ESRCH
            | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
        // SAFETY: the call takes only numbers.
        checked(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) }.into())?;
        // SAFETY: `program` points to `len` instructions, which the kernel copies during the call.
        let fd = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) };
        let fd = checked(fd)? as RawFd;
        // SAFETY: the descriptor is new, so nothing else owns it.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Returns `None` if no call arrives in time, or if a signal has interrupted it already.
    pub(super) fn receive(&self, timeout_ms: i32) -> Option<Call> {
        let mut ready = libc::pollfd { fd: self.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: the pointer refers to one `pollfd`.
        unsafe { libc::poll(&raw mut ready, 1, timeout_ms) };
        if ready.revents & libc::POLLIN == 0 {
            return None;
        }
        // SAFETY: the structure consists of integers. The kernel requires them to be zero.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: this request writes one `seccomp_notif`.
        let result = unsafe { libc::ioctl(ready.fd, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) };
        (result == 0).then_some(Call {
            id: call.id,
            thread: call.pid,
            number: call.data.nr.into(),
            arguments: call.data.args,
        })
    }

    /// Returns `false` if a signal has interrupted the call.
    pub(super) fn respond(&self, call: Call, response: Response) -> bool {
        let (error, flags) = match response {
            Response::Execute => (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
            Response::IoError => (-libc::EIO, 0),
        };
        let mut response = libc::seccomp_notif_resp { id: call.id, val: 0, error, flags };
        // SAFETY: this request reads one `seccomp_notif_resp`.
        unsafe { libc::ioctl(self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) == 0 }
    }
}

fn checked(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
