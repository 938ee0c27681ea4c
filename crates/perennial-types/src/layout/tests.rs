//! Values are converted as a model says that works on trees, not on bytes.

use perennial_test_seeds::seeded;
use proptest::prelude::*;

use super::*;

/// A type whose values can be made up.
#[derive(Debug, Clone, PartialEq)]
enum Ty {
    /// Bits, and whether it has a sign.
    Int(u32, bool),
    Float(u32),
    Text,
    Option(Box<Ty>),
    List(Box<Ty>),
    Tuple(Vec<Ty>),
    Struct(Vec<Member>),
    Enum(Vec<(u8, Vec<Member>)>),
}

/// A field: its name, the one it had before, and its type.
type Member = (u8, Option<u8>, Ty);

#[derive(Debug, Clone, PartialEq)]
enum Value {
    Int(i128),
    Float(f64),
    Text(String),
    Option(Option<Box<Value>>),
    List(Vec<Value>),
    Fields(Vec<(u8, Value)>),
    Variant(u8, Vec<(u8, Value)>),
}

fn members(of: impl Strategy<Value = Ty> + Clone) -> impl Strategy<Value = Vec<Member>> {
    let fields = prop::collection::btree_map(0u8..6, of, 1..5);
    fields.prop_map(|fields| fields.into_iter().map(|(name, ty)| (name, None, ty)).collect::<Vec<_>>()).prop_shuffle()
}

fn ty() -> impl Strategy<Value = Ty> {
    let leaf = prop_oneof![
        4 => (0u32..4, any::<bool>()).prop_map(|(size, signed)| Ty::Int(8 << size, signed)),
        1 => prop_oneof![Just(32u32), Just(64)].prop_map(Ty::Float),
        1 => Just(Ty::Text),
    ];
    leaf.prop_recursive(3, 24, 4, |inner| {
        let variants = prop::collection::btree_map(0u8..5, members(inner.clone()), 1..4);
        prop_oneof![
            1 => inner.clone().prop_map(|ty| Ty::Option(Box::new(ty))),
            1 => inner.clone().prop_map(|ty| Ty::List(Box::new(ty))),
            1 => prop::collection::vec(inner.clone(), 2..4).prop_map(Ty::Tuple),
            4 => members(inner).prop_map(Ty::Struct),
            1 => variants.prop_map(|variants| Ty::Enum(variants.into_iter().collect())),
        ]
    })
}

/// Decisions, taken from random bytes.
struct Dice<'a>(std::slice::Iter<'a, u8>);

impl Dice<'_> {
    fn roll(&mut self, sides: usize) -> usize {
        usize::from(*self.0.next().unwrap_or(&0)) % sides
    }
}

fn value(ty: &Ty, dice: &mut Dice<'_>) -> Value {
    match ty {
        Ty::Int(bits, signed) => {
            let any = dice.roll(256) as i128 * 0x0101_0101_0101_0101 % (1 << bits);
            Value::Int(if *signed { any - (1 << (bits - 1)) } else { any })
        }
        Ty::Float(_) => Value::Float(dice.roll(256) as f64 / 4.0 - 9.0),
        Ty::Text => Value::Text("é".repeat(dice.roll(4))),
        Ty::Option(of) => Value::Option((dice.roll(3) > 0).then(|| Box::new(value(of, dice)))),
        Ty::List(of) => Value::List((0..dice.roll(4)).map(|_| value(of, dice)).collect()),
        Ty::Tuple(of) => Value::List(of.iter().map(|ty| value(ty, dice)).collect()),
        Ty::Struct(of) => Value::Fields(of.iter().map(|(name, _, ty)| (*name, value(ty, dice))).collect()),
        Ty::Enum(of) => {
            let (name, fields) = &of[dice.roll(of.len())];
            Value::Variant(*name, fields.iter().map(|(name, _, ty)| (*name, value(ty, dice))).collect())
        }
    }
}

