//! Finds the records that the table's present schema would refuse, by encoding them as the writer does.

use std::sync::Arc;

use perennial::RuntimeContext;

use super::error::IcebergError;
use super::table_writer::TableWriter;
use super::{IcebergSink, IcebergTable};
use crate::recheck::Rechecked;
use crate::record_check::{OpenRecordCheck, RecordCheck};

impl<T: 'static> IcebergSink<T> {
    /// For Perennial's SQL.
    #[doc(hidden)]
    pub fn record_check(&self) -> OpenRecordCheck<T> {
        let table: Arc<IcebergTable> = Arc::new(self.table.clone());
        let (encode, is_deletion) = (Arc::clone(&self.encode), self.is_deletion);
        Arc::new(move |task: &RuntimeContext| {
            let mut writer = Rechecked::new(TableWriter::open(&table, task).map_err(IcebergError::for_task)?);
            let encode = Arc::clone(&encode);
            let check: RecordCheck<T> = Box::new(move |record| {
                let test = |writer: &mut TableWriter| {
                    let row = if is_deletion(record) { writer.key() } else { Some(writer.row()) };
                    let Some(row) = row else { return Ok(()) };
                    row.clear();
                    encode(record, row)
                };
                writer.check(test, |writer| {
                    writer.expire_layout();
                    writer.follow_table().map_err(IcebergError::for_task)
                })
            });
            Ok(check)
        })
    }
}
