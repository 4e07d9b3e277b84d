SELECT s.seqrelid::regclass::text AS name,
       CASE WHEN s.seqincrement > 0 THEN max(stored.value) ELSE min(stored.value) END AS stored_value
FROM unnest($1::oid[], $2::int8[]) AS stored (sequence, value)
JOIN pg_sequence s ON s.seqrelid = stored.sequence
WHERE NOT s.seqcycle
  AND NOT EXISTS (
      SELECT FROM pg_depend
      WHERE classid = 'pg_class'::regclass AND objid = s.seqrelid AND refclassid = classid AND deptype IN ('a', 'i'))
  AND NOT EXISTS (
      SELECT FROM pg_depend
      JOIN pg_attrdef d ON classid = d.tableoid AND objid = d.oid
      WHERE refclassid = 'pg_class'::regclass
        AND refobjid = s.seqrelid
        AND pg_get_expr(adbin, adrelid) LIKE 'nextval(%::regclass)')
  AND CASE WHEN has_sequence_privilege(s.seqrelid, 'SELECT, USAGE')
      THEN (stored.value::numeric - coalesce(pg_sequence_last_value(s.seqrelid), s.seqstart)) / s.seqincrement > 0
  END
GROUP BY s.seqrelid, s.seqincrement
ORDER BY 1
