//! The fast paths of the JSON decoder agree with serde_json and with the general parsers.

use fastrand::Rng;
use perennial_test_seeds::seed_or;

use super::*;

/// The `Debug` form tells both zeros apart.
fn decoded(ty: &T, json: &str) -> Option<String> {
    let rows = read(&table("json", std::slice::from_ref(ty)), Files, &[], json.as_bytes()).ok()?;
    Some(format!("{:?}", rows[0].values[0]))
}

fn random_text(rng: &mut Rng, alphabet: &str, length_max: usize) -> String {
    let alphabet: Vec<char> = alphabet.chars().collect();
    (0..rng.usize(..=length_max)).map(|_| rng.choice(&alphabet).unwrap()).collect()
}

#[test]
fn numbers() {
    let rng = &mut Rng::with_seed(seed_or(1));
    for _ in 0..3000 {
        let length = rng.usize(1..24);
        let number = random_text(rng, "-", 1) + &random_text(rng, "000012345678999012345678..-e:/", length);
        let is_valid = serde_json::from_str::<serde::de::IgnoredAny>(&number).is_ok();
        assert_eq!(decoded(&T::Int, &format!(r#"{{"skipped":{number}}}"#)).is_some(), is_valid, "{number}");
        for ty in [T::SmallInt, T::BigInt, T::Double, T::Decimal(9, 2), T::Decimal(38, 25)] {
            let expected = scalar::parse(&number, &ty).ok().filter(|_| is_valid).map(|value| format!("{value:?}"));
            assert_eq!(
                decoded(&ty, &format!(r#"{{"a":{number}}}{}"#, random_text(rng, " ", 9))),
                expected,
                "{number} as {ty}"
            );
        }
    }
}

#[test]
fn strings_of_any_length_and_truncated_ones() {
    let rng = &mut Rng::with_seed(seed_or(1));
    for _ in 0..2000 {
        let [key, text] = [20, 70].map(|length| random_text(rng, "abcdefghijklmnopqrstuvwxyz:}é\"\\", length));
        let [key, quoted] = [key, text.clone()].map(serde_json::Value::from);
        let json = format!(r#"{{{key}:{key},"a":{quoted}}}"#);
        assert_eq!(decoded(&T::String, &json), Some(format!("{:?}", Value::String(text.into()))));
        assert_eq!(decoded(&T::String, &json[..json.floor_char_boundary(rng.usize(1..json.len()))]), None);
    }
}

#[test]
fn timestamps() {
    let rng = &mut Rng::with_seed(seed_or(1));
    for _ in 0..3000 {
        let mut time = "2024-02-29 23:50:09.1234567890"[..rng.usize(19..=30)].to_owned();
        let at = rng.usize(..time.len());
        time.replace_range(at..=at, &rng.choice(b"0123456789x").map(|byte| char::from(*byte).to_string()).unwrap());
        let expected = text::parse_timestamp(&time).map(|time| format!("{:?}", Value::Timestamp(time.truncate(7))));
        assert_eq!(decoded(&T::Timestamp(7), &format!(r#"{{"a":"{time}"}}"#)), expected, "{time}");
    }
}
