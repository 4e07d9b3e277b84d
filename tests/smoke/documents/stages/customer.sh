export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
commit "
  CREATE TABLE countries (id int PRIMARY KEY, name text);
  INSERT INTO countries SELECT n, 'country ' || n FROM generate_series(0, 9) n;
  CREATE TABLE organizations (id int PRIMARY KEY, country_id int NOT NULL REFERENCES countries);
  INSERT INTO organizations SELECT n, n % 10 FROM generate_series(0, 99) n;
  CREATE TABLE projects (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, title text);
  INSERT INTO projects SELECT n, n % 100, 'project ' || n FROM generate_series(0, 199) n;
  CREATE TABLE tasks (id int PRIMARY KEY, project_id int NOT NULL, title text);
  INSERT INTO tasks SELECT n, n % 200, 'task ' || n FROM generate_series(0, 1999) n"
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never --no-encryption

delete_projects() {
  wait_until holdfast point add whole
  remember_time
  commit "DELETE FROM tasks WHERE project_id = 42"
  commit "DELETE FROM projects WHERE id = 42"
  commit "UPDATE tasks SET title = 'done' WHERE id = 142"
  wait_until holdfast point add deleted
}

expect_projects() { says shop "SELECT count(*), count(*) FILTER (WHERE title = 'done') FROM tasks" "2000|1"; }

expect_copy() { PGPORT=$DB9_PORT says acme "SELECT count(*) FROM tasks" 20; }

add_notes() {
  commit "CREATE TABLE notes (id int PRIMARY KEY, tenant int); INSERT INTO notes VALUES (1, 42), (2, 57)"
  wait_until holdfast point add noted
}
