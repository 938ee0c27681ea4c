//! Why a request has no response, and how the error types of single requests relate to that.

use super::{
    CancelJobError, DeploymentError, DisposeSavepointError, RequestSnapshotError, RescaleJobError, SubmitJobError,
    Unavailable,
};
use crate::artifact::PutArtifactError;
use crate::group::GroupError;
use crate::transport::GetError;

/// Why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The cluster has refused it, and would do so again.
    #[error("{message}")]
    Refused {
        /// For programs.
        code: ErrorCode,
        /// For people; it may be reworded in any release.
        message: String,
    },
    /// The cluster cannot answer now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl RequestError {
    /// A refusal.
    pub fn refused(code: ErrorCode, message: impl ToString) -> Self {
        Self::Refused { code, message: message.to_string() }
    }
}

/// The kind of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// A JobManager's release does not know the request.
    Unsupported,
    /// What the request names does not exist.
    NotFound,
    /// A limit of the cluster is reached.
    Limit,
    /// Any other reason, including those of newer releases.
    Other,
}

impl ErrorCode {
    /// Its name on the wire.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported",
            Self::NotFound => "not-found",
            Self::Limit => "limit",
            Self::Other => "other",
        }
    }

    pub(super) fn from_name(name: &str) -> Self {
        [Self::Unsupported, Self::NotFound, Self::Limit]
            .into_iter()
            .find(|code| code.as_str() == name)
            .unwrap_or(Self::Other)
    }
}

/// For the methods whose errors have no refusal with a code.
impl From<RequestError> for Unavailable {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unavailable(error) => error,
            RequestError::Refused { message, .. } => Self::Store { reason: message },
        }
    }
}

/// An error that may be about the cluster rather than the request. Forwarding and retries look only at that part.
pub trait MaybeUnavailable: From<Unavailable> + std::fmt::Display + Send {
    /// `None` if the error is about the request.
    fn unavailable(&self) -> Option<&Unavailable>;
}

impl MaybeUnavailable for Unavailable {
    fn unavailable(&self) -> Option<&Unavailable> {
        Some(self)
    }
}

macro_rules! maybe_unavailable {
    ($($error:ident),*) => { $(
        impl MaybeUnavailable for $error {
            fn unavailable(&self) -> Option<&Unavailable> {
                if let Self::Unavailable(error) = self { Some(error) } else { None }
            }
        }
    )* };
}

maybe_unavailable!(
    CancelJobError,
    DeploymentError,
    DisposeSavepointError,
    GetError,
    GroupError,
    PutArtifactError,
    RequestError,
    RequestSnapshotError,
    RescaleJobError,
    SubmitJobError
);

/// Turns the result of a request with its own error type into a response: [`Unavailable`] moves to the outer result, where it is retried.
pub fn split_unavailable<T, E: MaybeUnavailable>(result: Result<T, E>) -> Result<Result<T, E>, Unavailable> {
    match result.as_ref().err().and_then(E::unavailable) {
        Some(unavailable) => Err(unavailable.clone()),
        None => Ok(result),
    }
}

/// The inverse of [`split_unavailable`].
pub fn join_unavailable<T, E: MaybeUnavailable>(response: Result<Result<T, E>, RequestError>) -> Result<T, E> {
    response.map_err(Unavailable::from)?
}
