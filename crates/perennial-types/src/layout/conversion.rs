//! From values of one layout to values of another.
//!
//! Fields and variants are found by name: a field that is new begins with its default, one that is gone is left out. Numbers become wider ones that hold
//! each of their values, and a value becomes an optional one. Everything else is refused, before a value is read.

use std::fmt;

use super::{Code, Field, Layout, MigrateValue, Migration, Shape, TypeLayout, Variant, after_length};
use crate::pages::{PageList, PageReader};
use crate::record::take;
use crate::{DecodeError, Record};

/// How values that were written in one layout become values of another.
#[derive(Debug)]
pub struct Conversion {
    /// Structs and enums as they were written: they say where a value ends.
    written: Vec<TypeLayout>,
    value: Step,
    /// What is done with structs and enums, by pairs of them.
    types: Vec<Step>,
}

/// What is done with a value.
#[derive(Debug)]
enum Step {
    /// It stays as it is.
    Copy(Shape),
    /// A number becomes a wider one.
    Widen(Shape, Shape),
    /// A value becomes an optional one.
    Some(Box<Step>),
    Option(Box<Step>),
    List(Box<Step>),
    Map(Box<(Step, Step)>),
    /// One after the other.
    Each(Vec<Step>),
    Repeat(Box<Step>, usize),
    /// The value follows its length, which changes with it.
    LengthPrefixed(Box<Step>),
    Fields(Fields),
    /// Of each variant its index now, and its fields.
    Variants(Vec<(u32, Fields)>),
    /// The same as somewhere else: an index into [`Conversion::types`].
    Type(usize),
    /// It becomes what the user's function takes, which makes the value of it.
    Migrate(Box<Conversion>, Code<MigrateValue>),
}

/// The fields of a struct or a variant.
#[derive(Debug)]
struct Fields {
    written: Vec<Shape>,
    now: Vec<FieldStep>,
}

/// Where a field comes from.
#[derive(Debug)]
enum FieldStep {
    Written(usize, Step),
    Default(Code<fn() -> Vec<u8>>),
}

/// Why values of one layout do not become values of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The fields on the way there, outermost first.
    path: Vec<String>,
    problem: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "`{}`: ", self.path.join("."))?;
        }
        f.write_str(&self.problem)
    }
}

impl Mismatch {
    pub(super) fn new(problem: impl Into<String>) -> Self {
        Self { path: Vec::new(), problem: problem.into() }
    }

    /// The innermost field that has the problem.
    pub(super) fn field(&self) -> Option<&str> {
        self.path.last().map(String::as_str)
    }

    fn within(mut self, field: &str) -> Self {
        self.path.insert(0, field.to_owned());
        self
    }
}

impl Conversion {
    /// From `written` to `now`; none when values may stay as they are. The parts that are [kept](Shape::Kept) go through the migration where its
    /// result is their type.
    pub fn new(written: &Layout, now: &Layout, migration: Option<&Migration>) -> Result<Option<Self>, Mismatch> {
        let mut pairing = Pairing { written, now, migration, types: Vec::new(), steps: Vec::new() };
        if pairing.is_same(&written.shape, &now.shape, &mut Vec::new()) {
            return Ok(None);
        }
        if let Some(name) = unknown(written) {
            let problem = format!(
                "`{name}` implements `Record` manually without a `shape`, so the type that contains it must not change"
            );
            return Err(Mismatch::new(problem));
        }
        let value = pairing.step(&written.shape, &now.shape)?;
        let types = pairing.steps.into_iter().map(|step| step.unwrap_or(Step::Each(Vec::new()))).collect();
        Ok(Some(Self { written: written.types.clone(), value, types }))
    }

    /// Values stay as they are.
    pub fn as_written(written: &Layout) -> Self {
        Self { written: written.types.clone(), value: Step::Copy(written.shape.clone()), types: Vec::new() }
    }

    /// Converts the value at the front of `input`, and moves `input` past it.
    pub fn convert(&self, input: &mut &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        self.run(&self.value, input, out)
    }

