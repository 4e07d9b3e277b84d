-- For each foreign key that the live table $1 has and its copy $2 lacks: the statements that move the key, once
-- the copy has taken the table's name, and the table is called $3.
WITH foreign_key AS (
    SELECT conrelid, conname, convalidated, definition,
           pg_catalog.split_part(definition, ' REFERENCES ', 1) AS own_columns
    FROM pg_catalog.pg_constraint, pg_catalog.pg_get_constraintdef(oid) AS definition
    WHERE contype = 'f' AND conparentid = 0
      AND conrelid IN (pg_catalog.to_regclass($1), pg_catalog.to_regclass($2))
)
SELECT pg_catalog.format(
           'ALTER TABLE %1$I.%2$I ADD CONSTRAINT %4$I %5$s%6$s; ALTER TABLE %1$I.%3$I DROP CONSTRAINT %4$I;',
           n.nspname, c.relname, $3::pg_catalog.text, k.conname, k.definition,
           -- Before version 18, a partitioned table cannot have a foreign key that is not valid.
           CASE WHEN k.convalidated AND c.relkind = 'r' THEN ' NOT VALID' END
       ) AS statements
FROM foreign_key AS k
JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.oid = pg_catalog.to_regclass($1)
  AND k.own_columns NOT IN (SELECT own_columns FROM foreign_key WHERE conrelid <> c.oid)
ORDER BY k.conname
