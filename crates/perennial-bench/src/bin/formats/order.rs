//! The record that all formats read and write.

use serde::{Deserialize, Serialize};

/// Its schema in Avro.
pub(crate) const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "customer", "type": "int"}, {"name": "product", "type": "string"},
    {"name": "quantity", "type": "int"}, {"name": "unit_price", "type": "double"},
    {"name": "discount", "type": ["null", "double"]}, {"name": "is_paid", "type": "boolean"},
    {"name": "created_ms", "type": "long"}, {"name": "address", "type": "string"}, {"name": "note", "type": "string"},
    {"name": "description", "type": "string"}
]}"#;

/// Its columns in Parquet.
pub(crate) const COLUMNS: &str = "message order {
    required int64 id; required int32 customer; required binary product (UTF8); required int32 quantity;
    required double unit_price; optional double discount; required boolean is_paid; required int64 created_ms;
    required binary address (UTF8); required binary note (UTF8); required binary description (UTF8);
}";

/// A record of about 1 kB in every format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    pub(crate) customer: i32,
    pub(crate) product: String,
    pub(crate) quantity: i32,
    pub(crate) unit_price: f64,
    pub(crate) discount: Option<f64>,
    pub(crate) is_paid: bool,
    pub(crate) created_ms: i64,
    pub(crate) address: String,
    pub(crate) note: String,
    pub(crate) description: String,
}

impl Order {
    pub(crate) fn new(id: i32) -> Self {
        Self {
            id: i64::from(id) * 7_919_317,
            customer: 100_000 + id,
            product: format!("Pear tree no. {id}"),
            quantity: id % 90,
            unit_price: f64::from(id) / 7.0,
            discount: (id % 3 == 0).then_some(0.25),
            is_paid: id % 2 == 0,
            created_ms: 1_793_000_000_000 + i64::from(id) * 977,
            address: "12 Orchard Lane, Évreux".to_owned(),
            note: "Deliver \"before noon\", please.".to_owned(),
            description: "A tree that bears fruit in its third year. ".repeat(17),
        }
    }
}
