//! A copy that can be given away: it has the customer's people, and nothing of others.

use holdfast_tests::{ShopServer, assert_ends};

/// Ann works for Acme, Bob for its rival, Cy for both, and Root for the operator. Each value of others has `zqx`.
const SAAS: &str = "
CREATE ROLE zqx_reporting; CREATE TYPE plan AS ENUM ('free', 'paid');
CREATE TABLE addresses (id int PRIMARY KEY, street text NOT NULL);
CREATE TABLE organizations (id int PRIMARY KEY, name varchar(20) NOT NULL UNIQUE, plan plan NOT NULL,
    address_id int NOT NULL REFERENCES addresses, api_key uuid NOT NULL UNIQUE, admin_notes text);
CREATE TABLE users (id int PRIMARY KEY, email text NOT NULL CHECK (email LIKE '%@%'), name text NOT NULL, is_admin bool NOT NULL,
    password_hash text NOT NULL, totp_secret text, settings jsonb NOT NULL, current_organization_id int);
CREATE UNIQUE INDEX ON users (lower(email));
CREATE TABLE memberships (organization_id int REFERENCES organizations, user_id int REFERENCES users, PRIMARY KEY (organization_id, user_id));
CREATE TABLE dashboards (id int PRIMARY KEY, user_id int NOT NULL REFERENCES users, title text);
CREATE TABLE widgets (id int PRIMARY KEY, board_id int NOT NULL REFERENCES dashboards);
CREATE TABLE access_tokens (id text PRIMARY KEY, user_id int NOT NULL REFERENCES users);
CREATE TABLE refresh_tokens (id text PRIMARY KEY, access_token_id text NOT NULL REFERENCES access_tokens);
CREATE TABLE templates (id int PRIMARY KEY, organization_id int REFERENCES organizations, created_by int REFERENCES users, name text);
CREATE TABLE audit_logs (id int PRIMARY KEY, organization_id int REFERENCES organizations, text text,
    user_id int REFERENCES users, ip_address text);
CREATE TABLE settings (organization_id int REFERENCES organizations, key text, value text, config jsonb NOT NULL DEFAULT '{}');
CREATE TABLE support_grants (organization_id int NOT NULL REFERENCES organizations, user_id int NOT NULL REFERENCES users, role text);
CREATE TABLE comments (subject_type text, subject_id int, user_id int NOT NULL REFERENCES users, payload text);
CREATE TABLE project_history (history_id int PRIMARY KEY, history_type text, project_id int NOT NULL);
CREATE TABLE admin_comments (organization_id int NOT NULL REFERENCES organizations, body text);
CREATE TABLE projects (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, name text);
CREATE TABLE notes (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, author_id int REFERENCES users,
    is_internal bool, visibility text, body text);
CREATE TABLE attachments (id int PRIMARY KEY, note_id int NOT NULL REFERENCES notes, file text);
CREATE TABLE old_projects (closed date) INHERITS (projects);
CREATE TABLE tasks (id int PRIMARY KEY, project_id int NOT NULL, assignee_id int REFERENCES users, author_id int NOT NULL REFERENCES users);
CREATE TABLE orders (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, supplier int REFERENCES organizations,
    CHECK (supplier IS NOT NULL));