/// The type as somebody might have changed it, or left it.
fn edit(ty: &Ty, dice: &mut Dice<'_>) -> Ty {
    let any = dice.roll(16);
    match ty {
        _ if any == 15 => Ty::Option(Box::new(ty.clone())),
        _ if any == 14 => Ty::Text,
        Ty::Int(bits, signed) => match any {
            0..4 => Ty::Int((bits * 2).min(64), *signed),
            4 => Ty::Int((bits / 2).max(8), *signed),
            5 => Ty::Int(*bits, !signed),
            6 => Ty::Float(64),
            _ => ty.clone(),
        },
        Ty::Float(_) => Ty::Float(if any < 8 { 64 } else { 32 }),
        Ty::Text => Ty::Text,
        Ty::Option(of) => Ty::Option(Box::new(edit(of, dice))),
        Ty::List(of) => Ty::List(Box::new(edit(of, dice))),
        Ty::Tuple(of) => Ty::Tuple(of.iter().map(|ty| edit(ty, dice)).collect()),
        Ty::Struct(of) => Ty::Struct(edit_members(of, dice)),
        Ty::Enum(of) => {
            let mut of: Vec<_> = of.iter().map(|(name, fields)| (*name, edit_members(fields, dice))).collect();
            match any {
                0..3 => of.reverse(),
                3..6 => of.insert(dice.roll(of.len() + 1), (9, Vec::new())),
                6 => drop(of.remove(dice.roll(of.len()))),
                _ => {}
            }
            Ty::Enum(of)
        }
    }
}

fn edit_members(of: &[Member], dice: &mut Dice<'_>) -> Vec<Member> {
    let mut of: Vec<Member> = of.iter().map(|(name, _, ty)| (*name, None, edit(ty, dice))).collect();
    if dice.roll(3) == 0 {
        of.reverse();
    }
    if dice.roll(3) == 0 {
        of.remove(dice.roll(of.len()));
    }
    if dice.roll(3) == 0 {
        of.insert(dice.roll(of.len() + 1), (10, None, Ty::Int(64, false)));
    }
    if dice.roll(3) == 0 && !of.is_empty() {
        let at = dice.roll(of.len());
        of[at] = (of[at].0 + 20, Some(of[at].0), of[at].2.clone());
    }
    of
}

/// What becomes of a value, by the rules of the [module](super::conversion); none where the types do not fit.
fn expected(value: Option<&Value>, from: &Ty, to: &Ty) -> Option<Value> {
    // Without a value it is only asked whether the types fit.
    let stand_in = || Value::Int(0);
    match (from, to) {
        (Ty::Int(from, false), Ty::Int(to, _)) | (Ty::Int(from, true), Ty::Int(to, true)) if from < to => {
            Some(value.cloned().unwrap_or_else(stand_in))
        }
        (Ty::Int(from, _), Ty::Float(to)) if from * 2 <= *to => Some(match value {
            Some(Value::Int(value)) => Value::Float(*value as f64),
            _ => stand_in(),
        }),
        (Ty::Float(from), Ty::Float(to)) if from <= to => Some(value.cloned().unwrap_or_else(stand_in)),
        (Ty::Option(from), Ty::Option(to)) => {
            expected(None, from, to)?;
            Some(match value {
                Some(Value::Option(Some(value))) => Value::Option(Some(Box::new(expected(Some(value), from, to)?))),
                _ => Value::Option(None),
            })
        }
        (_, Ty::Option(to)) => Some(Value::Option(Some(Box::new(expected(value, from, to)?)))),
        (Ty::List(from), Ty::List(to)) => {
            expected(None, from, to)?;
            let Some(Value::List(values)) = value else { return Some(stand_in()) };
            values.iter().map(|value| expected(Some(value), from, to)).collect::<Option<_>>().map(Value::List)
        }
        (Ty::Tuple(from), Ty::Tuple(to)) if from.len() == to.len() => {
            let values = |at: usize| match value {
                Some(Value::List(values)) => values.get(at),
                _ => None,
            };
            let pairs = from.iter().zip(to).enumerate();
            pairs.map(|(at, (from, to))| expected(values(at), from, to)).collect::<Option<_>>().map(Value::List)
        }
        (Ty::Struct(from), Ty::Struct(to)) => {
            let fields = match value {
                Some(Value::Fields(fields)) => Some(fields.as_slice()),
                _ => None,
            };
            expected_fields(fields, from, to).map(Value::Fields)
        }
        (Ty::Enum(from), Ty::Enum(to)) => {
            let mut result = Some(stand_in());
            for (name, fields) in from {
                let (_, now) = to.iter().find(|(now, _)| now == name)?;
                expected_fields(None, fields, now)?;
                if let Some(Value::Variant(which, values)) = value
                    && which == name
                {
                    result = expected_fields(Some(values), fields, now).map(|values| Value::Variant(*name, values));
                }
            }
            result
        }
        _ => (from == to).then(|| value.cloned().unwrap_or_else(stand_in)),
    }
}