    fn run(&self, step: &Step, input: &mut &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match step {
            Step::Copy(shape) => out.extend_from_slice(value(&self.written, shape, input)?),
            Step::Widen(from, to) => widen(from, to, input, out)?,
            Step::Some(step) => {
                out.push(1);
                self.run(step, input, out)?;
            }
            Step::Option(step) => {
                let is_some = take(input, 1)?;
                out.extend_from_slice(is_some);
                if is_some != [0] {
                    self.run(step, input, out)?;
                }
            }
            Step::List(step) => (0..count(input, out)?).try_for_each(|_| self.run(step, input, out))?,
            Step::Map(entry) => {
                for _ in 0..count(input, out)? {
                    self.run(&entry.0, input, out)?;
                    self.run(&entry.1, input, out)?;
                }
            }
            Step::Each(steps) => steps.iter().try_for_each(|step| self.run(step, input, out))?,
            Step::Repeat(step, count) => (0..*count).try_for_each(|_| self.run(step, input, out))?,
            Step::LengthPrefixed(step) => {
                let length = number(take(input, 4)?) as usize;
                let mut value = take(input, length)?;
                let mut converted = Vec::new();
                self.run(step, &mut value, &mut converted)?;
                if !value.is_empty() {
                    return Err(DecodeError::LeftOver(value.len()));
                }
                converted.encode(out);
            }
            Step::Fields(fields) => self.fields(fields, input, out)?,
            Step::Variants(variants) => {
                let index = number(take(input, 4)?) as usize;
                let (index, fields) = variants.get(index).ok_or(DecodeError::Invalid("variant"))?;
                out.extend_from_slice(&index.to_le_bytes());
                self.fields(fields, input, out)?;
            }
            Step::Type(at) => {
                let step = self.types.get(*at).ok_or(DecodeError::Invalid("layout"))?;
                self.run(step, input, out)?;
            }
            Step::Migrate(conversion, Code(migrate)) => {
                let migrate = migrate.as_ref().ok_or(DecodeError::Invalid(
                    "convertible state: its migration function is not available in this process",
                ))?;
                let mut old = Vec::new();
                conversion.convert(input, &mut old)?;
                migrate(&old, out)?;
            }
        }
        Ok(())
    }

