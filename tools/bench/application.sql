-- A database that is shaped like an application's: random keys, foreign keys, many indexes, partitions and small tables.
-- The variable `tasks` gives the size. Each of 1,000 organisations has an equal share.
CREATE FUNCTION pg_temp.id(kind text, n bigint) RETURNS uuid LANGUAGE sql IMMUTABLE RETURN md5(kind || n)::uuid;
CREATE FUNCTION pg_temp.moment(n bigint) RETURNS timestamptz LANGUAGE sql IMMUTABLE
  RETURN to_timestamp(1767225600 + n * 7919 % (365 * 86400));

CREATE TABLE organizations AS SELECT pg_temp.id('o', n) AS id, 'Company ' || n AS name FROM generate_series(0, 999) AS n;
CREATE TABLE users AS SELECT pg_temp.id('u', n) AS id, pg_temp.id('o', n % 1000) AS organization_id,
  'user' || n || '@example.com' AS email, 'User ' || n AS name FROM generate_series(0, :tasks / 20 - 1) AS n;
CREATE TABLE projects AS SELECT pg_temp.id('p', n) AS id, pg_temp.id('o', n % 1000) AS organization_id,
  'Project ' || n AS name FROM generate_series(0, 9999) AS n;
CREATE TABLE tasks AS SELECT pg_temp.id('t', n) AS id, pg_temp.id('p', n % 10000) AS project_id,
  pg_temp.id('u', n % (:tasks / 20)) AS user_id, ('{open,started,done}'::text[])[1 + n % 3] AS state,
  'Task ' || md5(n::text) AS title, jsonb_build_object('priority', n % 5, 'label', 'label ' || n % 300) AS details,
  pg_temp.moment(n) AS created_at FROM generate_series(0, :tasks - 1) AS n;
CREATE TABLE comments AS SELECT pg_temp.id('c', n) AS id, pg_temp.id('t', n / 2) AS task_id,
  repeat(md5(n::text) || ' ', 1 + n % 5) AS body, pg_temp.moment(n) AS created_at
  FROM generate_series(0, 2 * :tasks - 1) AS n;

CREATE TABLE events (id uuid, organization_id uuid NOT NULL, kind text NOT NULL, created_at timestamptz)
  PARTITION BY RANGE (created_at);
SELECT format('CREATE TABLE events_%s PARTITION OF events FOR VALUES FROM (%L) TO (%L)',
    to_char(month, 'YYYY_MM'), month, month + interval '1 month')
  FROM generate_series(timestamptz '2025-12-01', '2026-12-01', '1 month') AS month \gexec
INSERT INTO events SELECT pg_temp.id('e', n), pg_temp.id('o', n % 1000), 'kind ' || n % 20, pg_temp.moment(n)
  FROM generate_series(0, :tasks - 1) AS n;

SELECT format('CREATE TABLE setting_%s (id serial PRIMARY KEY, name text UNIQUE)', n),
    format('INSERT INTO setting_%s (name) SELECT md5(n::text) FROM generate_series(1, 50) AS n', n)
  FROM generate_series(1, 120) AS n \gexec

ALTER TABLE organizations ADD PRIMARY KEY (id);
ALTER TABLE users ADD PRIMARY KEY (id), ADD UNIQUE (email),
  ADD FOREIGN KEY (organization_id) REFERENCES organizations ON DELETE CASCADE;
ALTER TABLE projects ADD PRIMARY KEY (id), ADD FOREIGN KEY (organization_id) REFERENCES organizations ON DELETE CASCADE;
ALTER TABLE tasks ADD PRIMARY KEY (id), ADD FOREIGN KEY (project_id) REFERENCES projects ON DELETE CASCADE,
  ADD FOREIGN KEY (user_id) REFERENCES users ON DELETE CASCADE;
ALTER TABLE comments ADD PRIMARY KEY (id), ADD FOREIGN KEY (task_id) REFERENCES tasks ON DELETE CASCADE;
ALTER TABLE events ADD PRIMARY KEY (id, created_at),
  ADD FOREIGN KEY (organization_id) REFERENCES organizations ON DELETE CASCADE;
CREATE INDEX ON users (organization_id);
CREATE INDEX ON projects (organization_id);
CREATE INDEX ON tasks (project_id, state);
CREATE INDEX ON tasks (user_id);
CREATE INDEX ON tasks USING gin (details);
CREATE INDEX ON comments (task_id);
CREATE INDEX ON events (organization_id, created_at);
VACUUM ANALYZE;
CHECKPOINT;
