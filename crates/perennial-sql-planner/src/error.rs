//! Errors in a script, with their position.

/// A position in a script.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// From 1, counted through all text that the session has read; 0 if unknown.
    pub line: u32,
    /// From 1, in characters.
    pub column: u32,
    /// The number of characters to underline.
    pub length: u32,
}

/// Why a statement is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct SqlError {
    /// What is wrong.
    pub message: String,
    /// Where.
    pub span: Span,
    /// What to write instead.
    pub hint: Option<String>,
    /// The name of the column, if the error is that a query has none of that name.
    pub(crate) missing_column: Option<Box<str>>,
}

impl SqlError {
    /// An error without a hint.
    pub fn new(span: Span, message: impl Into<String>) -> Self {
        Self { message: message.into(), span, hint: None, missing_column: None }
    }

    /// Refuses a feature by name.
    pub fn unsupported(span: Span, feature: impl std::fmt::Display) -> Self {
        Self::new(span, format!("{feature} is not supported"))
    }

    /// Adds what to write instead.
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Suggests the candidate nearest to `name`, or lists the candidates if none is near and they are few.
    pub fn suggest(self, name: &str, candidates: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let name = name.to_lowercase();
        let candidates: Vec<String> = candidates.into_iter().map(|candidate| candidate.as_ref().to_owned()).collect();
        let distance = |candidate: &&String| strsim::osa_distance(&name, &candidate.to_lowercase());
        match candidates.iter().min_by_key(distance) {
            Some(nearest) if distance(&nearest) <= name.len().div_ceil(3) => {
                self.hint(format!("did you mean `{nearest}`?"))
            }
            Some(_) if candidates.len() <= 12 => self.hint(format!("expected one of: {}", candidates.join(", "))),
            _ => self,
        }
    }
}
