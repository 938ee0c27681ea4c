-- Describes the table in `wanted (schema, name)`. It reads only catalogs, so it never waits for a lock on the table.
root AS (
  SELECT c.* FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, wanted
  WHERE nspname = wanted.schema AND relname = wanted.name AND relkind IN ('r', 'p')
), tree (oid, attachments) AS (
  SELECT oid, '' FROM root
  UNION ALL
  SELECT inhrelid, attachments || '/' || i.xmin FROM tree JOIN pg_inherits i ON inhparent = tree.oid, root WHERE relkind = 'p'
), members AS (
  SELECT * FROM tree JOIN pg_class USING (oid)
), attributes AS (
  SELECT a.* FROM pg_attribute a JOIN root ON attrelid = root.oid WHERE attnum > 0 AND NOT attisdropped
), key AS (
  SELECT a.*, place, opcnamespace
  FROM pg_index JOIN root ON indrelid = root.oid, generate_series(0, indnkeyatts - 1) place, attributes a, pg_opclass o
  WHERE indisprimary AND indimmediate AND attnum = indkey[place] AND o.oid = indclass[place]
)
SELECT
  json_build_object(
    'oid', oid::int8,
    'columns', ARRAY(
      SELECT json_build_object('name', attname, 'number', attnum, 'ty', json_build_object('oid', atttypid::int8, 'modifier', atttypmod))
      FROM attributes ORDER BY attnum),
    'key', ARRAY(SELECT json_build_object('name', attname, 'collation', attcollation::int8) FROM key ORDER BY place),
    'partitions', ARRAY(
      SELECT json_build_object('oid', m.oid::int8, 'version', m.relfilenode || attachments) FROM members m WHERE m.oid <> root.oid)
  ) AS identity,
  json_build_object(
    'file', relfilenode::int8,
    'key_index', coalesce((SELECT indexrelid::int8 FROM pg_index WHERE indrelid = root.oid AND indisprimary), 0),
    'columns', ARRAY(
      SELECT json_build_object(
        'number', attnum,
        'transaction', (SELECT xmin::text::int8 FROM pg_attribute WHERE (attrelid, attnum) = (a.attrelid, a.attnum)),
        'labels', ARRAY(
          SELECT hashtextextended(enumlabel::text, e.oid::int8) FROM pg_enum e, pg_type t
          WHERE t.oid = atttypid AND enumtypid = ANY (ARRAY[t.oid, typelem, typbasetype])))
      FROM attributes a)
  ) AS versions,
  ARRAY(
    SELECT format_type(atttypid, atttypmod) || CASE attcollation WHEN 0 THEN '' ELSE ' COLLATE ' || attcollation::regcollation END
    FROM key ORDER BY place) AS key_types,
  ARRAY(SELECT opcnamespace::regnamespace FROM key) AS operator_schemas,
  ARRAY(SELECT attname FROM attributes WHERE attgenerated = 's') AS stored_generated,
  ARRAY(SELECT attname FROM attributes WHERE attgenerated = 'v') AS virtual_generated,
  ARRAY(SELECT oid::regclass FROM members WHERE relreplident <> 'f') AS without_full_identity,
  ARRAY(SELECT oid::regclass FROM members WHERE relreplident NOT IN ('d', 'f')) AS without_key_identity,
  ARRAY(SELECT oid::regclass FROM members WHERE relpersistence <> 'p') AS unlogged,
  EXISTS (SELECT FROM members WHERE relfilenode <> pg_relation_filenode(oid)) AS is_rewritten,
  ARRAY(
    SELECT json_build_array(nspname, c.relname)
    FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE inhparent = root.oid AND NOT c.relispartition AND c.relpersistence <> 't' ORDER BY nspname, c.relname) AS children,
  relkind = 'p' AS is_partitioned,
  pg_has_role(relowner, 'USAGE') AND has_database_privilege(current_database(), 'CREATE') AS may_publish,
  has_table_privilege(oid, 'SELECT') AND NOT row_security_active(oid) AS may_select,
  current_setting('server_version_num')::int / 10000 AS server_version
FROM root
