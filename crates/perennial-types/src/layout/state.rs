//! What operators say of their states, and whether they read what was written of them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::guards::renamed;
use super::time_zone::{normalized_key, of_windows};
use super::{Code, Conversion, Layout, Mismatch, Shape, TypeLayout, Types};
use crate::{DecodeError, Key, OperatorId, OperatorInfo, Record};

/// Name of the state of a sink that shows its output with completed checkpoints: it holds what is not shown yet.
pub const TRANSACTIONS: &str = "transactions";

/// Starts the stored name of the key field in which a SQL operator describes its part of the query. A format version follows.
pub const SQL_SIGNATURE: &str = "SQL state v";

/// Starts the uids of the operators that take the bad rows of a SQL job. No result depends on their state.
pub const SQL_REJECTS_UID: &str = "rejects:/";

/// Name of the state of an async operator: the records that wait for their results.
pub const REQUESTS: &str = "requests";

/// Name of the state of a source: its splits with their read positions.
pub const SPLITS: &str = "splits";

/// A state of an operator, as its program declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateLayout {
    /// Its name among those of the operator.
    pub name: String,
    /// Its key; none of a state that belongs to no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Layout>,
    /// Its value.
    pub value: Layout,
    /// Names of the types of key and value, as [`type_name`] gives them: all that older savepoints know.
    pub types: (String, String),
}

/// Makes the encoding of a value now from that of an old one, and appends it.
pub type MigrateValue = Arc<dyn Fn(&[u8], &mut Vec<u8>) -> Result<(), DecodeError> + Send + Sync>;

/// How state of an older version is read: the user's function makes values of one type from those of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The version of the state it reads.
    pub version: u32,
    /// What the function takes.
    pub from: Layout,
    /// What it makes.
    pub to: Layout,
    /// The function.
    #[serde(skip)]
    pub migrate: Code<MigrateValue>,
}

/// A state as it was written.
#[derive(Debug, Clone, Copy)]
pub struct WrittenState<'a> {
    /// Whose.
    pub operator: OperatorId,
    /// The uid of that operator.
    pub uid: &'a str,
    /// Its name among those of the operator.
    pub name: &'a str,
    /// The version that the operator had.
    pub version: u32,
    /// Names of the types of key and value, as the compiler gave them.
    pub types: (&'a str, &'a str),
    /// Its key, if it had one, and its value. None of a state that was written before they were kept.
    pub layout: Option<(Option<&'a Layout>, &'a Layout)>,
}

impl WrittenState<'_> {
    /// The time zone of its SQL windows. All names of UTC are given as `UTC`.
    pub fn time_zone(&self) -> Option<String> {
        of_windows(self.layout?.0?)
    }
}