    fn fields(&self, fields: &Fields, input: &mut &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let written = fields.written.iter().map(|shape| value(&self.written, shape, input));
        let written = written.collect::<Result<Vec<_>, _>>()?;
        for field in &fields.now {
            match field {
                FieldStep::Written(at, step) => {
                    let mut input = written.get(*at).copied().unwrap_or_default();
                    self.run(step, &mut input, out)?;
                }
                FieldStep::Default(Code(Some(default))) => out.append(&mut default()),
                FieldStep::Default(Code(None)) => {
                    return Err(DecodeError::Invalid(
                        "convertible value: the default of a new field is not available in this process",
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Two layouts that are compared.
struct Pairing<'a> {
    written: &'a Layout,
    now: &'a Layout,
    migration: Option<&'a Migration>,
    /// Types that were met together, and what is done with them, once that is known.
    types: Vec<(usize, usize)>,
    steps: Vec<Option<Step>>,
}

impl Pairing<'_> {
    fn step(&mut self, written: &Shape, now: &Shape) -> Result<Step, Mismatch> {
        if let Shape::Kept(now) = now {
            return self.kept(written, now);
        }
        if self.is_same(written, now, &mut Vec::new()) {
            return Ok(Step::Copy(written.clone()));
        }
        let (written, now) = (bare(&self.written.types, written), bare(&self.now.types, now));
        if let (Some(written), Some(now)) = (after_length(written), after_length(now)) {
            return Ok(Step::LengthPrefixed(Box::new(self.step(written, now)?)));
        }
        Ok(match (written, now) {
            (Shape::Option(written), Shape::Option(now)) => Step::Option(Box::new(self.step(written, now)?)),
            (_, Shape::Option(now)) => Step::Some(Box::new(self.step(written, now)?)),
            (Shape::List(written), Shape::List(now)) => Step::List(Box::new(self.step(written, now)?)),
            (Shape::Set(written), Shape::Set(now)) => Step::List(Box::new(self.distinct(written, now)?)),
            (Shape::Map(written), Shape::Map(now)) => {
                Step::Map(Box::new((self.distinct(&written.0, &now.0)?, self.step(&written.1, &now.1)?)))
            }
            (Shape::Array(written, count), Shape::Array(now, other)) if count == other => {
                Step::Repeat(Box::new(self.step(written, now)?), *count)
            }
            (Shape::Tuple(written), Shape::Tuple(now)) if written.len() == now.len() => {
                let pairs = written.iter().zip(now);
                Step::Each(pairs.map(|(written, now)| self.step(written, now)).collect::<Result<_, _>>()?)
            }
            (Shape::Type(written), Shape::Type(now)) => self.types(*written, *now)?,
            _ if widens(written, now) => Step::Widen(written.clone(), now.clone()),
            _ => return Err(self.refuse(written, now)),
        })
    }

    fn refuse(&self, written: &Shape, now: &Shape) -> Mismatch {
        Mismatch::new(format!(
            "`{}` cannot be converted to `{}`",
            self.written.describe(written),
            self.now.describe(now)
        ))
    }

    /// Values that differ must go on doing so.
    fn distinct(&mut self, written: &Shape, now: &Shape) -> Result<Step, Mismatch> {
        match self.step(written, now)? {
            step @ (Step::Copy(_) | Step::Widen(..)) => Ok(step),
            _ => Err(Mismatch::new("the types of map keys and set elements cannot change")),
        }
    }

    fn kept(&mut self, written: &Shape, now: &Shape) -> Result<Step, Mismatch> {
        let Some(migration) = self.migration.filter(|migration| migration.makes(self.now, now)) else {
            return self.step(written, now);
        };
        let written = Layout { shape: written.clone(), types: self.written.types.clone() };
        let conversion = Conversion::new(&written, &migration.from, None)?;
        let as_written = || Conversion::as_written(&written);
        Ok(Step::Migrate(Box::new(conversion.unwrap_or_else(as_written)), migration.migrate.clone()))
    }

    fn types(&mut self, written: usize, now: usize) -> Result<Step, Mismatch> {
        if let Some(at) = self.types.iter().position(|pair| *pair == (written, now)) {
            return Ok(Step::Type(at));
        }
        let at = self.types.len();
        self.types.push((written, now));
        self.steps.push(None);
        let step = match (self.written.types.get(written), self.now.types.get(now)) {
            (Some(TypeLayout::Struct { fields: written, .. }), Some(TypeLayout::Struct { fields: now, .. })) => {
                Step::Fields(self.fields(written, now)?)
            }
            (Some(TypeLayout::Enum { variants: written, .. }), Some(TypeLayout::Enum { variants: now, .. })) => {
                let mut steps = Vec::new();
                for variant in written {
                    let found = (0u32..).zip(now).find(|(_, one)| is_variant(one, &variant.name, now));
                    let (index, now) = found
                        .ok_or_else(|| Mismatch::new(format!("the new enum has no variant `{}`", variant.name)))?;
                    let fields = self.fields(&variant.fields, &now.fields);
                    steps.push((index, fields.map_err(|mismatch| mismatch.within(&variant.name))?));
                }
                Step::Variants(steps)
            }
            _ => return Err(self.refuse(&Shape::Type(written), &Shape::Type(now))),
        };
        if let Some(place) = self.steps.get_mut(at) {
            *place = Some(step);
        }
        Ok(Step::Type(at))
    }

    fn fields(&mut self, written: &[Field], now: &[Field]) -> Result<Fields, Mismatch> {
        // Where fields have no names, one more in front would shift all others.
        let by_place = written.iter().chain(now).any(Field::is_numbered);
        if by_place && (written.len() != now.len() || !written.iter().chain(now).all(Field::is_numbered)) {
            return Err(Mismatch::new("the number and order of unnamed fields cannot change"));
        }
        let mut steps = Vec::new();
        for field in now {
            let by_name = written.iter().position(|written| written.name == field.name);
            let by_alias = || written.iter().position(|written| is_former(field, &written.name, now));
            steps.push(match by_name.or_else(by_alias).and_then(|at| Some((at, written.get(at)?))) {
                Some((at, written)) => {
                    let step = self.step(&written.shape, &field.shape);
                    FieldStep::Written(at, step.map_err(|mismatch| mismatch.within(&field.name))?)
                }
                None if field.required => {
                    let problem = "is new and its type has no default; add `#[record(default = …)]`";
                    return Err(Mismatch::new(problem).within(&field.name));
                }
                None => FieldStep::Default(field.default),
            });
        }
        let has_common = steps.iter().any(|step| matches!(step, FieldStep::Written(..)));
        if !has_common && !written.is_empty() && !now.is_empty() {
            return Err(Mismatch::new("the old and the new type have no field in common"));
        }
        Ok(Fields { written: written.iter().map(|field| field.shape.clone()).collect(), now: steps })
    }

    /// Whether values may stay as they are: names of types do not count, those of fields and variants do. `met` are types that are being compared.
    fn is_same(&self, written: &Shape, now: &Shape, met: &mut Vec<(usize, usize)>) -> bool {
        if let Shape::Kept(now) = now {
            let migrates = self.migration.is_some_and(|migration| migration.makes(self.now, now));
            return !migrates && self.is_same(written, now, met);
        }
        let (written, now) = (bare(&self.written.types, written), bare(&self.now.types, now));
        match (written, now) {
            (Shape::Option(written), Shape::Option(now))
            | (Shape::List(written), Shape::List(now))
            | (Shape::Set(written), Shape::Set(now)) => self.is_same(written, now, met),
            (Shape::Map(written), Shape::Map(now)) => {
                self.is_same(&written.0, &now.0, met) && self.is_same(&written.1, &now.1, met)
            }
            (Shape::Array(written, count), Shape::Array(now, other)) => {
                count == other && self.is_same(written, now, met)
            }
            (Shape::Tuple(written), Shape::Tuple(now)) => {
                let mut pairs = written.iter().zip(now);
                written.len() == now.len() && pairs.all(|(written, now)| self.is_same(written, now, met))
            }
            (Shape::Type(written), Shape::Type(now)) => self.are_same_types(*written, *now, met),
            _ => written == now,
        }
    }

    fn are_same_types(&self, written: usize, now: usize, met: &mut Vec<(usize, usize)>) -> bool {
        if met.contains(&(written, now)) {
            return true;
        }
        met.push((written, now));
        let mut same_fields = |written: &[Field], now: &[Field]| {
            written.len() == now.len()
                && written.iter().zip(now).all(|(written, field)| {
                    let same_name = written.name == field.name || is_former(field, &written.name, now);
                    same_name && self.is_same(&written.shape, &field.shape, met)
                })
        };
        match (self.written.types.get(written), self.now.types.get(now)) {
            (Some(TypeLayout::Struct { fields: written, .. }), Some(TypeLayout::Struct { fields: now, .. })) => {
                same_fields(written, now)
            }
            // Further variants at the end leave those before them as they are.
            (Some(TypeLayout::Enum { variants: written, .. }), Some(TypeLayout::Enum { variants: now, .. })) => {
                let mut pairs = written.iter().zip(now);
                written.len() <= now.len()
                    && pairs.all(|(written, one)| {
                        is_variant(one, &written.name, now) && same_fields(&written.fields, &one.fields)
                    })
            }
            _ => false,
        }
    }
}

/// Whether a field had this name before, which no other field has now.
fn is_former(field: &Field, name: &str, all: &[Field]) -> bool {
    field.aliases.iter().any(|alias| alias == name) && all.iter().all(|other| other.name != name)
}

/// Whether a variant has this name, or had it before and no other has it now.
fn is_variant(variant: &Variant, name: &str, all: &[Variant]) -> bool {
    let is_former = || variant.aliases.iter().any(|alias| alias == name) && all.iter().all(|other| other.name != name);
    variant.name == name || is_former()
}

/// Without what makes no difference to bytes: a struct around one value without a name is that value.
fn bare<'a>(types: &'a [TypeLayout], mut shape: &'a Shape) -> &'a Shape {
    // A layout that was made up might never end.
    for _ in 0..=types.len() {
        shape = match shape {
            Shape::Kept(shape) => shape,
            Shape::Type(at) => match types.get(*at) {
                Some(TypeLayout::Struct { fields, .. }) => match fields.as_slice() {
                    [only] if only.is_numbered() => &only.shape,
                    _ => return shape,
                },
                _ => return shape,
            },
            _ => return shape,
        };
    }
    shape
}

/// A type in it that does not say where its values end.
fn unknown(layout: &Layout) -> Option<&str> {
    fn within(shape: &Shape) -> Option<&str> {
        match shape {
            Shape::Unknown(name) => Some(name),
            Shape::Option(value)
            | Shape::List(value)
            | Shape::Set(value)
            | Shape::Array(value, _)
            | Shape::Kept(value) => within(value),
            Shape::Map(entry) => within(&entry.0).or_else(|| within(&entry.1)),
            Shape::Tuple(values) => values.iter().find_map(within),
            _ => None,
        }
    }
    let fields = layout.types.iter().flat_map(|of| match of {
        TypeLayout::Struct { fields, .. } => fields.iter().collect::<Vec<_>>(),
        TypeLayout::Enum { variants, .. } => variants.iter().flat_map(|variant| &variant.fields).collect(),
    });
    within(&layout.shape).or_else(|| fields.map(|field| &field.shape).find_map(within))
}

impl Layout {
    /// A value of this layout with the elements of its pages in place of their lists.
    pub fn joined(&self, mut value: &[u8], pages: &dyn PageReader) -> Result<Vec<u8>, DecodeError> {
        let mut whole = Vec::new();
        self.join(&self.shape, pages, &mut value, &mut whole).map(|()| whole)
    }

    /// Only fields of structs and tuples have pages, and the optional contents in a list of windows.
    fn join(
        &self,
        shape: &Shape,
        pages: &dyn PageReader,
        input: &mut &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        match shape {
            Shape::Kept(shape) => return self.join(shape, pages, input, out),
            Shape::Tuple(shapes) => return shapes.iter().try_for_each(|shape| self.join(shape, pages, input, out)),
            Shape::Type(at) if let Some(TypeLayout::Struct { fields, .. }) = self.types.get(*at) => {
                return fields.iter().try_for_each(|field| self.join(&field.shape, pages, input, out));
            }
            Shape::List(_) | Shape::Map(_) if let Some((list, notes)) = PageList::decode_head(input)? => {
                let pages: Option<Vec<_>> = pages.ids(&list, notes)?.into_iter().map(|page| pages.read(page)).collect();
                let pages =
                    pages.ok_or(DecodeError::Invalid("complete list or map: part of its stored data is missing"))?;
                let mut pieces: Vec<&[u8]> = pages.iter().map(|page| &*page.0).collect();
                pieces.push(value(&self.types, shape, input)?);
                let count: Result<u64, _> = pieces.iter_mut().map(|piece| take(piece, 4).map(number)).sum();
                out.extend(u32::try_from(count?).unwrap_or(u32::MAX).to_le_bytes());
                pieces.iter().for_each(|elements| out.extend_from_slice(elements));
            }
            Shape::List(shape) => (0..count(input, out)?).try_for_each(|_| self.join(shape, pages, input, out))?,
            Shape::Option(shape) if input.first() == Some(&1) => {
                out.extend_from_slice(take(input, 1)?);
                self.join(shape, pages, input, out)?;
            }
            _ => out.extend_from_slice(value(&self.types, shape, input)?),
        }
        Ok(())
    }
}

/// Takes a value off the front of `input`.
fn value<'a>(types: &[TypeLayout], shape: &Shape, input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let whole = *input;
    skip(types, shape, input)?;
    Ok(whole.get(..whole.len() - input.len()).unwrap_or_default())
}

fn skip(types: &[TypeLayout], shape: &Shape, input: &mut &[u8]) -> Result<(), DecodeError> {
    if let Some(size) = size(shape) {
        return take(input, size).map(drop);
    }
    match shape {
        Shape::Text | Shape::Serde => {
            let length = number(take(input, 4)?) as usize;
            take(input, length)?;
        }
        Shape::Option(value) => {
            if take(input, 1)? != [0] {
                skip(types, value, input)?;
            }
        }
        Shape::List(value) | Shape::Set(value) => {
            PageList::decode_head(input)?;
            let count = number(take(input, 4)?) as usize;
            match size(value) {
                Some(size) => drop(take(input, count.saturating_mul(size))?),
                None => (0..count).try_for_each(|_| skip(types, value, input))?,
            }
        }
        Shape::Map(entry) => {
            PageList::decode_head(input)?;
            for _ in 0..number(take(input, 4)?) {
                skip(types, &entry.0, input)?;
                skip(types, &entry.1, input)?;
            }
        }
        Shape::Array(value, count) => (0..*count).try_for_each(|_| skip(types, value, input))?,
        Shape::Tuple(values) => values.iter().try_for_each(|value| skip(types, value, input))?,
        Shape::Kept(value) => skip(types, value, input)?,
        Shape::Type(at) => {
            let fields = match types.get(*at) {
                Some(TypeLayout::Struct { fields, .. }) => fields,
                Some(TypeLayout::Enum { variants, .. }) => {
                    let index = number(take(input, 4)?) as usize;
                    &variants.get(index).ok_or(DecodeError::Invalid("variant"))?.fields
                }
                None => return Err(DecodeError::Invalid("layout")),
            };
            fields.iter().try_for_each(|field| skip(types, &field.shape, input))?;
        }
        // Of these the size is known, or nothing is.
        _ => return Err(DecodeError::Invalid("layout")),
    }
    Ok(())
}

/// Size of all values, as far as it shows at once.
fn size(shape: &Shape) -> Option<usize> {
    Some(match shape {
        Shape::U8 | Shape::I8 => 1,
        Shape::U16 | Shape::I16 => 2,
        Shape::U32 | Shape::I32 | Shape::F32 => 4,
        Shape::U64 | Shape::I64 | Shape::F64 => 8,
        Shape::U128 | Shape::I128 => 16,
        Shape::Fixed(_, size) => *size,
        _ => return None,
    })
}

/// Takes the count of a sequence, which stays as it is.
fn count(input: &mut &[u8], out: &mut Vec<u8>) -> Result<u64, DecodeError> {
    let bytes = take(input, 4)?;
    out.extend_from_slice(bytes);
    Ok(number(bytes))
}

/// An unsigned number of up to eight bytes.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Bits of a whole number, and whether it has a sign.
fn integer(shape: &Shape) -> Option<(usize, bool)> {
    let is_signed = matches!(shape, Shape::I8 | Shape::I16 | Shape::I32 | Shape::I64 | Shape::I128);
    let is_integer = is_signed || matches!(shape, Shape::U8 | Shape::U16 | Shape::U32 | Shape::U64 | Shape::U128);
    Some((size(shape).filter(|_| is_integer)? * 8, is_signed))
}

/// Whether each value of a number is one of another, too.
fn widens(from: &Shape, to: &Shape) -> bool {
    match (integer(from), integer(to), to) {
        (Some((from, false)), Some((to, _)), _) => from < to,
        (Some((from, true)), Some((to, true)), _) => from < to,
        (Some((from, _)), None, Shape::F32) => from <= 16,
        (Some((from, _)), None, Shape::F64) => from <= 32,
        _ => (from, to) == (&Shape::F32, &Shape::F64),
    }
}

fn widen(from: &Shape, to: &Shape, input: &mut &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let bytes = take(input, size(from).unwrap_or_default())?;
    if *from == Shape::F32 {
        out.extend_from_slice(&f64::from(f32::from_bits(number(bytes) as u32)).to_le_bytes());
        return Ok(());
    }
    // What grows has at most eight bytes.
    let (bits, is_signed) = integer(from).unwrap_or_default();
    let unsigned = i128::from(number(bytes));
    let is_negative = is_signed && bytes.last().is_some_and(|last| *last >= 0x80);
    let value = if is_negative { unsigned - (1i128 << bits) } else { unsigned };
    match to {
        Shape::F32 => out.extend_from_slice(&(value as f32).to_le_bytes()),
        Shape::F64 => out.extend_from_slice(&(value as f64).to_le_bytes()),
        _ => out.extend(value.to_le_bytes().iter().take(size(to).unwrap_or_default())),
    }
    Ok(())
}