CREATE TABLE tickets (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, \"staffNotes\" text);
CREATE TABLE replies_20270110 (id int PRIMARY KEY, ticket_id int NOT NULL REFERENCES tickets, is_private bool, public bool, body text);
CREATE TABLE ticket_notes (ticket_id int NOT NULL REFERENCES tickets, body text);
CREATE TABLE versions (id int PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations, object text);
CREATE TABLE email_logs (organization_id int NOT NULL REFERENCES organizations, body text, webhook_url text);
GRANT SELECT ON users TO zqx_reporting;
INSERT INTO addresses VALUES (1, 'Main Street'), (2, 'zqx Street');
INSERT INTO organizations VALUES (1, 'Acme', 'paid', 1, md5('a')::uuid, 'zqx'), (2, 'zqx Rival', 'paid', 2, md5('b')::uuid, NULL);
INSERT INTO users VALUES (1, 'ann@acme.example', 'Ann', false, 'secret-hash', 'secret-totp', '{}', 1),
    (2, 'zqx@rival.example', 'zqx', false, 'zqx', 'zqx', '{\"zqx\": 1}', 2), (3, 'cy@both.example', 'Cy', false, 'zqx-hash', 'zqx', '{}', 2),
    (4, 'zqx@operator.example', 'zqx', true, 'zqx', 'zqx', '{}', NULL);
INSERT INTO memberships VALUES (1, 1), (2, 2), (1, 3), (2, 3);
INSERT INTO dashboards VALUES (1, 1, 'mine'), (2, 2, 'zqx'), (3, 3, 'about zqx');
INSERT INTO widgets VALUES (1, 1), (2, 2), (3, 3);
INSERT INTO access_tokens VALUES ('secret-access', 1), ('zqx-access', 2);
INSERT INTO refresh_tokens VALUES ('secret-refresh', 'secret-access'), ('zqx-refresh', 'zqx-access');
INSERT INTO templates VALUES (1, NULL, 4, 'welcome'), (2, 1, 1, 'own'), (3, 2, 2, 'zqx'), (4, NULL, 2, 'zqx');
INSERT INTO audit_logs VALUES (1, 1, 'own', 4, 'zqx'), (2, NULL, 'zqx', NULL, NULL);
INSERT INTO settings VALUES (NULL, 'smtp_password', 'zqx', '{}'), (NULL, 'theme', 'dark', '{\"secret_key\": \"zqx\"}'),
    (1, 'slack_token', 'secret-slack', '{}');
INSERT INTO support_grants VALUES (1, 4, 'support'); INSERT INTO admin_comments VALUES (1, 'zqx');
INSERT INTO projects VALUES (1, 1, 'web'), (2, 2, 'zqx');
INSERT INTO old_projects VALUES (3, 1, 'old'), (4, 2, 'zqx');
INSERT INTO tasks VALUES (1, 1, 2, 1), (2, 2, 1, 2), (3, 3, 3, 4), (4, 4, 2, 2);
INSERT INTO comments VALUES ('Project', 1, 1, '{\"Authorization\": \"secret-header\"}'), ('Project', 2, 2, 'zqx'), ('Project', 5, 1, 'zqx, deleted');
INSERT INTO notes VALUES (1, 1, 1, true, NULL, 'among us'), (2, 1, 4, false, 'public', 'a reply'), (3, 1, 4, true, NULL, 'zqx'),
    (4, 1, NULL, false, 'staff_only', 'zqx');
INSERT INTO attachments VALUES (1, 1, 'ours'), (3, 3, 'zqx');
INSERT INTO project_history VALUES (1, '+', 1), (2, '+', 2);
INSERT INTO tickets VALUES (1, 1, 'zqx'); INSERT INTO ticket_notes VALUES (1, 'zqx');
INSERT INTO replies_20270110 VALUES (1, 1, false, true, 'hello'), (2, 1, true, NULL, 'zqx'), (3, 1, NULL, false, 'zqx');
INSERT INTO versions VALUES (1, 1, 'name: Acme'), (2, 1, 'admin_notes: zqx');
INSERT INTO email_logs VALUES (1, 'https://shop.example/reset?token=secret-link', 'https://chat.example/secret-hook');
INSERT INTO orders VALUES (1, 1, 2), (2, 2, 1)";

fn list_ids(shop: &ShopServer, database: &str, table: &str) -> String {
    let sql = format!("SELECT string_agg(id::text, ' ' ORDER BY id) FROM {table}");
    shop.server.psql(database, &sql)
}

#[test]
fn a_copy_has_the_customers_people_and_nothing_of_others() {
    let shop = ShopServer::new(SAAS);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let read = |name| std::fs::read_to_string(shop.directory.path(name)).expect(name);

    let exported = shop.types("holdfast export ./c --for organizations=1 -o acme.dump");
    for words in [
        "1 of public.audit_logs",
        "1 by orders.supplier",
        "1 by dashboards.user_id",
        "1 by tasks.assignee_id",
        "public.users.totp_secret",
        "public.settings.config",
        "2 of public.notes",
        "public.organizations.admin_notes",
    ] {
        assert_ends(&exported, 0, words);
    }
    assert!(
        !format!("{exported:?}").contains("users.settings"),
        "{exported:?}"
    );
    shop.types(
        "test ! -e acme.dump.roles.sql && createdb --maintenance-db $SERVER/shop file \
         && pg_restore -e -d $SERVER/file acme.dump && pg_dump $SERVER/file > file.sql",
    )
    .assert_ok();
    let file = read("file.sql");
    assert!(!file.contains("zqx") && !file.contains("secret-"), "{file}");
    assert!(file.contains("theme\tdark"), "{file}");
    assert!(!file.contains(&shop.sql("SELECT md5('a')::uuid")), "{file}");
    for (table, ids) in [
        ("users WHERE name <> 'removed'", "1 3"),
        ("users WHERE name = 'removed' AND NOT is_admin", "4"),
        ("widgets", "1"),
        ("notes", "1 2"),
        ("attachments", "1"),
        ("replies_20270110", "1"),
        ("versions WHERE object IS NOT NULL", "1"),
        ("templates", "1 2"),
        ("projects", "1 3"),
        ("tasks", "1 3"),
        ("tasks WHERE assignee_id IS NULL", "1"),
        ("orders WHERE supplier = 2", "1"),
    ] {
        assert_eq!(list_ids(&shop, "file", table), ids, "{table}");
    }

    shop.types(
        "holdfast restore ./c --for organizations=1 --to $SERVER/acme && pg_dump -ax $SERVER/acme > acme.sql \
         && holdfast export ./c --for organizations=1 --keep-logins -o kept.sql",
    )
    .assert_ok();
    let restored = read("acme.sql");
    assert!(!restored.contains("zqx"), "{restored}");
    for secret in [
        "secret-hash",
        "secret-totp",
        "secret-access",
        "secret-refresh",
        "secret-slack",
    ] {
        assert!(
            restored.contains(secret) && read("kept.sql").contains(secret),
            "{secret}"
        );
    }
}

#[test]
fn a_key_that_names_a_stranger_stops_the_copy() {
    let shop = ShopServer::new(
        "CREATE TABLE shops (id int PRIMARY KEY); CREATE TABLE users (email text PRIMARY KEY);
        CREATE TABLE notes (shop_id int NOT NULL REFERENCES shops, author text NOT NULL REFERENCES users);
        INSERT INTO shops VALUES (1); INSERT INTO users VALUES ('bob@rival.example'); INSERT INTO notes VALUES (1, 'bob@rival.example')",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let export = "holdfast export ./c --for shops=1";
    for more in ["--dry-run", "-o one.dump"] {
        assert_ends(
            &shop.types(&format!("{export} {more}")),
            4,
            "public.users.email",
        );
    }
    let member =
        format!("test ! -e one.dump && {export} --link users.email=notes.author --dry-run");
    assert_ends(&shop.types(&member), 0, "nothing was written");
}

#[test]
fn a_secret_that_cannot_be_replaced_stops_the_copy() {
    let shop = ShopServer::new(
        "CREATE TABLE shops (id int PRIMARY KEY, settings jsonpath NOT NULL);
        INSERT INTO shops (id, settings) VALUES (1, '\"password=x\"'), (2, '$')",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let export = |id: u32| shop.types(&format!("holdfast export ./c --for shops={id} --dry-run"));
    assert_ends(&export(1), 4, "public.shops.settings");
    export(2).assert_ok();
}

#[test]
fn a_backup_keeps_the_links_that_settle_a_doubt() {
    let shop = ShopServer::new(
        "CREATE TABLE shops (id int PRIMARY KEY); CREATE TABLE wares (id int PRIMARY KEY, owner_id int);
        INSERT INTO shops VALUES (1), (2); INSERT INTO wares VALUES (11, 1), (12, 2)",
    );
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    let check = "holdfast export ./c --for shops=1 --dry-run";
    shop.types(backup).assert_ok();
    assert_ends(&shop.types(check), 4, "`--link wares.owner_id=shops`");
    std::fs::write(
        shop.directory.path("links.txt"),
        "wares.owner_id=shops\ndropped=\n",
    )
    .expect("a file");
    shop.types(&format!("{backup} --link-file links.txt"))
        .assert_ok();
    for words in ["1 row of public.wares", "a kept link is skipped"] {
        assert_ends(&shop.types(check), 0, words);
    }
}
