//! Certificates and keystores, tested through the public API.

mod check;
mod keystores;
mod services;
mod shown;
