//! Who may speak to the cluster: certificates of its processes and of REST, and tokens of clients ([`Tokens`]).
//!
//! All TLS is version 1.3, by rustls with ring. A process belongs to the cluster when it has a certificate of the
//! cluster's CA. The name in this certificate does not matter, because TaskManagers come and go under any name
//! ([`Members`]). Clients compare the certificate of the REST port with the name that they dialled ([`RestTrust`]).
//! Files that have changed are read again, so a renewed certificate holds from the next connection on, without a
//! restart ([`Watched`]).
//!
//! There are no sockets here. [`TlsSession`] encrypts for the data plane, which has no tokio. Where nothing is configured,
//! nothing is read or made.

mod check;
mod credentials;
#[cfg(feature = "pkcs12")]
mod elliptic;
mod explain;
mod files;
#[cfg(feature = "services")]
mod service;
mod session;
#[cfg(feature = "dates")]
mod shown;
mod tokens;
#[cfg(feature = "pkcs12")]
mod unmarked;
mod watched;
mod web_session;

pub use check::Usage;
pub use credentials::{Members, RestServer, RestTrust, is_https, is_mutual_tls, web_authorities};
pub use explain::{Refused, explain, is_tls};
pub use files::SecurityError;
pub use rustls;
#[cfg(feature = "https")]
pub use service::{HttpsConnection, HttpsConnector};
#[cfg(feature = "services")]
pub use service::{ServiceTls, StoreFile, TlsAdvice};
pub use session::TlsSession;
#[cfg(feature = "dates")]
pub use shown::ShownCertificates;
pub use tokens::{Role, TokenEntry, Tokens};
pub use watched::Watched;
pub use web_session::{SessionCookies, WebSession};
