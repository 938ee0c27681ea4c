//! Which sessions of the web UI are open.
//!
//! A sign-out takes effect in this process at once. The Raft log carries it to the other JobManagers and across restarts, as soon as
//! there is a leader. A history server has no log, so its sessions end with the process.

use std::sync::Arc;
use std::time::Duration;

use perennial_client::request::{IsSignedOut, RecordSignOuts, SendRequest};
use perennial_client::{DispatcherGateway, RequestError, SignOuts};
use perennial_security::{SessionCookies, Tokens, WebSession};
use tokio::sync::watch;

use super::Server;

/// Pause before sign-outs are sent to the leader again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Sessions {
    pub(super) cookies: SessionCookies,
    server: Server,
    started_ms: u64,
    /// The sign-outs at this process.
    sign_outs: watch::Sender<SignOuts>,
}

impl Sessions {
    pub(super) fn new(tokens: Tokens, server: Server) -> Self {
        let (sign_outs, changes) = watch::channel(SignOuts::default());
        // Browsers send a host's cookies to all its ports.
        let name = match &server {
            Server::JobManager(gateway) => {
                perennial_base::spawn(replicate(Arc::clone(gateway), changes));
                "perennial-session"
            }
            Server::History => "perennial-history-session",
        };
        let cookies = SessionCookies { name, tokens: Arc::new(tokens) };
        Self { cookies, server, started_ms: perennial_base::unix_ms(), sign_outs }
    }

    /// The session of a cookie's value, if it is open.
    pub(super) async fn find(&self, cookie: &str) -> Result<Option<WebSession>, RequestError> {
        let Some(session) = self.cookies.verify(cookie) else { return Ok(None) };
        let (token, started_ms) = (session.token.name.clone(), session.started_ms);
        if self.sign_outs.borrow().contains(&token, started_ms) {
            return Ok(None);
        }
        let has_ended = match &self.server {
            Server::JobManager(gateway) => gateway.request(IsSignedOut(token, started_ms)).await?,
            Server::History => started_ms < self.started_ms,
        };
        Ok((!has_ended).then_some(session))
    }

    pub(super) fn sign_out(&self, session: &WebSession) {
        self.sign_outs.send_modify(|sign_outs| sign_outs.insert(&session.token.name, session.started_ms));
    }
}

/// Ends when [`Sessions`] is dropped.
async fn replicate(gateway: Arc<dyn DispatcherGateway>, mut changes: watch::Receiver<SignOuts>) {
    while changes.changed().await.is_ok() {
        let sign_outs = changes.borrow_and_update().clone();
        if gateway.request(RecordSignOuts(sign_outs)).await.is_err() && changes.has_changed().is_ok() {
            tokio::time::sleep(RETRY_DELAY).await;
            changes.mark_changed();
        }
    }
}