fn expected_fields(values: Option<&[(u8, Value)]>, from: &[Member], to: &[Member]) -> Option<Vec<(u8, Value)>> {
    let mut common = 0;
    let mut fields = Vec::new();
    for (name, alias, ty) in to {
        let source = from.iter().find(|(old, ..)| old == name || Some(*old) == *alias);
        fields.push((
            *name,
            match source {
                Some((old, _, from)) => {
                    common += 1;
                    let value = values.and_then(|values| values.iter().find(|(name, _)| name == old));
                    expected(value.map(|(_, value)| value), from, ty)?
                }
                None => Value::Int(0),
            },
        ));
    }
    (common > 0 || from.is_empty() || to.is_empty()).then_some(fields)
}

fn encode(value: &Value, ty: &Ty, out: &mut Vec<u8>) {
    let fields = |values: &[(u8, Value)], fields: &[Member], out: &mut Vec<u8>| {
        values.iter().zip(fields).for_each(|((_, value), (_, _, ty))| encode(value, ty, out));
    };
    match (ty, value) {
        (Ty::Int(bits, _), Value::Int(value)) => out.extend_from_slice(&value.to_le_bytes()[..*bits as usize / 8]),
        (Ty::Float(32), Value::Float(value)) => (*value as f32).encode(out),
        (Ty::Float(_), Value::Float(value)) => value.encode(out),
        (Ty::Text, Value::Text(text)) => text.encode(out),
        (Ty::Option(ty), Value::Option(value)) => {
            value.is_some().encode(out);
            value.iter().for_each(|value| encode(value, ty, out));
        }
        (Ty::List(ty), Value::List(values)) => {
            (values.len() as u32).encode(out);
            values.iter().for_each(|value| encode(value, ty, out));
        }
        (Ty::Tuple(tys), Value::List(values)) => values.iter().zip(tys).for_each(|(value, ty)| encode(value, ty, out)),
        (Ty::Struct(of), Value::Fields(values)) => fields(values, of, out),
        (Ty::Enum(of), Value::Variant(name, values)) => {
            let index = of.iter().position(|(variant, _)| variant == name).unwrap();
            (index as u32).encode(out);
            fields(values, &of[index].1, out);
        }
        _ => panic!("{value:?} is no {ty:?}"),
    }
}

fn layout(ty: &Ty) -> Layout {
    let mut types = Vec::new();
    let shape = shape(ty, &mut types);
    Layout { shape, types }
}

