//! The warnings of the commands and of the SQL planner.
//!
//! There is no kind for a wrong result. Where one is possible, make it right, or refuse before any damage and name the way on. What the
//! user has asked for is stated in a note.

use std::fmt;

/// What a [`Warning`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WarningKind {
    /// State can grow without limit.
    StateGrowth,
    /// The job does more work than another form of its query would.
    ExtraWork,
    /// Results appear later than the user may expect.
    Delay,
    /// A job or a later statement can fail, with an error.
    PossibleFailure,
    /// An option or a flag is accepted and ignored.
    NoEffect,
    /// Something is left for the user to do.
    NextStep,
    /// The command continues without something that it cannot reach or read.
    Unavailable,
    /// A warning of the SQL planner in a job graph, which stores only the text.
    Stored,
}

/// Something that the user should know, although all results are right. It is displayed as a whole line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    kind: WarningKind,
    text: String,
}

impl WarningKind {
    /// A warning of this kind. The text is in lower case, and has no final stop.
    pub fn warning(self, text: impl fmt::Display) -> Warning {
        Warning { kind: self, text: text.to_string() }
    }
}

impl Warning {
    /// What it is about.
    pub fn kind(&self) -> WarningKind {
        self.kind
    }

    /// The line without its prefix.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Prints it to standard error, without passwords and control characters.
    pub fn print(&self) {
        crate::eprintln!("{self}");
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "warning: {}", self.text)
    }
}
