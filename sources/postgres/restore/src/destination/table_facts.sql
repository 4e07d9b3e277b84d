SELECT t.name AS name,
       pg_catalog.pg_table_size(c.oid) AS bytes,
       c.relkind IN ('p', 'I') AS is_partitioned,
       NOT c.relispartition AND EXISTS (SELECT FROM pg_catalog.pg_inherits AS i WHERE i.inhrelid = c.oid) AS is_heir
FROM pg_catalog.unnest(ARRAY[{names}]::text[]) AS t(name)
JOIN pg_catalog.pg_class AS c ON c.oid = pg_catalog.to_regclass(t.name)
