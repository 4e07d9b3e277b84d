SELECT pg_catalog.format(' SELECT setval(%L, last_value, is_called) FROM %s;', s.new, s.old) AS statement
FROM pg_catalog.pg_attribute AS a
JOIN pg_catalog.pg_attribute AS b ON b.attrelid = {restored} AND b.attname = a.attname,
LATERAL (
    SELECT pg_catalog.pg_get_serial_sequence(a.attrelid::pg_catalog.regclass::text, a.attname) AS old,
           pg_catalog.pg_get_serial_sequence(b.attrelid::pg_catalog.regclass::text, b.attname) AS new
    OFFSET 0
) AS s
WHERE a.attrelid = {living} AND a.attnum > 0 AND NOT a.attisdropped AND s.old <> s.new
ORDER BY a.attnum
