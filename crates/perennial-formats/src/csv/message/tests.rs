use perennial_test_seeds::seeded;
use proptest::prelude::*;
use serde::Deserialize;

use super::*;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    id: u64,
    product: String,
    unit_price: Option<f64>,
}

fn order(id: u64, product: &str, unit_price: Option<f64>) -> Order {
    Order { id, product: product.to_owned(), unit_price }
}

fn read<T: DeserializeOwned + Clone + 'static>(mut format: Csv<T>, message: &[u8]) -> Result<Vec<T>, String> {
    let mut out = Vec::new();
    let read = format.deserialize(message, &mut out).map_err(|error| error.to_string());
    assert!(read.is_ok() || out.is_empty(), "a bad message leaves no records");
    read.map(|()| out)
}

#[test]
fn a_message_has_as_many_records_as_rows() {
    let csv = Csv::<Order>::new;
    let (pear, none) = (order(1, "pear", Some(1.5)), order(2, "", None));
    assert_eq!(read(csv(), b""), Ok(vec![]));
    assert_eq!(read(csv(), b"\r\n"), Ok(vec![]));
    assert_eq!(read(csv(), "\u{feff}1,pear,1.5".as_bytes()), Ok(vec![pear.clone()]));
    assert_eq!(read(csv(), b"1,pear,1.5\r\n\r\n2,,,, \r\n"), Ok(vec![pear, none]));
    assert_eq!(read(csv(), b"3,\"a, \"\"b\"\"\r\nc\",\"2\""), Ok(vec![order(3, "a, \"b\"\r\nc", Some(2.0))]));
}

#[test]
fn a_header_says_where_fields_are() {
    let message = b"Unit price,Note,ID,product\n1.5,new,1,pear\n,,2,apple,,\n";
    assert_eq!(read(Csv::new().with_header(), message), Ok(vec![order(1, "pear", Some(1.5)), order(2, "apple", None)]));
    assert_eq!(read(Csv::<Order>::new().with_header(), b"id,product,unit_price\n"), Ok(vec![]));
    assert_eq!(read(Csv::new().with_header(), b"id,product\r1,pear\r"), Ok(vec![order(1, "pear", None)]));
    let error = read(Csv::<Order>::new().with_header(), b"id,name\n1,pear").unwrap_err();
    assert_eq!(error, "line 2: missing field `product`");
}