fn shape(ty: &Ty, types: &mut Vec<TypeLayout>) -> Shape {
    let fields = |of: &[Member], types: &mut Vec<TypeLayout>| {
        let field = |(name, alias, ty): &Member| Field {
            name: format!("f{name}"),
            aliases: alias.iter().map(|alias| format!("f{alias}")).collect(),
            shape: shape(ty, types),
            required: false,
            // Only numbers of this size are added.
            default: Code(Some(|| vec![0; 8])),
        };
        of.iter().map(field).collect()
    };
    match ty {
        Ty::Int(8, false) => Shape::U8,
        Ty::Int(16, false) => Shape::U16,
        Ty::Int(32, false) => Shape::U32,
        Ty::Int(_, false) => Shape::U64,
        Ty::Int(8, true) => Shape::I8,
        Ty::Int(16, true) => Shape::I16,
        Ty::Int(32, true) => Shape::I32,
        Ty::Int(_, true) => Shape::I64,
        Ty::Float(32) => Shape::F32,
        Ty::Float(_) => Shape::F64,
        Ty::Text => Shape::Text,
        Ty::Option(ty) => Shape::Option(Box::new(shape(ty, types))),
        Ty::List(ty) => Shape::List(Box::new(shape(ty, types))),
        Ty::Tuple(tys) => Shape::Tuple(tys.iter().map(|ty| shape(ty, types)).collect()),
        Ty::Struct(of) => {
            let fields = fields(of, types);
            types.push(TypeLayout::Struct { name: "S".to_owned(), fields });
            Shape::Type(types.len() - 1)
        }
        Ty::Enum(of) => {
            let variant = |(name, of): &(u8, Vec<Member>)| Variant {
                name: format!("V{name}"),
                aliases: Vec::new(),
                fields: fields(of, types),
            };
            let variants = of.iter().map(variant).collect();
            types.push(TypeLayout::Enum { name: "E".to_owned(), variants });
            Shape::Type(types.len() - 1)
        }
    }
}

proptest! {
    #![proptest_config(seeded(2000))]

    /// Whatever was changed about a type: its values become what the rules say, or it is refused before any is read.
    #[test]
    fn values_are_kept_as_the_rules_say_or_refused(
        from in ty(), edits in prop::collection::vec(any::<u8>(), 0..60), values in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let to = edit(&from, &mut Dice(edits.iter()));
        let value = value(&from, &mut Dice(values.iter()));
        let mut written = Vec::new();
        encode(&value, &from, &mut written);
        // As it comes out of a file.
        let old: Layout = serde_json::from_slice(&serde_json::to_vec(&layout(&from)).unwrap()).unwrap();
        let read = match Conversion::new(&old, &layout(&to), None) {
            Ok(None) => Some(written),
            Ok(Some(conversion)) => Some(conversion.convert_all(&written).unwrap()),
            Err(_) => None,
        };
        let expected = expected(Some(&value), &from, &to).map(|value| {
            let mut bytes = Vec::new();
            encode(&value, &to, &mut bytes);
            bytes
        });
        prop_assert_eq!(read, expected, "{} to {}", old, layout(&to));
    }

    /// Bytes that are no value are an error, and neither a panic nor more memory than they could fill.
    #[test]
    fn other_bytes_are_refused(
        from in ty(), edits in prop::collection::vec(any::<u8>(), 0..60), bytes in prop::collection::vec(0u8..9, 0..99),
    ) {
        let to = edit(&from, &mut Dice(edits.iter()));
        if let Ok(Some(conversion)) = Conversion::new(&layout(&from), &layout(&to), None) {
            _ = conversion.convert_all(&bytes);
        }
    }
}

