SELECT d.datname AS name,
       pg_get_userbyid(d.datdba) AS owner,
       pg_encoding_to_char(d.encoding) AS encoding,
       d.datcollate AS lc_collate,
       d.datctype AS lc_ctype,
       {provider} AS locale_provider,
       {locale} AS locale,
       {icu_rules} AS icu_rules,
       {collation_version} AS collation_version,
       t.spcname AS tablespace,
       d.datallowconn AS allow_connections,
       d.datconnlimit AS connection_limit,
       d.datistemplate AS is_template,
       CASE getdatabaseencoding()
           WHEN 'SQL_ASCII' THEN encode(convert_to(shobj_description(d.oid, 'pg_database'), 'SQL_ASCII'), 'hex')
           ELSE shobj_description(d.oid, 'pg_database')
       END AS comment,
       {grants} AS grants,
       {search_path} AS search_path,
       EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'public') AS has_public,
       EXISTS (
           SELECT FROM pg_catalog.pg_description AS c
           JOIN pg_catalog.pg_namespace AS n ON n.oid = c.objoid
           WHERE c.classoid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND n.nspname = 'public'
       ) AS has_public_comment
FROM pg_catalog.pg_database AS d
JOIN pg_catalog.pg_tablespace AS t ON t.oid = d.dattablespace
WHERE d.datname = current_database()
