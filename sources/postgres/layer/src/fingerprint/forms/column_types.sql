SELECT c.place AS table_index,
       c.number AS attnum,
       a.atttypid AS type_oid
FROM (VALUES {columns}) AS c(place, number, name)
JOIN pg_catalog.unnest(ARRAY[{tables}]::pg_catalog.regclass[]) WITH ORDINALITY AS t(oid, next)
  ON t.next = c.place + 1
JOIN pg_catalog.pg_attribute AS a ON a.attrelid = t.oid AND a.attname = c.name::pg_catalog.name
WHERE a.attnum > 0 AND NOT a.attisdropped
