//! The temporary table that stands in for a sink under `perennial chaos`.

use perennial::UserError;
use perennial_connectors::execute_in_postgres;
use perennial_connectors::mysql::TableName;

use super::{Database, Server};

impl Database {
    /// Creates this table like `original`. It keeps the indexes, by which the sink detects replayed rows. In PostgreSQL it has neither defaults
    /// nor undeclared columns, because a default could advance a sequence of the original.
    pub(in crate::connect) fn create_like(&self, original: &Self) -> Result<(), UserError> {
        let address = match &self.server {
            Server::Postgres(address) => address,
            Server::MySql(copy) => {
                return Ok(copy.create_like(&TableName::parse(&original.table).ok_or("invalid table name")?)?);
            }
        };
        let (copy, original) = (&self.table, &original.table);
        let declared = self.columns.iter().map(|column| format!("'{}'", column.name.replace('\'', "''")));
        let declared = Vec::from_iter(declared).join(", ");
        let statements = format!(
            "CREATE TABLE IF NOT EXISTS {copy} (LIKE {original} INCLUDING INDEXES);
             DO $perennial$ DECLARE undeclared text; BEGIN
               FOR undeclared IN SELECT attname FROM pg_attribute
                 WHERE attrelid = '{copy}'::regclass AND attnum > 0 AND NOT attisdropped AND attname NOT IN ({declared})
               LOOP EXECUTE format('ALTER TABLE {copy} DROP COLUMN %I', undeclared); END LOOP;
             END $perennial$"
        );
        execute_in_postgres(address, &statements)
    }

    /// Drops this table, and the rows that an exactly-once sink keeps about it.
    pub(in crate::connect) fn drop_table(&self) -> Result<(), UserError> {
        let address = match &self.server {
            Server::Postgres(address) => address,
            Server::MySql(copy) => return Ok(copy.drop_table()?),
        };
        let copy = &self.table;
        let statements = format!(
            "DROP TABLE IF EXISTS {copy};
             DO $perennial$ BEGIN
               IF to_regclass('perennial_commits') IS NOT NULL THEN
                 WITH writers AS (DELETE FROM perennial_commits WHERE split_part(task, ' ', 4) = '{copy}' RETURNING writer)
                 DELETE FROM perennial_staged WHERE writer IN (SELECT writer FROM writers);
               END IF;
             EXCEPTION WHEN insufficient_privilege THEN NULL;
             END $perennial$"
        );
        execute_in_postgres(address, &statements)
    }
}
