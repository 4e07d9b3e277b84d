-- Selects the transactions of slot $1, up to $2, that have rewritten one of the tables with the schemas $3 and the
-- names $4, each with the table's index. The rows of a rewrite look like insertions, but are only printed on request.
SELECT line.xid::text::int8 AS xid, wanted.number - 1 AS place
FROM (VALUES ('on', 1), ('off', -1)) AS pass (has_rewrites, weight)
CROSS JOIN pg_catalog.pg_logical_slot_peek_changes(
    $1::text::name, $2::text::pg_lsn, NULL, 'skip-empty-xacts', 'on', 'include-rewrites', pass.has_rewrites
) AS line
JOIN ROWS FROM (pg_catalog.unnest($3::text[]), pg_catalog.unnest($4::text[])) WITH ORDINALITY AS wanted (schema, name, number)
    ON pg_catalog.format('%I.%I', wanted.schema, wanted.name) = substring(left(line.data, 400) FROM '^table (.*?): INSERT:')
GROUP BY 1, 2
HAVING sum(pass.weight) > 0
