#!/usr/bin/env bash
# Times the undo and the copy of one customer in 1,000, and a whole restore. See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/customer.sh HOLDFAST [TASKS]
source "$(dirname "$0")/measure.sh"
tasks=${2:-4000000}

run_sql "CREATE TABLE organizations AS SELECT n AS id, 'name ' || n AS name FROM generate_series(0, 999) AS n;
  CREATE TABLE projects AS SELECT n AS id, n % 1000 AS organization_id FROM generate_series(0, 19999) AS n;
  CREATE TABLE tasks AS SELECT n AS id, n % 20000 AS project_id, repeat(md5(n::text), 6) AS title
    FROM generate_series(1, $tasks) AS n;
  CREATE TABLE comments AS SELECT n AS id, 1 + n / 2 AS task_id, repeat(md5(n::text), 3) AS body
    FROM generate_series(0, 2 * $tasks - 1) AS n;
  ALTER TABLE organizations ADD PRIMARY KEY (id);
  ALTER TABLE projects ADD PRIMARY KEY (id), ADD FOREIGN KEY (organization_id) REFERENCES organizations ON DELETE CASCADE;
  ALTER TABLE tasks ADD PRIMARY KEY (id), ADD FOREIGN KEY (project_id) REFERENCES projects ON DELETE CASCADE;
  ALTER TABLE comments ADD PRIMARY KEY (id), ADD FOREIGN KEY (task_id) REFERENCES tasks ON DELETE CASCADE;
  CREATE INDEX ON projects (organization_id);
  CREATE INDEX ON tasks (project_id);
  CREATE INDEX ON comments (task_id);
  VACUUM ANALYZE;
  CHECKPOINT"
echo "tables of $(run_sql "SELECT pg_size_pretty(pg_table_size('tasks') + pg_table_size('comments'))")"
echo "| command | time | own CPU | server CPU | memory | stored |"

start_follower

# Other customers write in the same period.
since=$(date -u +%FT%T.%NZ)
run_sql "DELETE FROM organizations WHERE id = 42; UPDATE tasks SET title = 'done' WHERE id % 401 = 0"
"$holdfast" point add deleted stored/followed >/dev/null 2>&1
measure 'undo of one customer' "$holdfast" undo stored/followed --for organizations=42 --kind all --since "$since" --to $shop --yes
[ "$(run_sql 'SELECT count(*) FROM comments')" = $((2 * tasks)) ]

stop_follower
measure_restore 'restore' stored/followed --as-of started
measure_restore 'copy of one customer' stored/followed --as-of started --for organizations=42
