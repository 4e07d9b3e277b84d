format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname) AS operator,
(SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END
 FROM pg_type
 WHERE oid = o.oprleft) AS left_cast,
(SELECT CASE typtype WHEN 'p' THEN '' ELSE '::' || format_type(oid, -1) END
 FROM pg_type
 WHERE oid = o.oprright) AS right_cast,
coalesce((SELECT ' COLLATE ' || co.collnamespace::regnamespace || '.' || quote_ident(co.collname)
          FROM pg_type
          WHERE oid = o.oprleft AND (typtype = 'p' OR typcollation <> 0)), '') AS collation