#[test]
fn titles_blank_rows_and_padding_around_a_header_are_ignored() {
    let expected = Ok(vec![order(1, "pear", None), order(2, " red ", None)]);
    for message in [
        "Orders,\n,\nid, product\n1, pear \n, \n2, \" red \"\n,,,\n",
        "Exported,2026-03-01\nid;product\n1;pear\n;\n2;\" red \"",
        "Product,all\n,\nid,product\n1,pear\n2,\" red \"",
        "id,product\n1,pear\n\"ID\", Product,\n2,\" red \"",
        "id,product\n1,pear\nid,product\n2,\" red \"",
    ] {
        assert_eq!(read(Csv::new().with_header(), message.as_bytes()), expected, "{message}");
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Address {
    name: Option<String>,
    city: Option<String>,
}

#[test]
fn rows_that_may_or_may_not_be_records_are_refused() {
    for (message, cause) in [
        ("ann,Oslo\nname,city\nbob,Rome", "could be a title or a record: \"ann,Oslo\""),
        ("name,city\nann,Oslo\nname,city", "line 3: field 1 `name`: the row repeats the header"),
        ("name,city\nname,Oslo\nName,CITY", "line 3: field 1 `name`: the row repeats the header"),
        ("id,name\n1,ann\nID,Name\n2,bob", "the row repeats the header"),
        ("name,city\nann,Oslo\nCity,name\nRome,bob", "columns in another order"),
        ("City\nof March\nname,city\nann,Oslo", "two possible headers"),
    ] {
        let error = read(Csv::<Address>::new().with_header(), message.as_bytes()).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn empty_and_padded_fields_below_a_header_are_read_back() {
    let records = [None, Some(" a\t"), Some(" ")].map(|name| Address { name: name.map(str::to_owned), city: None });
    let text = written(Csv::new().with_header(), &records).unwrap();
    assert_eq!(text, "name,city\n\"\",\n\" a\t\",\n\" \",\n");
    assert_eq!(read(Csv::new().with_header(), text.as_bytes()), Ok(records.to_vec()));
}

#[test]
fn a_format_says_how_rows_are_written() {
    let format =
        Csv::new().with_delimiter(b';').with_quote(b'\'').with_comment(b'#').with_null("NULL").with_trimmed_fields();
    let message = b"# id; product; price\n1 ; 'a;b' ; NULL\n2;'a;''b''';7\n";
    assert_eq!(read(format, message), Ok(vec![order(1, "a;b", None), order(2, "a;'b'", Some(7.0))]));
    let escaped = Csv::new().with_escape(b'\\').with_delimiter(b';').with_decimal_comma();
    assert_eq!(read(escaped, b"3;\"5\\\" pipe\";1.200,5"), Ok(vec![order(3, "5\" pipe", Some(1200.5))]));
    assert_eq!(read(Csv::new().with_quote(None), b"1,5\" pipe,"), Ok(vec![order(1, "5\" pipe", None)]));
}

#[test]
fn errors_say_where_and_why() {
    let error = |message: &[u8]| read(Csv::<(u8, String)>::new(), message).unwrap_err();
    assert_eq!(error(b"1,a\n300,b\n"), "line 2: field 1 `300`: number too large to fit in target type");
    assert_eq!(error(b"1"), "line 1: field 2 is missing");
    assert_eq!(error(b"1,2,5"), "line 1: the row has more than 2 fields");
    assert_eq!(error(b"1,\"a\nb"), "line 1: field 2 is quoted badly");
    assert_eq!(error(b"1,\""), "line 1: field 2 is quoted badly");
    assert_eq!(error(b"1,caf\xe9"), "the text is not UTF-8: byte 5 is 0xe9; is the text Latin-1 or UTF-16?");
}

#[test]
fn without_quotes_only_plain_fields_are_written() {
    let (mut format, mut message) = (Csv::new().with_quote(None), Vec::new());
    format.serialize(&order(1, "5\" pipe", None), &mut message).unwrap();
    assert_eq!(message, b"1,5\" pipe,");
    for product in ["a,b", "a\nb"] {
        assert!(format.serialize(&order(1, product, None), &mut message).is_err());
    }
}

fn written<T: Serialize + Clone + 'static>(mut format: Csv<T>, records: &[T]) -> Result<String, String> {
    let mut out = Vec::new();
    let mut write = || {
        format.serialize_header(&records[0], &mut out)?;
        records.iter().try_for_each(|record| Framing::Rows.write(&mut out, |out| format.serialize(record, out)))
    };
    write().map_err(|error| error.to_string())?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn a_header_has_the_names_of_the_fields() {
    #[derive(Clone, Serialize)]
    struct Line {
        #[serde(rename = "a;b", skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
        counts: Vec<u8>,
    }
    let (format, line) = (|| Csv::new().with_header().with_delimiter(b';'), |note, counts| Line { note, counts });
    let lines = [line(None, vec![1]), line(Some(2), vec![3])];
    assert_eq!(written(format(), &lines).unwrap(), "\"a;b\";counts\n;1\n2;3\n");
    assert!(written(format(), &[line(None, vec![1, 2])]).unwrap_err().starts_with("a header needs a struct"));
    assert!(written(Csv::new().with_header(), &[(1, 2)]).unwrap_err().starts_with("a header needs a struct"));
}

/// What a reader would take for a byte-order mark, for Excel's line, or for an escape.
#[test]
fn text_that_means_something_to_readers_is_written_as_text() {
    let text = |text: &str| written(Csv::new().with_escape(b'\\'), &[(text.to_owned(),)]).unwrap();
    assert_eq!(text("sep=;"), "\"sep=;\"\n");
    for field in ["\u{feff}a", "a,\\", "\\\"\\\\", "a\\"] {
        assert_eq!(read(Csv::new().with_escape(b'\\'), text(field).as_bytes()), Ok(vec![(field.to_owned(),)]));
    }
}

#[cfg(feature = "avro")]
#[test]
fn number_and_date_options_apply_to_every_type() {
    fn german<T: DeserializeOwned + Clone + ToString + 'static>(text: &str) -> Option<String> {
        let format = Csv::new().with_delimiter(b';').with_decimal_comma().with_date_order(DateOrder::DayFirst);
        read::<Option<T>>(format, text.as_bytes()).ok()?.remove(0).map(|value| value.to_string())
    }
    for read in [german::<f64>, german::<apache_avro::BigDecimal>] {
        assert_eq!(
            ["19,99", "1.200,5", "1.200"].map(read),
            [Some("19.99".to_owned()), Some("1200.5".to_owned()), None]
        );
    }
    assert_eq!(["1.2.2026", "01-02-26"].map(german::<chrono::NaiveDate>), [Some("2026-02-01".to_owned()), None]);
    assert_eq!(german::<chrono::NaiveDateTime>("1.2.2026 9:30").unwrap(), "2026-02-01 09:30:00");
    for text in ["1.200", "19,99", "1.2.2026"] {
        assert_eq!(german::<String>(text).unwrap(), text);
    }
}

#[test]
fn values_stay_in_their_columns() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Line {
        #[serde(skip_serializing_if = "Option::is_none")]
        tags: Option<Vec<u8>>,
        id: Option<u8>,
    }
    assert_eq!(written(Csv::new(), &[Line { tags: None, id: Some(2) }]).unwrap(), ",2\n");
    assert_eq!(read(Csv::new().with_header(), b"tags,id\n1,2"), Ok(vec![Line { tags: Some(vec![1]), id: Some(2) }]));
    assert_eq!(read(Csv::new().with_header(), b"tags\n1"), Ok(vec![Line { tags: Some(vec![1]), id: None }]));
}

#[test]
fn formulas_are_escaped_on_request() {
    let row = [["=SUM(1,2)", " +1", "-1+2", "@a", "\ta", "-19.90", "a=b"]];
    assert_eq!(
        written(Csv::new().with_formula_escaping(), &row).unwrap(),
        "\"'=SUM(1,2)\",' +1,'-1+2,'@a,'\ta,-19.90,a=b\n"
    );
    assert!(!written(Csv::new(), &row).unwrap().contains('\''));
}

proptest! {
    #![proptest_config(seeded(256))]

    /// Readers of topics know rows as this library writes them.
    #[test]
    fn rows_are_written_as_the_crate_csv_writes_them(
        alone in "[a,\"#\r\n ]{0,4}",
        rest: (i128, Option<f32>, f64, bool, char, Vec<u8>),
    ) {
        fn both<T: Serialize + Clone + 'static>(record: T) -> (String, String) {
            let mut theirs = csv::WriterBuilder::new().has_headers(false).comment(Some(b'#')).from_writer(Vec::new());
            theirs.serialize(&record).unwrap();
            let theirs = String::from_utf8(theirs.into_inner().unwrap()).unwrap();
            (written(Csv::new().with_comment(b'#'), &[record]).unwrap(), theirs)
        }
        for (ours, theirs) in [both((alone.clone(),)), both((alone, rest))] {
            prop_assert_eq!(ours, theirs);
        }
    }

    #[test]
    #[ignore = "slow: takes several CPU-seconds"]
    fn records_round_trip(rows: Vec<(u64, String, Option<f64>, bool)>) {
        let (mut format, mut message, mut out) = (Csv::new(), Vec::new(), Vec::new());
        for row in &rows {
            format.serialize(row, &mut message).unwrap();
            message.extend_from_slice(b"\r\n");
        }
        format.deserialize(&message, &mut out).unwrap();
        // An empty text in an `Option` would be none, and `NaN` is not itself.
        prop_assert_eq!(format!("{out:?}"), format!("{rows:?}"));
    }
}

#[test]
fn parts_may_have_different_headers() {
    #[derive(Clone, Serialize)]
    struct Click {
        page: u8,
    }
    #[derive(Clone, Serialize)]
    enum Event {
        Click(Click),
        Order(Order),
    }
    let click = Event::Click(Click { page: 7 });
    let mut format = Csv::new().with_header();
    format.serialize_header(&click, &mut Vec::new()).unwrap();
    format.serialize_header(&Event::Order(order(1, "tea", None)), &mut Vec::new()).unwrap();
    let mut row = Vec::new();
    format.serialize_row(&click, &mut row).unwrap();
    assert_eq!(row.trim_ascii(), b"7");
}

#[test]
fn blank_fields_are_null_up_to_a_limit() {
    let blanks = |count| read::<Vec<Option<u8>>>(Csv::new(), format!("1{},2", ", ".repeat(count)).as_bytes());
    assert_eq!(blanks(2), Ok(vec![vec![Some(1), None, None, Some(2)]]));
    assert!(blanks(100_000).unwrap_err().contains("more than 1000 fields"));
}
