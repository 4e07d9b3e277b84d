SELECT pg_catalog.format(
    ' SELECT setval(%1$L, last_value, is_called) FROM %2$s WHERE (%3$slast_value, is_called) > (SELECT %3$slast_value, is_called FROM %1$s);',
    s.target, s.origin, CASE WHEN q.seqincrement < 0 THEN '-' END
) AS statement
FROM pg_catalog.pg_attribute AS a
JOIN pg_catalog.pg_attribute AS b ON b.attrelid = {to} AND b.attname = a.attname,
LATERAL (
    SELECT pg_catalog.pg_get_serial_sequence(a.attrelid::pg_catalog.regclass::text, a.attname) AS origin,
           pg_catalog.pg_get_serial_sequence(b.attrelid::pg_catalog.regclass::text, b.attname) AS target
    OFFSET 0
) AS s
JOIN pg_catalog.pg_sequence AS q ON q.seqrelid = s.target::pg_catalog.regclass
WHERE a.attrelid = {from} AND a.attnum > 0 AND NOT a.attisdropped AND s.origin <> s.target
ORDER BY a.attnum
