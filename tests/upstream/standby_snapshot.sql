-- A snapshot that a hot standby has exported loses its open transactions, if one of them has more than 64
-- subtransactions. Its importer then hides committed rows on that standby for good.
--
-- ExportSnapshot() omits `subxip` from an overflowed snapshot. A snapshot that was taken during recovery keeps
-- all open transactions there, also the top-level ones. So the importer takes such a transaction for ended,
-- finds no commit for it, and sets HEAP_XMIN_INVALID on its rows.
--
-- This damages the standby. Use a throw-away primary, a streaming standby of it, and a superuser:
--
--   psql -X "host=127.0.0.1 port=5432 dbname=postgres user=postgres" \
--        -v standby="host=127.0.0.1 port=5433 dbname=postgres user=postgres" -f standby_snapshot.sql
--
-- Both counts at the end should be 100. An affected release shows 0 on the standby.
\set ON_ERROR_STOP on
CREATE EXTENSION IF NOT EXISTS dblink;
CREATE TABLE orders (id int) WITH (autovacuum_enabled = off);
SELECT format('host=127.0.0.1 port=%s dbname=%s user=%s', current_setting('port'), current_database(), current_user) AS primary \gset
SELECT dblink_connect('writer', :'primary'), dblink_connect('exporter', :'standby'), dblink_connect('importer', :'standby');

CREATE PROCEDURE wait_for_replay() LANGUAGE plpgsql AS $$
DECLARE
    flushed pg_lsn := pg_current_wal_flush_lsn();
BEGIN
    WHILE (SELECT lsn < flushed FROM dblink('importer', 'SELECT pg_last_wal_replay_lsn()') AS t (lsn pg_lsn)) LOOP
        PERFORM pg_sleep(0.05);
    END LOOP;
END $$;

-- 1. On the primary, a transaction inserts 100 rows in 100 subtransactions, and stays open.
SELECT dblink_exec('writer', 'BEGIN');
SELECT dblink_exec('writer', $q$ DO $$ BEGIN FOR n IN 1..100 LOOP
    BEGIN INSERT INTO orders VALUES (n); EXCEPTION WHEN unique_violation THEN NULL; END;
END LOOP; END $$ $q$);

-- 2. A later transaction commits, so that the open one lies below the snapshot's xmax.
CREATE TABLE later ();
CALL wait_for_replay();

-- 3. On the standby, one session exports a snapshot, and another one reads the table under it.
SELECT dblink_exec('exporter', 'BEGIN ISOLATION LEVEL REPEATABLE READ');
SELECT id AS snapshot FROM dblink('exporter', 'SELECT pg_export_snapshot()') AS t (id text) \gset
SELECT dblink_exec('importer', format('BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT %L', :'snapshot'));
SELECT * FROM dblink('importer', 'SELECT count(*) FROM orders') AS t (before_the_commit bigint);
SELECT dblink_exec('importer', 'COMMIT'), dblink_exec('exporter', 'COMMIT');

-- 4. The open transaction commits.
SELECT dblink_exec('writer', 'COMMIT');
CALL wait_for_replay();
SELECT (SELECT count(*) FROM orders) AS on_the_primary, on_the_standby
FROM dblink('importer', 'SELECT count(*) FROM orders') AS t (on_the_standby bigint);
