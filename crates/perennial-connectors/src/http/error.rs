//! What can be wrong with a server, by what follows.

use perennial::{SuppressRestarts, UserError};

/// Why a batch was not taken.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The server was not reached, or was in trouble, for as long as the sink tries. The next attempt of the task may find it.
    #[error("{server} does not accept records")]
    Unavailable {
        /// The address without what may be secret in it.
        server: String,
        /// What went wrong last.
        source: UserError,
    },
    /// The server refuses the request.
    #[error("{server} refuses a request with HTTP status {status}: {answer}")]
    Refused {
        /// The address without what may be secret in it.
        server: String,
        /// The status of the answer.
        status: u16,
        /// Its first characters.
        answer: String,
    },
}

/// Statuses that are about the content of a request.
const OF_CONTENT: [u16; 4] = [400, 413, 415, 422];

impl HttpError {
    /// As what the task fails with. What is refused for its content is refused again: the job ends.
    pub(super) fn for_task(self) -> UserError {
        match &self {
            Self::Refused { status, .. } if OF_CONTENT.contains(status) => SuppressRestarts::new(self).into(),
            _ => self.into(),
        }
    }
}