/// One value with a name that it does not need, and one that holds itself.
#[test]
fn types_say_how_they_are_laid_out() {
    let described = |layout: Layout| layout.to_string();
    assert_eq!(described(Layout::of::<(u8, Option<Vec<String>>, [bool; 2])>()), "(u8, Option<Vec<String>>, [bool; 2])");
    assert_eq!(
        described(Layout::of::<std::collections::HashMap<usize, std::time::SystemTime>>()),
        "Map<u64, SystemTime>"
    );
    let tree = TypeLayout::Struct {
        name: "Tree".to_owned(),
        fields: vec![field("of", Shape::List(Box::new(Shape::Type(0))))],
    };
    let tree = |extra: &[Field]| {
        let TypeLayout::Struct { name, mut fields } = tree.clone() else { unreachable!() };
        fields.extend_from_slice(extra);
        Layout { shape: Shape::Type(0), types: vec![TypeLayout::Struct { name, fields }] }
    };
    assert_eq!(described(tree(&[])), "Tree { of: Vec<Tree> }");
    assert!(Conversion::new(&tree(&[]), &tree(&[]), None).unwrap().is_none());
    let grown = Field { required: false, default: Code(Some(|| vec![7])), ..field("leaves", Shape::U8) };
    let conversion = Conversion::new(&tree(&[]), &tree(&[grown]), None).unwrap().unwrap();
    assert_eq!(conversion.convert_all(&[1, 0, 0, 0, 0, 0, 0, 0]).unwrap(), [1, 0, 0, 0, 0, 0, 0, 0, 7, 7]);
}

fn field(name: &str, shape: Shape) -> Field {
    Field { name: name.to_owned(), aliases: Vec::new(), shape, required: true, default: Code(None) }
}

/// Changes that might keep a value and might give another are refused, each with the place.
#[test]
fn what_might_be_another_value_is_refused() {
    let of = |fields: &[(&str, Shape)]| {
        let fields = fields.iter().map(|(name, shape)| field(name, shape.clone())).collect();
        Layout { shape: Shape::Type(0), types: vec![TypeLayout::Struct { name: "Seen".to_owned(), fields }] }
    };
    let refused = |from: &Layout, to: &Layout| Conversion::new(from, to, None).unwrap_err().to_string();
    let seen = of(&[("number", Shape::U64), ("last", Shape::F64)]);
    assert_eq!(refused(&seen, &of(&[("number", Shape::F64)])), "`number`: `u64` cannot be converted to `f64`");
    assert!(refused(&seen, &of(&[("number", Shape::U64), ("new", Shape::U64)])).starts_with("`new`: is new"));
    assert_eq!(
        refused(&seen, &of(&[("other", Shape::U64)])),
        "`other`: is new and its type has no default; add `#[record(default = …)]`"
    );
    let pair = of(&[("0", Shape::U64), ("1", Shape::U64)]);
    assert!(
        refused(&pair, &of(&[("0", Shape::U64), ("1", Shape::U64), ("2", Shape::U64)]))
            .contains("order of unnamed fields")
    );
    let map = |key| Layout { shape: Shape::Map(Box::new((key, Shape::U8))), types: seen.types.clone() };
    assert!(refused(&map(Shape::Type(0)), &map(Shape::Text)).contains("cannot be converted to"));
    let hidden = Layout { shape: Shape::Tuple(vec![Shape::Unknown("Own".to_owned()), Shape::U8]), types: Vec::new() };
    let changed = Layout { shape: Shape::Tuple(vec![Shape::Unknown("Own".to_owned()), Shape::U16]), types: Vec::new() };
    assert!(Conversion::new(&hidden, &hidden, None).unwrap().is_none());
    assert!(refused(&hidden, &changed).contains("`Own` implements `Record` manually"));
}

/// One value without a name is that value, whatever it is called.
#[test]
fn a_struct_around_one_value_makes_no_difference() {
    let id = Layout {
        shape: Shape::Type(0),
        types: vec![TypeLayout::Struct { name: "Id".to_owned(), fields: vec![field("0", Shape::U32)] }],
    };
    assert!(Conversion::new(&Layout::of::<u32>(), &id, None).unwrap().is_none());
    let wider = Conversion::new(&id, &Layout::of::<i64>(), None).unwrap().unwrap();
    assert_eq!(wider.convert_all(&[7, 0, 0, 0]).unwrap(), [7, 0, 0, 0, 0, 0, 0, 0]);
}