/// Why an operator cannot read a state. No restart helps.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state `{name}` of the operator `{uid}` cannot be read: {why}")]
pub struct Unreadable {
    uid: String,
    name: String,
    why: Box<Why>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Why {
    Key { written: String, now: String },
    Query { written: String, now: String },
    Value { written: String, now: String, mismatch: Mismatch, version: u32 },
    Version { written: u32, now: u32 },
    NotKept { written: String },
    Aggregates { name: Option<String> },
}

impl Why {
    /// `None` unless both keys have SQL signatures, and these differ.
    fn changed_query(written: Option<&Layout>, now: Option<&Layout>) -> Option<Self> {
        let (old, new) = (sql_signature(written?)?, sql_signature(now?)?);
        (old != new).then(|| Self::Query { written: differing_part(old, new), now: differing_part(new, old) })
    }
}

/// Decodes the SQL signature of a key, without its format version.
fn sql_signature(key: &Layout) -> Option<&str> {
    let structs = key.types.iter().filter_map(|layout| match layout {
        TypeLayout::Struct { fields, .. } => Some(fields),
        _ => None,
    });
    let versioned = structs.flatten().find_map(|field| field.name.strip_prefix(SQL_SIGNATURE))?;
    versioned.split_once(' ').map(|(_, signature)| signature)
}

/// The words of `text` that differ from `other`, with a few words of context.
fn differing_part(text: &str, other: &str) -> String {
    const CONTEXT_WORDS: usize = 3;
    let words: Vec<&str> = text.split(' ').collect();
    let others: Vec<&str> = other.split(' ').collect();
    let prefix = words.iter().zip(&others).take_while(|(a, b)| a == b).count();
    let from_end = words.iter().skip(prefix).rev().zip(others.iter().skip(prefix).rev());
    let suffix = from_end.take_while(|(a, b)| a == b).count();
    let start = prefix.saturating_sub(CONTEXT_WORDS);
    let end = words.len() - suffix.saturating_sub(CONTEXT_WORDS);
    let before = if start > 0 { "… " } else { "" };
    let after = if end < words.len() { " …" } else { "" };
    format!("{before}{}{after}", words.get(start..end).unwrap_or_default().join(" "))
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key { written, now } => write!(
                f,
                "the key type cannot change; undo the change, or give the operator another uid to start without the \
                 state (its key was `{written}` and is now `{now}`)"
            ),
            Self::Query { written, now } => write!(
                f,
                "the SQL query has changed. The state was saved for `{written}`, but the query now needs `{now}`. Undo \
                 the change, or empty the sink tables and start the job without state"
            ),
            Self::Aggregates { name } => write!(
                f,
                "the SQL query has changed, and {} cannot continue from the stored state. Undo the change, or empty the \
                 sink tables and start the job without state",
                name.as_ref().map_or("its aggregates".to_owned(), |name| format!("the aggregate `{name}`"))
            ),
            Self::Value { written, now, mismatch, version } => write!(
                f,
                "its type has changed ({mismatch}). Define a migration with `state_version({})` and \
                 `migrate_state_from({version}, |old| …)`, or give the operator another uid to start without the \
                 state. The old type is `{written}`, and the new type is `{now}`",
                version.saturating_add(1)
            ),
            Self::Version { written, now } => write!(
                f,
                "it has schema version {written}, and the operator has version {now}; add \
                 `migrate_state_from({written}, |old| …)`, start the job with `state_version({written})`, or give the \
                 operator another uid to start without the state"
            ),
            Self::NotKept { written } => write!(
                f,
                "the operator no longer has state of this name; give the operator another uid to start without the \
                 state (its type was `{written}`)"
            ),
        }
    }
}

impl Unreadable {
    /// Whether the operator keeps no such state: what was written could be left out.
    pub fn is_of_nobody(&self) -> bool {
        matches!(*self.why, Why::NotKept { .. })
    }

    /// Whether the state is that of another SQL query.
    pub fn is_changed_query(&self) -> bool {
        matches!(*self.why, Why::Query { .. } | Why::Aggregates { .. })
    }
}

impl StateLayout {
    /// A state with a key. `shape` says which part of the value is the user's.
    pub fn keyed<K: Key, V: Record>(name: &str, shape: fn(&mut Types) -> Shape) -> Self {
        let types = (type_name::<K>(), type_name::<V>());
        Self { name: name.to_owned(), key: Some(Layout::of::<K>()), value: Layout::with(shape), types }
    }

    /// A state without a key, all of which is the user's.
    pub fn plain<V: Record>(name: &str) -> Self {
        let types = (String::new(), type_name::<V>());
        Self { name: name.to_owned(), key: None, value: Layout::with(kept::<V>), types }
    }

    /// A state of which nothing is known but that there may be some.
    pub fn opaque(name: &str) -> Self {
        let value = Layout { shape: Shape::Unknown(name.to_owned()), types: Vec::new() };
        Self { name: name.to_owned(), key: None, value, types: Default::default() }
    }

    /// The same as it was written by an operator.
    pub fn written<'a>(&'a self, by: &'a OperatorInfo) -> WrittenState<'a> {
        let OperatorInfo { id, uid, state_version, .. } = by;
        let (key, value) = &self.types;
        let layout = Some((self.key.as_ref(), &self.value));
        WrittenState { operator: *id, uid, name: &self.name, version: *state_version, types: (key, value), layout }
    }
}

/// The shape of a type that is the user's.
pub fn kept<T: Record>(types: &mut Types) -> Shape {
    Shape::Kept(Box::new(T::shape(types)))
}

impl Migration {
    /// By a function of the user's.
    pub fn new<Old: Record, New: Record>(version: u32, migrate: impl Fn(Old) -> New + Send + Sync + 'static) -> Self {
        let migrate = move |mut bytes: &[u8], out: &mut Vec<u8>| {
            migrate(Old::decode(&mut bytes)?).encode(out);
            Ok(())
        };
        let migrate: MigrateValue = Arc::new(migrate);
        Self { version, from: Layout::of::<Old>(), to: Layout::of::<New>(), migrate: Code(Some(migrate)) }
    }

