//! A customer asks for a project long after deleting it: it has worked on, and there was a deploy.

use holdfast_postgres_testing::connect;
use holdfast_tests::assert_ends;

use super::Teams;

const SAAS: &str = "
CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL);
CREATE TABLE api_tokens (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts, token text);
CREATE TABLE payments (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE projects (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts, name text NOT NULL UNIQUE);
CREATE TABLE tasks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects);
CREATE TABLE notes (id int PRIMARY KEY, task_id int NOT NULL REFERENCES tasks ON DELETE CASCADE);
CREATE TABLE projects_tags (project_id int NOT NULL, tag text);
CREATE TABLE invoices (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts, project_id int REFERENCES projects);
CREATE TABLE usages (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE scheduled_emails (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE users (id int PRIMARY KEY);
CREATE TABLE memberships (account_id int REFERENCES accounts, user_id int REFERENCES users, PRIMARY KEY (account_id, user_id));
CREATE TABLE audits (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts); CREATE TABLE jobs (id int PRIMARY KEY);
INSERT INTO accounts VALUES (1, 0), (2, 0);
INSERT INTO usages VALUES (1, 1); INSERT INTO scheduled_emails VALUES (1, 1);
INSERT INTO users VALUES (1); INSERT INTO memberships VALUES (1, 1);
INSERT INTO api_tokens VALUES (1, 1, 'leaked');
INSERT INTO projects VALUES (1, 1, 'Website'), (2, 2, 'Theirs');
INSERT INTO tasks VALUES (1, 1), (2, 1), (3, 2), (4, 2), (5, 2);
INSERT INTO notes SELECT n, 1 + n % 3 FROM generate_series(1, 30) n;
INSERT INTO projects_tags VALUES (1, 'a'), (2, 'b');
INSERT INTO invoices VALUES (1, 1, 1)";

#[tokio::test]
async fn only_the_deletion_is_undone() {
    let teams = Teams::begin(SAAS).await;
    let shop = &teams.shop;
    teams.commit(
        "UPDATE invoices SET project_id = NULL
        DELETE FROM tasks WHERE id = 1
        DELETE FROM tasks WHERE id = 2
        DELETE FROM projects_tags WHERE project_id = 1; DELETE FROM projects WHERE id = 1; INSERT INTO audits VALUES (1, 1); INSERT INTO jobs VALUES (1)
        DELETE FROM tasks WHERE id = 3",
    );
    teams.commit(
        "DELETE FROM api_tokens
        DELETE FROM memberships
        DELETE FROM scheduled_emails
        DELETE FROM usages; INSERT INTO payments VALUES (1, 1); UPDATE accounts SET balance = 5
        INSERT INTO projects VALUES (3, 1, 'Website')
        ALTER TABLE tasks ADD priority int NOT NULL DEFAULT 3",
    );

    let listed = shop.types("holdfast changes ./c --for accounts=1");
    let lines: Vec<Vec<&str>> = listed
        .stdout
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(lines.len(), 2, "{listed:?}");
    assert_eq!(
        lines[1][2..],
        ["public.projects", "Website", "(id=1)", "22", "3"]
    );

    let options = "--for accounts=1 --since '1 day ago'";
    let refused = teams.undo(options);
    assert_ends(&refused, 4, "and 23 dependent rows");
    assert!(
        refused
            .stdout
            .lines()
            .nth(2)
            .is_some_and(|line| line.contains("projects_name_key")),
        "{refused:?}"
    );
    assert!(!refused.stdout.contains("is gone"), "{refused:?}");

    teams.commit("UPDATE projects SET name = 'New website' WHERE id = 3");
    let undone = teams.undo(options);
    for words in [
        "the period begins at",
        "keeps the writes of 6 other transactions",
    ] {
        assert_ends(&undone, 0, words);
    }
    let state = "SELECT (SELECT string_agg(name, ' ' ORDER BY id) FROM projects), (SELECT sum(id * priority) FROM tasks),
        (SELECT count(*) FROM notes), (SELECT count(*) FROM projects_tags), (SELECT project_id FROM invoices),
        (SELECT count(*) FROM api_tokens), (SELECT count(*) FROM payments), (SELECT sum(balance) FROM accounts),
        (SELECT count(*) FROM audits), EXISTS (SELECT FROM usages UNION SELECT FROM scheduled_emails UNION SELECT FROM memberships)";
    assert_eq!(
        shop.sql(state),
        "Website Theirs New website|36|20|2|1|0|1|10|1|f"
    );
    assert_ends(&teams.undo(options), 0, "nothing to undo");

    // The first deletion is over, and the second has come with a refund.
    teams.commit("DELETE FROM projects WHERE id = 3; INSERT INTO audits VALUES (2, 1)
        DELETE FROM tasks WHERE id = 1; INSERT INTO payments VALUES (2, 1); UPDATE accounts SET balance = 9 WHERE id = 1");
    let listed = shop.types("holdfast changes ./c --for accounts=1");
    assert!(listed.stdout.contains("New website"), "{listed:?}");
    assert_ends(&teams.undo(options), 4, "public.payments would keep 1 row");
    teams
        .undo(&format!("{options} --exclude-table accounts"))
        .assert_ok();
    assert_eq!(
        shop.sql(state),
        "Website Theirs New website|36|20|2|1|0|2|14|2|f"
    );
}

#[tokio::test]
async fn a_plan_says_how_to_pass_over_an_earlier_deletion_of_an_unknown_owner() {
    let teams = Teams::begin(SAAS).await;
    // The log lacks the rows from a rewrite to the next complete point, which cannot fall into all of these gaps.
    for table in ["usages", "scheduled_emails", "payments"] {
        teams.shop.sql(&format!(
            "INSERT INTO {table} VALUES (2, 2); BEGIN; ALTER TABLE {table} ALTER id TYPE int8; COMMIT;
            DELETE FROM {table} WHERE id = 2"
        ));
    }
    teams.commit("DELETE FROM tasks WHERE id = 1");
    let server = teams.shop.server.dsn_as("app", "shop");
    let planning = format!("holdfast undo ./c --to {server} --for accounts=1 --since '1 day ago'");
    let plan = teams.shop.types(&planning);
    let printed = format!("{}{}", plan.stdout, plan.stderr);
    let (_, rest) = printed.split_once("begin the period at ").expect(&printed);
    let since = rest.lines().next().expect("a time");

    let undone = teams.undo(&format!("--for accounts=1 --since '{since}'"));
    undone.assert_ok();
    assert!(!format!("{undone:?}").contains("begin the period at"));
    assert_eq!(teams.shop.sql("SELECT count(*) FROM notes"), "30");
}

const MEMBERS: &str = "
CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE accounts (id int PRIMARY KEY); CREATE TABLE users (id int PRIMARY KEY);
CREATE TABLE memberships (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts, user_id int NOT NULL REFERENCES users,
    role text, deleted_at timestamptz, status text);
CREATE TABLE projects (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE project_members (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects ON DELETE CASCADE,
    user_id int NOT NULL REFERENCES users);
CREATE TABLE member_roles (id int PRIMARY KEY, member_id int NOT NULL REFERENCES project_members ON DELETE CASCADE);
CREATE TABLE shifts (id int PRIMARY KEY, member_id int NOT NULL REFERENCES project_members ON DELETE CASCADE);
CREATE TABLE api_tokens (project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, created_by int REFERENCES users);
INSERT INTO accounts VALUES (1); INSERT INTO users SELECT generate_series(1, 6);
INSERT INTO memberships SELECT n, 1, n FROM generate_series(1, 6) n WHERE n <> 5;
INSERT INTO projects VALUES (1, 1), (2, 1), (3, 1);
INSERT INTO project_members SELECT 10 * p + n, p, n FROM generate_series(1, 3) p, generate_series(1, 6) n;
INSERT INTO api_tokens VALUES (1, 1), (1, 2);
INSERT INTO member_roles SELECT id, id FROM project_members; INSERT INTO shifts VALUES (1, 32)";

/// User 1 gets another role, 2, 3 and 6 leave, 4 leaves and returns, and 5 is a guest.
#[tokio::test]
async fn a_project_comes_back_without_those_who_have_left() {
    let teams = Teams::begin(MEMBERS).await;
    let first = teams.commit("DELETE FROM projects WHERE id = 1");
    let others = teams.commit("DELETE FROM projects");
    teams.commit(
        "UPDATE memberships SET role = 'admin' WHERE id = 1
        DELETE FROM memberships WHERE id IN (2, 4)
        UPDATE memberships SET deleted_at = now() WHERE id = 3
        UPDATE memberships SET status = 'REMOVED' WHERE id = 6
        INSERT INTO memberships VALUES (9, 1, 4)",
    );
    let list_members = |project: u32| {
        teams.shop.sql(&format!(
            "SELECT string_agg(user_id::text, ' ' ORDER BY user_id), count(r) FROM project_members m
            LEFT JOIN member_roles r ON member_id = m.id WHERE project_id = {project}"
        ))
    };

    let undone = teams.undo(&format!("--for accounts=1 {first}"));
    assert_ends(&undone, 0, "3 rows of public.project_members would give");
    assert_eq!(list_members(1), "1 4 5|3");
    assert_eq!(teams.shop.sql("SELECT created_by FROM api_tokens"), "1");
    teams
        .undo(&format!("--for projects=2 {others}"))
        .assert_ok();
    assert_eq!(list_members(2), "1 4 5|3");

    // A shift needs the membership of user 2.
    let third = format!("--for projects=3 {others}");
    assert_ends(
        &teams.undo(&third),
        4,
        "other rows cannot come back without",
    );
    teams
        .undo(&format!("{third} --accept rows:public.project_members"))
        .assert_ok();
    assert_eq!(list_members(3), "1 2 4 5|4");
}

const PRISMA: &str = r#"
CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE schema_migrations (version text PRIMARY KEY); CREATE TABLE accounts (id int PRIMARY KEY);
CREATE TABLE users (id int PRIMARY KEY, password text, current_account_id int);
CREATE TABLE memberships (account_id int NOT NULL REFERENCES accounts, user_id int NOT NULL REFERENCES users ON DELETE CASCADE);
CREATE TABLE api_tokens (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE projects (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
CREATE TABLE watchers (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects, user_id int NOT NULL REFERENCES users);
CREATE TABLE account_users (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts, user_id int NOT NULL REFERENCES users);
CREATE TABLE project_members (project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, user_id int NOT NULL REFERENCES users);
CREATE TABLE project_shares (project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, user_id int NOT NULL REFERENCES users);
CREATE TABLE "Task" (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, author_id int REFERENCES users,
    reviewer_id int REFERENCES users ON DELETE SET NULL, assignee_id int REFERENCES account_users ON DELETE SET NULL);
INSERT INTO accounts VALUES (1); INSERT INTO users SELECT n, 'hash' FROM generate_series(1, 5) n;
INSERT INTO memberships SELECT 1, n FROM generate_series(1, 4) n; INSERT INTO api_tokens VALUES (1, 1);
INSERT INTO projects VALUES (1, 1), (2, 1), (3, 1); INSERT INTO watchers VALUES (1, 2, 2); INSERT INTO account_users VALUES (1, 1, 2);
INSERT INTO project_members VALUES (1, 1), (1, 3); INSERT INTO project_shares VALUES (1, 1), (1, 3);
INSERT INTO "Task" SELECT n, 1, 1, 1 + n % 2 * 2, 1 FROM generate_series(1, 20) n; INSERT INTO "Task" VALUES (21, 3, 4)"#;

/// User 2 is removed, 3 and 4 close their accounts, and 5 was nobody's. A deploy and an open transaction follow.
#[tokio::test]
async fn an_undo_beside_ordinary_work_lets_nobody_back_in() {
    let teams = Teams::begin(PRISMA).await;
    let shop = &teams.shop;
    let open = connect(&shop.server, "shop").await;
    let beginning = open.batch_execute("BEGIN; UPDATE users SET password = 'new' WHERE id = 1");
    beginning.await.expect("an open transaction");
    teams.commit(
        "DELETE FROM projects WHERE id = 1; DELETE FROM api_tokens
        DELETE FROM watchers; DELETE FROM account_users; DELETE FROM memberships WHERE user_id = 2
        DELETE FROM users WHERE id IN (3, 5)",
    );
    let listed = shop.types("holdfast changes ./c --for accounts=1");
    assert_ends(&listed, 0, "public.projects");
    assert!(!listed.stdout.contains("watchers"), "{listed:?}");
    assert_ends(
        &shop.types("holdfast changes ./c --table Task"),
        0,
        "public.Task",
    );
    assert_ends(
        &shop.types("holdfast changes ./c --table tsak"),
        0,
        "no table",
    );
    open.batch_execute("COMMIT").await.expect("a commit");
    teams.commit(
        "ALTER TABLE projects ADD color text
        INSERT INTO schema_migrations VALUES ('2')",
    );

    let options = "--for accounts=1 --since '1 day ago'";
    let server = shop.server.dsn_as("app", "shop");
    let plan = format!("holdfast undo ./c --to {server} {options} --exclude-table project_members");
    assert_ends(
        &shop.types(&plan),
        0,
        "1 row of public.project_shares would give",
    );
    teams.undo(options).assert_ok();
    let state = r#"SELECT (SELECT (count(*), sum(reviewer_id), count(assignee_id)) FROM "Task"), (SELECT sum(id) FROM users), (SELECT sum(user_id) FROM memberships),
        (SELECT sum(user_id) FROM project_members), (SELECT sum(user_id) FROM project_shares),
        EXISTS (SELECT FROM api_tokens UNION SELECT FROM watchers UNION SELECT FROM account_users)"#;
    assert_eq!(shop.sql(state), "(21,10,0)|7|5|1|1|f");

    teams.commit(
        "DELETE FROM projects WHERE id = 3
        DELETE FROM users WHERE id = 4",
    );
    assert_ends(&teams.undo(options), 4, "1 deleted account of public.users");
}
