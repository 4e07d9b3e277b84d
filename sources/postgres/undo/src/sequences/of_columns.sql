SELECT DISTINCT ON (s.seqrelid, a.attname)
       s.seqrelid AS oid,
       a.attname::text AS column_name,
       s.seqrelid::regclass::text AS name,
       s.seqincrement AS increment,
       s.seqstart AS first_value,
       CASE WHEN s.seqincrement > 0 THEN least(s.seqmax, t.largest) ELSE greatest(s.seqmin, -t.largest) END AS end_value,
       has_sequence_privilege(s.seqrelid, 'SELECT, USAGE') AS may_read,
       has_sequence_privilege(s.seqrelid, 'USAGE, UPDATE') AS may_take,
       has_sequence_privilege(s.seqrelid, 'UPDATE') AS may_set
FROM (
    -- The sequences of serial and identity columns.
    SELECT objid, refobjid, refobjsubid
    FROM pg_depend
    WHERE classid = 'pg_class'::regclass AND refclassid = classid AND refobjid = ANY ($1) AND deptype IN ('a', 'i')
    UNION
    -- The sequences whose next value is a column's default.
    SELECT refobjid, adrelid, adnum
    FROM pg_attrdef d
    JOIN pg_depend ON classid = d.tableoid AND objid = d.oid AND refclassid = 'pg_class'::regclass
    WHERE adrelid = ANY ($1) AND pg_get_expr(adbin, adrelid) LIKE 'nextval(%::regclass)'
) AS used (sequence, relation, attnum)
JOIN pg_sequence s ON s.seqrelid = used.sequence
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (used.relation, used.attnum)
JOIN (VALUES ('int2'::regtype, 32767), ('int4', 2147483647), ('int8', 9223372036854775807)) AS t (type, largest)
    ON t.type = a.atttypid
WHERE NOT s.seqcycle