    /// Whether it makes values of this part of a layout.
    pub(super) fn makes(&self, layout: &Layout, part: &Shape) -> bool {
        let part = Layout { shape: part.clone(), types: layout.types.clone() };
        matches!(Conversion::new(&self.to, &part, None), Ok(None))
    }

    /// Whether it makes values of some part of a state.
    pub fn applies_to(&self, state: &StateLayout) -> bool {
        let parts = parts(&state.value);
        parts.into_iter().any(|part| self.makes(&state.value, part))
    }
}

/// The parts of a layout that are the user's.
fn parts(layout: &Layout) -> Vec<&Shape> {
    fn within<'a>(shape: &'a Shape, found: &mut Vec<&'a Shape>) {
        match shape {
            Shape::Kept(part) => found.push(part),
            Shape::Option(value) | Shape::List(value) | Shape::Set(value) | Shape::Array(value, _) => {
                within(value, found);
            }
            Shape::Map(entry) => {
                within(&entry.0, found);
                within(&entry.1, found);
            }
            Shape::Tuple(values) => values.iter().for_each(|value| within(value, found)),
            _ => {}
        }
    }
    let mut found = Vec::new();
    within(&layout.shape, &mut found);
    found
}

impl OperatorInfo {
    /// How the operator reads a state that was written under its id: none when values may stay as they are.
    ///
    /// The same question is asked when a job is submitted and when its tasks start, so both have one answer.
    pub fn reads(&self, written: &WrittenState<'_>) -> Result<Option<Conversion>, Unreadable> {
        let unreadable = |why| Unreadable { uid: self.uid.clone(), name: written.name.to_owned(), why: Box::new(why) };
        let described = |layout: Option<&Layout>, name: &str| match layout {
            Some(layout) if !layout.types.is_empty() || name.is_empty() => layout.to_string(),
            _ => short(name),
        };
        let migration = (written.version != self.state_version)
            .then(|| {
                let migration = self.migrations.iter().find(|migration| migration.version == written.version);
                let why = Why::Version { written: written.version, now: self.state_version };
                migration.ok_or_else(|| unreadable(why))
            })
            .transpose()?;
        // Of a program that was built before states were declared nothing is known.
        let Some(now) = self.states.iter().find(|state| state.name == written.name) else {
            return match written.layout {
                // A sink may become at-least-once. Whether its transactions are committed is checked for the whole checkpoint.
                Some((None, _)) if written.name == TRANSACTIONS => Ok(None),
                Some((_, value)) if !self.states.is_empty() && !parts(value).is_empty() => {
                    Err(unreadable(Why::NotKept { written: described(Some(value), written.types.1) }))
                }
                _ => Ok(None),
            };
        };
        let wrong_key = || {
            let of_written = written.layout.and_then(|(key, _)| key);
            let changed_query = Why::changed_query(of_written, now.key.as_ref());
            let (written, now) = (described(of_written, written.types.0), described(now.key.as_ref(), &now.types.0));
            unreadable(changed_query.unwrap_or(Why::Key { written, now }))
        };
        let is_query = now.key.as_ref().and_then(sql_signature).is_some();
        let wrong_value = |of_written, mismatch: Mismatch| {
            if is_query {
                // An accumulator is named by its call, unlike the fields around it.
                let name = mismatch.field().filter(|name| name.contains('(')).map(str::to_owned);
                return unreadable(Why::Aggregates { name });
            }
            let (value, now) = (described(of_written, written.types.1), described(Some(&now.value), &now.types.1));
            unreadable(Why::Value { written: value, now, mismatch, version: written.version })
        };
        let Some((key, value)) = written.layout else {
            let (key, value) = written.types;
            return match migration {
                _ if short(key) != short(&now.types.0) => Err(wrong_key()),
                // What the function takes is what was written.
                Some(migration) => {
                    let written = now.value.before(migration);
                    Conversion::new(&written, &now.value, Some(migration)).map_err(|error| wrong_value(None, error))
                }
                None if short(value) != short(&now.types.1) => Err(wrong_value(
                    None,
                    Mismatch::new(
                        "the type names differ, and the savepoint is from an older release that stored only type \
                         names, so the state cannot be converted",
                    ),
                )),
                None => Ok(None),
            };
        };
        let same_key = match (key, &now.key) {
            // Keys lie where their hash says, which follows from their fields in order.
            (Some(written), Some(now)) => {
                let (written, now) = (normalized_key(written), normalized_key(now));
                let written = if is_query { renamed(&written, &now) } else { written };
                matches!(Conversion::new(&written, &now, None), Ok(None))
            }
            (written, now) => written.is_none() && now.is_none(),
        };
        if !same_key {
            return Err(wrong_key());
        }
        let continued = is_query.then(|| renamed(value, &now.value));
        Conversion::new(continued.as_ref().unwrap_or(value), &now.value, migration)
            .map_err(|error| wrong_value(Some(value), error))
    }
}

