SELECT count(*)::float8 * current_setting('block_size')::int / pg_relation_size('events')
FROM pg_buffercache
WHERE reldatabase = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND relfilenode = pg_relation_filenode('events')
  AND relforknumber = 0
