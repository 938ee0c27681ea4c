//! Why a value is not of the type that the job wants.

use std::fmt;

use serde::de::Error;

/// What is wrong, and with which field.
#[derive(Debug)]
pub struct Misfit {
    /// Names and positions that lead to the value, the innermost first. Empty for the record itself.
    path: Vec<String>,
    problem: String,
}

impl Misfit {
    /// The same of a value that is in a field of this name.
    pub(crate) fn within(mut self, name: &str) -> Self {
        self.path.push(name.to_owned());
        self
    }
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
            write!(f, "field `{}`: ", path.join("."))?;
        }
        f.write_str(&self.problem)
    }
}

impl std::error::Error for Misfit {}

impl Error for Misfit {
    fn custom<T: fmt::Display>(problem: T) -> Self {
        Self { path: Vec::new(), problem: problem.to_string() }
    }
}

#[cfg(any(feature = "avro", feature = "parquet"))]
impl serde::ser::Error for Misfit {
    fn custom<T: fmt::Display>(problem: T) -> Self {
        Error::custom(problem)
    }
}
