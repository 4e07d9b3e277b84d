-- needs: pg_cron
CREATE EXTENSION pg_cron;
GRANT USAGE ON SCHEMA cron TO app;
CREATE SCHEMA maintenance AUTHORIZATION app;
CREATE TABLE maintenance.runs (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, job text NOT NULL, at timestamptz NOT NULL DEFAULT now());
INSERT INTO maintenance.runs (job, at) SELECT 'job ' || n % 3, timestamptz '2026-01-01' + n * interval '1 hour' FROM generate_series(1, 200) AS n;
CREATE FUNCTION maintenance.run(name text) RETURNS void LANGUAGE sql AS 'INSERT INTO maintenance.runs (job) VALUES (name)';
SELECT cron.schedule('yearly', '0 0 1 1 *', $$SELECT maintenance.run('yearly')$$);
SELECT cron.schedule('leap day', '30 4 29 2 *', 'VACUUM maintenance.runs');
-- A restore would give local jobs the port of their new server.
UPDATE cron.job SET nodename = 'elsewhere.invalid';
UPDATE cron.job SET active = false WHERE jobname = 'leap day';
