//! What JSON, CSV and Debezium accept, reject and write.

use perennial_sql_expr::RowKind;

use super::*;

#[test]
fn json_values() {
    for (ty, json, expected) in [
        (T::Int, r#"" 12""#, "(12)"),
        (T::Int, "-1.0e3", "(-1000)"),
        (T::Int, "-1.5", "!INT; declare the column as DOUBLE"),
        (T::Int, "2147483648.5", "!INT"),
        (T::Int, r#""1.5""#, "!column `a`: `1.5` is not a valid INT"),
        (T::TinyInt, "128", "!TINYINT"),
        (T::BigInt, "9223372036854775808", "!BIGINT"),
        (T::Float, "1e39", "!FLOAT"),
        (T::Boolean, "1", "(TRUE)"),
        (T::Boolean, r#""maybe""#, "!BOOLEAN"),
        (T::Decimal(4, 2), "2.675", "(2.68)"),
        (T::Decimal(4, 2), "100", "!DECIMAL(4, 2)"),
        (T::String, "1.50", "(1.50)"),
        (T::String, r#"{ "k" : [1, "\u00e4 \""] }"#, r#"({"k":[1,"ä \""]})"#),
        (T::Bytes, "1234", "!BYTES"),
        (T::Date, "2025", "!DATE"),
        (T::Date, r#""01-02-03""#, "!DATE"),
        (T::Date, r#""2025-02-30""#, "!DATE"),
        (T::Time(0), "12", "!TIME"),
        (T::Timestamp(1), r#""1969-01-02 03:04:05.678""#, "(1969-01-02 03:04:05.6)"),
        (T::Timestamp(3), r#""2025-01-02T03:04:05""#, "!'json.timestamp-format.standard' = 'ISO-8601'"),
        (T::Timestamp(3), r#""2025-01-02 03:04:05Z""#, "!declare the column as TIMESTAMP_LTZ"),
        (T::Timestamp(3), "1700000000000", "!TO_TIMESTAMP_LTZ"),
        (T::TimestampLtz(0), r#""2025-01-02 03:04:05-01:30""#, "(2025-01-02 04:34:05)"),
        (T::TimestampLtz(0), r#""2025-01-02 03:04:05""#, "!without an offset"),
        (T::Array(T::Int.into()), r#"{"a":[1]}"#, "!ARRAY"),
    ] {
        let types = [ty];
        let json = format!(r#"{{"a":{json}}}"#);
        check(&show(&table("json", &types), &[], json.as_bytes()), expected);
        let lenient = show(&table("json ignore-parse-errors=true", &types), &[], json.as_bytes());
        check(&lenient, if expected.starts_with('!') { "(NULL)" } else { expected });
    }
}

#[test]
fn rows() {
    let deep = format!(r#"{{"z":{}"#, "[".repeat(100_000));
    for (declaration, input, expected) in [
        ("json", "\u{feff} { \"b\" : \"x\", \"A\": 5, \"\\u0061\": 1 }\r\n\n", "(1, x)"),
        ("json", r#"[{"a":1},{"a":2,"a":null}]"#, "(1, NULL)(NULL, NULL)"),
        ("json", "{\n\"a\":1}", "!complete within its line"),
        ("json", r#"{"a":1} x"#, "!byte 9: expected an object"),
        ("json", r#"{"b":"\ud83c\udf0a\/\b\fx\ud83c"}"#, "(NULL, 🌊/\u{8}\u{c}x\u{fffd})"),
        ("json", r#"{"b":"C:\users"}"#, "!valid escapes"),
        ("json", &deep, "!nesting"),
        ("json fail-on-missing-field=true", r#"{"a":1,"b":null}"#, "(1, NULL)"),
        ("json fail-on-missing-field=true", r#"{"a":1,"a":1}"#, "!column `b`: the field is missing"),
        ("debezium-json", r#"{"op":"u","after":{"a":2},"before":{"a":1}}"#, "-U(1, NULL)+U(2, NULL)"),
        ("debezium-json", r#"{"op":"u","after":{"a":2}}"#, "!REPLICA IDENTITY"),
        ("debezium-json", r#"{"op":"c","after":{"a":"x"}}"#, "!column `after.a`"),
        ("debezium-json", r#"{"op":"t"}"#, "!expected c, r, u or d"),
        ("debezium-json", r#"{"payload":{}}"#, "!'debezium-json.schema-include' = 'true'"),
        ("debezium-json schema-include=true", r#"{"payload":{"op":"d","before":{"a":1}}}"#, "-D(1, NULL)"),
        ("csv", " 1 , x\r\n\r\n,\n2,\"y\nz\",,", "(1,  x)(NULL, )(2, y\nz)"),
        ("csv", "1", "!expected 2 fields, found 1"),
        ("csv", "1,x,y", "!expected 2 fields, found 3"),
        ("csv", "1,\"x", "!column `b`: a quote"),
        ("csv", "NULL,x", "!'csv.null-literal' = 'NULL'"),
        ("csv", "1\tx", r"!'csv.field-delimiter' = '\t'"),
        ("csv", "b,a", "!'csv.header' = 'true'"),
        ("csv", "id,name", "!'csv.ignore-first-line' = 'true'"),
        ("csv header=true", "B,other,a\nx,y,1", "(1, x)"),
        ("csv header=true ignore-blank-rows=true", "a,b\n,\r\n1,\n,,,\n", "(1, )"),
        ("csv header=true", "a,b\n,\n1,x\n , \n\"\",\n", "(1, x)(NULL, )"),
        ("csv header=true ignore-blank-rows=false", "a,b\n,\n", "(NULL, )"),
        ("csv header=true", "A,\n,\nExported,today\na, b\n1, x y \n2, \" z \"", "(1, x y)(2,  z )"),
        (r"csv header=true escape-character=\ null-literal=\N", "a, b\n1, \\N\n2, x\\,y", "(1, NULL)(2, x,y)"),
        ("csv header=true", "b;a\nx,y;1\nb;a\nz;2", "(1, x,y)(2, z)"),
        ("csv header=true", "1,x\na,b\n2,y", "!could be a title or a record"),
        ("csv header=true", "1,x", "!remove 'csv.header'"),
        ("csv ignore-first-line=true", "title\na,b", "!'csv.header' = 'true' instead of"),
        ("csv", "\"1,300.00\",x", "!CAST(REPLACE(x, ',', '') AS INT)"),
        ("csv field-delimiter=;", "1,5;x", "!reads 1.300,50"),
        ("csv header=true", "a,c\n1,x", "!has no column `b` in its header \"a,c\""),
        ("csv ignore-first-line=true", "b,a\n1,x", "(1, x)"),
        ("csv ignore-parse-errors=true", "a,b\n1", "(NULL, b)(1, NULL)"),
        (r"csv field-delimiter=\u0001", "1\u{1}x", "(1, x)"),
    ] {
        check(&show(&table(declaration, &[T::Int, T::String]), &[], input.as_bytes()), expected);
    }
    check(&show(&table("csv", &[T::Int, T::String]), &[Usage::Unused], b"A,B"), "!'csv.header'");
}

#[test]
fn a_header_over_strings_is_not_taken_for_data() {
    for (declaration, columns, input, expected) in [
        ("csv", 2, "a,b\nx,y", "!'csv.header' = 'true'; if it is data, set 'csv.header' = 'false'"),
        ("csv", 2, "\nB, A,other\nx,y,z", "!'csv.header' = 'true'"),
        ("csv", 2, "title,\na,b\nx,y", "!'csv.header' = 'true'"),
        ("csv", 3, "a,b,other\nx,y,z", "!'csv.ignore-first-line' = 'true'"),
        ("csv", 3, "a,b,1", "(a, b, 1)"),
        ("csv", 1, "a\nx", "!'csv.header' = 'true'"),
        ("csv", 1, "x\na", "(x)(a)"),
        ("csv header=false", 2, "a,b", "(a, b)"),
        ("csv header=true", 2, "a,b\nx,y\na,b", "!remove the repeated header"),
    ] {
        check(&show(&table(declaration, &vec![T::String; columns]), &[], input.as_bytes()), expected);
    }
}

#[test]
fn a_row_of_nulls_below_a_header_is_read_back_or_refused() {
    for (options, types, expected) in [
        ("", &[T::Int][..], "(NULL)"),
        ("", &[T::Int, T::Date], "(NULL, NULL)"),
        ("null-literal=", &[T::String, T::Int], "(NULL, NULL)"),
        ("null-literal=", &[T::String, T::String], "!'csv.null-literal'"),
        ("disable-quote-character=true", &[T::Int, T::Int], "!'csv.null-literal'"),
    ] {
        let table = table(&format!("csv header=true {options}"), types);
        let file = written(&table, &from_json(types, "{}"));
        check(&if file.starts_with('!') { file } else { show(&table, &[], file.as_bytes()) }, expected);
    }
}

#[test]
fn output() {
    let types = [T::Array(T::Decimal(12, 8).into()), T::TimestampLtz(3), T::Array(T::String.into())];
    let mut rows = from_json(&types, r#"{"a":[100,1.5,0,-1e-6,12e-8],"b":"2025-01-02 03:04:05.600Z","c":["x|"]}"#);
    rows[0].kind = RowKind::UpdateBefore;
    let json = r#"{"a":[1E+2,1.5,0,-0.000001,1.2E-7],"b":"2025-01-02 03:04:05.6Z","c":["x|"]}"#;
    for (declaration, expected) in [
        ("json", json),
        ("debezium-json", &format!(r#"{{"before":{json},"after":null,"op":"d"}}"#)),
        ("csv header=true", "a,b,c\n\"1E+2;1.5;0;-0.000001;1.2E-7\",\"2025-01-02 03:04:05.6Z\",x|"),
        ("csv array-element-delimiter=|", "!column `c`: the value `x|` contains a delimiter"),
        ("csv field-delimiter=| disable-quote-character=true", "!'csv.escape-character'"),
    ] {
        check(written(&table(declaration, &types), &rows).trim_end(), expected);
    }
}

#[test]
fn null_keys() {
    let rows = [Row::insert(vec![Value::Map(vec![(Value::Null, Value::Int(1))])])];
    for (mode, expected) in [("FAIL", "!null key"), ("DROP", r#"{"a":{}}"#), ("LITERAL", r#"{"a":{"null":1}}"#)] {
        check(
            written(&table(&format!("json map-null-key.mode={mode}"), &[map_of(T::Int)]), &rows).trim_end(),
            expected,
        );
    }
}

fn written(table: &Table, rows: &[Row]) -> String {
    write(table, Files, rows).map_or_else(|error| format!("!{error}"), |bytes| String::from_utf8(bytes).unwrap())
}

#[test]
fn debezium_metadata() {
    let table = table("debezium-json", &[T::Int]);
    let keys = ["source.database", "source.timestamp", "ingestion-timestamp", "schema"];
    let mut reader = format(&table, Messages).unwrap().reader(&[], &keys).unwrap();
    let mut rows = Vec::new();
    reader.deserialize(br#"{"after":{"a":1},"source":{"db":"shop","ts_ms":5},"op":"r","ts_ms":7}"#, &mut rows).unwrap();
    let expected = [Value::Int(1), Value::String("shop".into()), Value::timestamp(5), Value::timestamp(7), Value::Null];
    assert_eq!(rows, [Row::insert(expected.into())]);
}

#[test]
fn fields_that_are_read_as_null_are_counted() {
    for (name, message) in [("json", r#"{"a":"x","b":1.5,"c":null}"#), ("csv", "x,1.5,")] {
        let (table, nulled) =
            (table(&format!("{name} ignore-parse-errors=true"), &[T::Int, T::Int, T::Int]), NulledFields::new("t"));
        let mut reader = format(&table, Messages).unwrap().reader(&[], &[]).unwrap().counting(&nulled);
        reader.deserialize(message.as_bytes(), &mut Vec::new()).unwrap();
        assert_eq!(nulled.take_unreported(), 2, "{name}");
    }
}

#[test]
fn json_keys_match_by_their_letters_unless_one_matches_exactly() {
    let types = [T::Int, T::Row(fields(&[T::Int]))];
    for (options, json, expected) in [
        ("", r#"{"A": 1, "b_": {"A": 2}}"#, "(1, (2))"),
        ("", r#"{"A": "x", "a": 1} {"a": null, "A": 1}"#, "(1, NULL)(NULL, NULL)"),
        ("", r#"{"_a": 1, "@b": 2} {"_a": 1, "A": 2}"#, "(NULL, NULL)(2, NULL)"),
        ("", r#"{"A": 1, "a-": 2}"#, "!`A` and `a-` both match"),
        ("", r#"{"A": "x"}"#, "!column `a`"),
        ("fail-on-missing-field=true", r#"{"A": null, "B": null}"#, "(NULL, NULL)"),
    ] {
        check(&show(&table(&format!("json {options}"), &types), &[], json.as_bytes()), expected);
    }
}

#[test]
fn a_value_that_debezium_does_not_know_is_refused_if_the_query_reads_it() {
    let table = table("debezium-json", &[T::Int, T::String]);
    let change = br#"{"op":"u","before":{"a":1},"after":{"a":2,"b":"__debezium_unavailable_value"}}"#;
    check(&show(&table, &[], change), "!REPLICA IDENTITY FULL");
    check(&show(&table, &[Usage::Whole, Usage::Unused], change), "-U(1, NULL)+U(2, NULL)");
}
