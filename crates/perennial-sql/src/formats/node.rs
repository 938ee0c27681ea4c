//! A type, reduced to the parts that a query reads.

use std::fmt;

use perennial_formats::names::{may_match_key, respelled_keys};
use perennial_sql_expr::{DataType, Value};
use perennial_sql_planner::physical::Usage;

use super::error::{Problem, RowError};
use super::json::KeyPattern;

#[derive(Clone, Debug)]
#[repr(u8)]
pub(super) enum Node {
    /// Skipped, and read as null.
    Unused,
    /// Skipped, and read as true unless it is null.
    Presence,
    Scalar(DataType),
    Array(Box<Node>),
    /// Also a multiset, whose values are counts.
    Map(DataType, Box<Node>),
    Row(Vec<Member>),
}

/// A column, or a field of a row.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) name: String,
    /// The name as a JSON string, with its quotes.
    pub(super) quoted: String,
    pub(super) key: KeyPattern,
    pub(super) node: Node,
}

impl Node {
    pub(super) fn new(ty: &DataType, usage: Option<&Usage>) -> Self {
        let of_fields = match usage {
            Some(Usage::Unused) => return Self::Unused,
            Some(Usage::Fields(usage)) => usage.as_slice(),
            Some(Usage::Whole) | None => &[],
        };
        match ty {
            DataType::Array(element) => Self::Array(Self::new(element, None).into()),
            DataType::Map(key, value) => Self::Map(DataType::clone(key), Self::new(value, None).into()),
            DataType::Multiset(key) => Self::Map(DataType::clone(key), Self::Scalar(DataType::Int).into()),
            DataType::Row(fields) => {
                let fields = fields.iter().enumerate();
                Self::Row(
                    fields.map(|(index, field)| Member::new(&field.name, &field.ty, of_fields.get(index))).collect(),
                )
            }
            scalar => Self::Scalar(scalar.clone()),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unused | Self::Presence => f.write_str("NULL"),
            Self::Scalar(ty) => ty.fmt(f),
            Self::Array(_) => f.write_str("ARRAY"),
            Self::Map(..) => f.write_str("MAP"),
            Self::Row(_) => f.write_str("ROW"),
        }
    }
}

impl Member {
    pub(super) fn new(name: &str, ty: &DataType, usage: Option<&Usage>) -> Self {
        Self::of(name, Node::new(ty, usage))
    }

    pub(super) fn of(name: &str, node: Node) -> Self {
        let quoted = serde_json::Value::from(name).to_string();
        Self { name: name.to_owned(), key: KeyPattern::new(&quoted), quoted, node }
    }

    pub(super) fn is_used(&self) -> bool {
        !matches!(self.node, Node::Unused)
    }
}

/// The member with this name. The search starts at `next`, because most input has the declared order.
#[inline]
pub(super) fn find<'m>(members: &'m [Member], name: &str, next: usize) -> Option<(usize, &'m Member)> {
    let all = members.iter().enumerate();
    all.clone().skip(next).chain(all.take(next)).find(|(_, member)| member.name == name)
}

/// Whether an unknown key may belong to a column that the query reads. Many tables declare only some keys, and must not pay for more.
#[inline]
pub(super) fn is_similar(members: &[Member], key: &str) -> bool {
    members.iter().any(|member| member.is_used() && may_match_key(&member.name, key))
}

/// The members whose keys differ from their names in letter case or punctuation: the index of each, and that of its key.
pub(super) fn respelled(members: &[Member], keys: &[impl AsRef<str>]) -> Result<Vec<(usize, usize)>, RowError> {
    // Candidates for columns that the query does not read may be ambiguous.
    let keys = keys.iter().map(AsRef::as_ref).enumerate();
    let (indexes, keys): (Vec<usize>, Vec<&str>) =
        keys.filter(|(_, key)| is_similar(members, key) || find(members, key, 0).is_some()).unzip();
    let names = Vec::from_iter(members.iter().map(|member| member.name.as_str()));
    let matches = respelled_keys(&names, &keys).map_err(Problem::Ambiguous)?;
    Ok(matches.into_iter().filter_map(|(name, key)| Some((find(members, name, 0)?.0, *indexes.get(key)?))).collect())
}

/// Spare capacity lets a source append the table's other columns without reallocating.
#[inline]
pub(super) fn nulls(count: usize, capacity: usize) -> Vec<Value> {
    let mut values = Vec::with_capacity(capacity.max(count));
    values.extend((0..count).map(|_| Value::Null));
    values
}

/// The values of a row that is written, with their names and types.
#[derive(Clone, Copy)]
pub(super) struct RowView<'a> {
    pub(super) members: &'a [Member],
    pub(super) values: &'a [Value],
    /// Where each member is in `values`. Empty if they have the same order.
    pub(super) positions: &'a [usize],
}

impl<'a> RowView<'a> {
    pub(super) fn new(members: &'a [Member], values: &'a [Value]) -> Self {
        Self { members, values, positions: &[] }
    }

    #[inline]
    pub(super) fn get(self, index: usize) -> &'a Value {
        Value::at(self.values, self.positions.get(index).copied().unwrap_or(index))
    }

    #[inline]
    pub(super) fn fields(self) -> impl Iterator<Item = (&'a Member, &'a Value)> {
        self.members.iter().enumerate().map(move |(index, member)| (member, self.get(index)))
    }
}
