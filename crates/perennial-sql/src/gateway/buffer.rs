//! The rows that the reader of a query has not confirmed yet, and how they are cut into pages.

use std::collections::VecDeque;

use perennial_sql_expr::{Field, Row, Zone};
use perennial_types::Record;
use perennial_types::sql_result::{Page, PageRequest};

use super::wire;

/// With this much memory in use, the query waits for its reader.
const BUFFER_BYTES: usize = 4 << 20;

/// Pages share the TaskManager's connection with heartbeats. A page ends with the row that reaches this size in memory.
const PAGE_BYTES: usize = 128 << 10;
const PAGE_JSON_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Default)]
pub(super) struct Buffer {
    columns: Vec<Field>,
    zone: Zone,
    rows: VecDeque<Row>,
    bytes: usize,
    /// The number of the first page that is not confirmed.
    token: u64,
    /// The rows of that page, once it was returned. The page that marks the end has none.
    page_rows: Option<usize>,
    /// The rows that are still expected, if that is known.
    missing: Option<u64>,
    is_released: bool,
}

fn bytes(row: &Row) -> usize {
    size_of::<Row>() + row.heap_bytes()
}

impl Buffer {
    pub(super) fn new(columns: Vec<Field>, zone: Zone, limit: Option<u64>) -> Self {
        Self { columns, zone, missing: limit, ..Self::default() }
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.bytes < BUFFER_BYTES
    }

    /// Whether the reader has confirmed the end.
    pub(super) fn is_released(&self) -> bool {
        self.is_released
    }

    pub(super) fn extend(&mut self, batch: &mut Vec<Row>) {
        self.missing = self.missing.map(|missing| missing.saturating_sub(batch.len() as u64));
        self.bytes += batch.iter().map(bytes).sum::<usize>();
        self.rows.extend(batch.drain(..));
    }

    pub(super) fn end(&mut self) {
        self.missing = Some(0);
    }

    pub(super) fn page(&mut self, request: PageRequest) -> Page {
        if let Some(count) = self.page_rows.take_if(|_| request.token == self.token + 1) {
            self.bytes -= self.rows.drain(..count).map(|row| bytes(&row)).sum::<usize>();
            (self.token, self.is_released) = (request.token, count == 0);
        }
        if request.token != self.token {
            return Page::Refused(format!(
                "the requested page is not available: the result is at page token {}; follow `nextResultUri` of the \
                 last response",
                self.token
            ));
        }
        if self.rows.is_empty() && self.missing != Some(0) {
            return Page::Empty;
        }
        let sizes_before = self.rows.iter().scan(0, |sum, row| Some(std::mem::replace(sum, *sum + bytes(row))));
        let count = self.page_rows.unwrap_or_else(|| sizes_before.take_while(|size| *size < PAGE_BYTES).count());
        match wire::rows(self.rows.range(..count), &self.columns, &self.zone, request.is_plain_text) {
            Ok(json) if json.len() <= PAGE_JSON_BYTES_MAX => {
                self.page_rows = Some(count);
                if count == 0 { Page::End } else { Page::Rows(json) }
            }
            Ok(_) => Page::Refused(format!("a row of the result is larger than {} MiB", PAGE_JSON_BYTES_MAX >> 20)),
            Err(error) => Page::Refused(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::{DataType, Value};
    use perennial_test_seeds::seeds;
    use perennial_types::JobId;

    use super::*;

    fn page(buffer: &mut Buffer, token: u64) -> Page {
        buffer.page(PageRequest { job: JobId::from_bytes([1; 16]), token, is_plain_text: false })
    }

    #[test]
    fn a_reader_gets_each_row_once_although_responses_are_lost_and_requests_are_late() {
        const ROWS: i64 = 8000;
        for seed in seeds(10) {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut buffer = Buffer::new(vec![Field::new("n", DataType::BigInt)], Zone::default(), Some(ROWS as u64));
            let (mut input, mut token, mut read, mut lost) = (0..ROWS, 0, Vec::new(), Page::Empty);
            loop {
                let batch = input.by_ref().take(rng.usize(..4000) * rng.usize(..2));
                buffer.extend(&mut batch.map(|n| Row::insert(vec![Value::Int(n)])).collect());
                let answer = page(&mut buffer, token);
                assert!(lost == Page::Empty || lost == answer);
                for wrong in [token.wrapping_sub(1), token + 2] {
                    assert!(matches!(page(&mut buffer, wrong), Page::Refused(_)));
                }
                match answer {
                    _ if rng.bool() => lost = answer,
                    Page::Rows(json) => {
                        let rows: Vec<serde_json::Value> = serde_json::from_str(&json).unwrap();
                        read.extend(rows.iter().map(|row| row["fields"][0].as_i64().unwrap()));
                        (token, lost) = (token + 1, Page::Empty);
                    }
                    Page::End => break,
                    other => assert_eq!(other, Page::Empty),
                }
            }
            assert!(read.into_iter().eq(0..ROWS) && buffer.bytes == 0 && !buffer.is_released());
            page(&mut buffer, token + 1);
            assert!(buffer.is_released());
        }
    }
}