impl Layout {
    /// The same as it was before a migration.
    fn before(&self, migration: &Migration) -> Self {
        let Self { mut shape, mut types } = self.clone();
        let base = types.len();
        let (mut old, mut added) = (migration.from.shape.clone(), migration.from.types.clone());
        renumber(&mut old, base);
        added.iter_mut().for_each(|layout| match layout {
            TypeLayout::Struct { fields, .. } => {
                fields.iter_mut().for_each(|field| renumber(&mut field.shape, base));
            }
            TypeLayout::Enum { variants, .. } => {
                let fields = variants.iter_mut().flat_map(|variant| &mut variant.fields);
                fields.for_each(|field| renumber(&mut field.shape, base));
            }
        });
        types.append(&mut added);
        each(&mut shape, &mut |part| {
            if let Shape::Kept(value) = part
                && migration.makes(self, value)
            {
                **value = old.clone();
            }
        });
        Self { shape, types }
    }
}

/// Moves the types that a shape names behind others.
fn renumber(shape: &mut Shape, by: usize) {
    each(shape, &mut |part| {
        if let Shape::Type(at) = part {
            *at += by;
        }
    });
}

/// Calls a function with each part of a shape, the outer ones later.
fn each(shape: &mut Shape, call: &mut impl FnMut(&mut Shape)) {
    match shape {
        Shape::Option(value) | Shape::List(value) | Shape::Set(value) | Shape::Array(value, _) | Shape::Kept(value) => {
            each(value, call);
        }
        Shape::Map(entry) => {
            each(&mut entry.0, call);
            each(&mut entry.1, call);
        }
        Shape::Tuple(values) => values.iter_mut().for_each(|value| each(value, call)),
        _ => {}
    }
    call(shape);
}

/// The name of a type without the modules it is in, which change more often.
pub fn type_name<T: ?Sized>() -> String {
    short(std::any::type_name::<T>())
}

fn short(name: &str) -> String {
    let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut shortened = String::new();
    for part in name.split_inclusive(|c| !is_part(c)) {
        shortened.push_str(part.rsplit("::").next().unwrap_or(part));
    }
    shortened
}

impl Conversion {
    /// Converts one value that is all there is.
    pub fn convert_all(&self, mut bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let mut converted = Vec::new();
        self.convert(&mut bytes, &mut converted)?;
        if bytes.is_empty() { Ok(converted) } else { Err(DecodeError::LeftOver(bytes.len())) }
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, Layout, Shape, TypeLayout, Why, differing_part};
    use crate::layout::Field;

    #[test]
    fn a_changed_sql_signature_is_reported_as_a_changed_query() {
        let key = |input: &str| {
            let name = format!("SQL state v1 over (t) by (k), aggregates of {input}");
            let field =
                Field { name, aliases: Vec::new(), shape: Shape::U8, required: false, default: Code::default() };
            let record = TypeLayout::Struct { name: "DynamicRecord".to_owned(), fields: vec![field] };
            Layout { shape: Shape::Type(0), types: vec![record] }
        };
        assert_eq!(
            Why::changed_query(Some(&key("updates")), Some(&key("updates by key"))).unwrap().to_string(),
            "the SQL query has changed. The state was saved for `… aggregates of updates`, but the query now needs \
             `… aggregates of updates by key`. Undo the change, or empty the sink tables and start the job without state"
        );
        assert_eq!(Why::changed_query(Some(&Layout::of::<u64>()), Some(&key("updates"))), None);
    }

    #[test]
    fn a_difference_is_shown_with_its_context() {
        assert_eq!(differing_part("a b c d INT e f g h", "a b c d BIGINT e f g h"), "… b c d INT e f g …");
        assert_eq!(differing_part("a a", "a a a"), "a a");
    }
}
