//! Makes the demo, `cargo test --workspace` and `cargo test -p CRATE` share one build of each dependency.
//!
//! Cargo enables only the features that the selected packages ask for, and compiles a dependency again for each set of features. This
//! crate has no code; its manifest asks for the features of the whole workspace. Release builds and users' jobs do not depend on it.
