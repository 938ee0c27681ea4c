//! Names the caller's cluster in a header of the calls that carry files.
//!
//! A JobManager of another cluster may listen at a member's address. It would store the files, and count as a replica until it deletes them.

use std::fmt;
use std::sync::Arc;

use perennial_types::ClusterId;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic::{Request, Status};

const HEADER: &str = "perennial-cluster";

/// The cluster of this process, once it is known. Cheap to clone. The default names none.
#[derive(Clone)]
pub struct ClusterTag(Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>);

impl ClusterTag {
    /// A tag that asks `cluster` at each call.
    pub fn new(cluster: impl Fn() -> Option<ClusterId> + Send + Sync + 'static) -> Self {
        Self(Arc::new(cluster))
    }

    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        if let Some(value) = (self.0)().and_then(|cluster| HeaderValue::try_from(cluster.to_string()).ok()) {
            headers.insert(HEADER, value);
        }
    }

    /// Refuses a request that names another cluster. Clients, and processes of 0.1.5, name none.
    pub fn check(&self, request: &Request<()>) -> Result<(), Status> {
        let named = request.metadata().get(HEADER).and_then(|value| value.to_str().ok());
        match (named, (self.0)()) {
            (Some(theirs), Some(ours)) if theirs != ours.to_string() => {
                Err(Status::unavailable(format!("the JobManager belongs to cluster {ours}, not to cluster {theirs}")))
            }
            _ => Ok(()),
        }
    }
}

impl Default for ClusterTag {
    fn default() -> Self {
        Self::new(|| None)
    }
}

impl fmt::Debug for ClusterTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterTag").field(&(self.0)()).finish()
    }
}
