//! The application at imitations of managed services, where Holdfast has only the customer's admin.

use holdfast_postgres_testing::{PASSWORD, Provider, Server, run_psql};
use holdfast_test_application::{Application, OWNER, READER, WRITER};
use holdfast_tests::{TestDirectory, assert_ends};

use super::{PRODUCTS, Terminal};
use crate::protect::Machine;

/// What only a Supabase project has: users, a table that refers to them, and a trigger and a policy on the
/// provider's tables.
pub(super) const SUPABASE_PROJECT: &str = "
    CREATE TABLE profiles (id uuid PRIMARY KEY REFERENCES auth.users ON DELETE CASCADE, name text);
    ALTER TABLE profiles ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON profiles TO authenticated USING (id = auth.uid());
    REVOKE ALL ON profiles FROM anon;
    CREATE FUNCTION add_profile() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
        AS $$ BEGIN INSERT INTO public.profiles VALUES (NEW.id, NEW.email); RETURN NULL; END $$;
    CREATE TRIGGER signed_up AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION add_profile();
    CREATE POLICY own ON storage.objects TO authenticated USING (owner = auth.uid());
    ALTER PUBLICATION supabase_realtime ADD TABLE profiles;
    INSERT INTO auth.users SELECT gen_random_uuid(), n || '@example.com' FROM generate_series(1, 10) n;
    INSERT INTO auth.refresh_tokens (user_id) SELECT id FROM auth.users;
    INSERT INTO storage.buckets VALUES ('avatars');
    INSERT INTO storage.objects (bucket_id) VALUES ('avatars')";

/// Signs a user up, and shows what the project has then.
const SUPABASE_SIGN_UP: &str = "BEGIN;
    INSERT INTO auth.users VALUES (gen_random_uuid(), 'new@example.com');
    INSERT INTO auth.refresh_tokens (token) VALUES ('new');
    SELECT (SELECT count(*) FROM auth.users), (SELECT count(*) FROM profiles), (SELECT count(*) FROM storage.objects),
        (SELECT count(*) FROM pg_policies WHERE policyname = 'own'), (SELECT relacl::text ~ 'anon' FROM pg_class WHERE relname = 'profiles')";

/// Protects the application, undoes an accident, and restores it onto a new server of each target.
/// Each provider is a source in one test, and a target in another.
fn come_back(provider: Provider, targets: &[Provider]) {
    let server = Server::at_provider(provider);
    let mut application = Application::start(&server);
    let database = application.database().to_owned();
    if provider == Provider::Supabase {
        run_psql(&server.dsn(&database), SUPABASE_PROJECT).expect("a project");
    }
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let tools = format!("--pg-tools {}", server.binaries().display());
    let mut options = format!("--name shop --recovery-point 1s --no-encryption {tools}");
    if matches!(provider, Provider::Azure | Provider::Neon) {
        let unlimited = machine.protect_at(&server.dsn(&database), &options);
        machine.expect(&unlimited, 4, "--accept unlimited-wal");
        options += " --accept unlimited-wal";
    }
    let protect = machine.protect_at(&server.dsn(&database), &options);
    machine.expect(&protect, 0, "shop is protected");
    machine.expect("holdfast schedule show shop", 0, "passed at");

    // A trigger on orders must not count them a second time.
    let accident = application.migrate(
        "BEGIN; DELETE FROM products WHERE id > 20; DELETE FROM orders WHERE id <= 10; SELECT pg_current_xact_id(); COMMIT",
    );
    machine.expect("holdfast point add accident", 0, "accident");
    let undo = format!("holdfast undo {database} --transaction {accident} --yes");
    machine.expect(&undo, 0, "200 rows written");
    assert_eq!(application.migrate(PRODUCTS), "200|20100.00");

    application.deploy();
    let acknowledged = application.acknowledged();
    machine.expect("holdfast point add last", 0, "last");
    machine.expect("holdfast unprotect shop --yes", 0, "What is left");
    application.assert_unharmed();
    application.stop();

    for &target in targets {
        let spare = Server::at_provider(target);
        let name = spare.provided_database().expect("a database");
        // No restore can carry a password whose hash the source hides, or the target refuses.
        let shows_hashes = matches!(provider, Provider::Neon | Provider::Supabase);
        if !shows_hashes || target == Provider::Neon {
            create_logins(&spare, &name);
        }
        let restore = format!(
            "HOLDFAST_COORDINATOR= holdfast restore FROM $C --to {} --as-of last {tools}",
            spare.dsn(&name)
        );
        machine.expect(&restore, 0, "succeeded");
        application.assert_works(&spare, &name, &acknowledged);
        if provider == Provider::Supabase {
            let project = run_psql(&spare.dsn(&name), SUPABASE_SIGN_UP);
            assert_eq!(project.as_deref(), Ok("11|11|1|2|f"), "at {target:?}");
        }
        if target != provider {
            let has_role = format!(
                "SELECT FROM pg_roles WHERE rolname = '{}'",
                server.superuser()
            );
            assert_eq!(
                spare.psql(&name, &format!("SELECT EXISTS ({has_role})")),
                "f"
            );
        }
    }
}

pub(super) fn create_logins(server: &Server, database: &str) {
    for role in [OWNER, WRITER, READER] {
        let sql = format!("CREATE ROLE {role} LOGIN PASSWORD '{PASSWORD}'");
        run_psql(&server.dsn(database), &sql).expect("the admin creates a role");
    }
}

#[test]
fn the_application_comes_back_from_supabase() {
    come_back(Provider::Supabase, &[Provider::Supabase, Provider::Rds]);
}

#[test]
fn the_application_comes_back_from_rds() {
    come_back(Provider::Rds, &[Provider::CloudSql]);
}

#[test]
fn the_application_comes_back_from_cloud_sql() {
    come_back(Provider::CloudSql, &[Provider::Azure]);
}

#[test]
fn the_application_comes_back_from_azure() {
    come_back(Provider::Azure, &[Provider::Neon]);
}

/// Only here must the undo disable triggers, and does a target refuse hashes.
#[test]
fn the_application_comes_back_from_neon() {
    come_back(Provider::Neon, &[Provider::Supabase]);
}

#[test]
fn the_application_comes_back_from_digitalocean() {
    come_back(Provider::DigitalOcean, &[Provider::DigitalOcean]);
}

#[test]
#[ignore = "long: 2 min"]
fn the_application_comes_back_to_its_own_provider() {
    for provider in [
        Provider::Rds,
        Provider::CloudSql,
        Provider::Azure,
        Provider::Neon,
        Provider::Aiven,
    ] {
        come_back(provider, &[provider]);
    }
}

/// Aurora has no logical replication unless its customer switches that on.
#[test]
#[ignore = "long"]
fn a_backup_at_aurora_does_no_harm_and_its_restore_names_the_missing_passwords() {
    let server = Server::at_provider(Provider::Aurora);
    let mut application = Application::start(&server);
    let terminal = Terminal::open();
    let tools = format!("--pg-tools {}", server.binaries().display());
    application.deploy();
    let acknowledged = application.acknowledged();
    let backup = terminal.run(&format!("backup {} INTO ./c {tools}", server.dsn("shop")));
    assert_ends(&backup, 0, "succeeded");
    application.assert_unharmed();
    application.stop();

    let spare = Server::at_provider(Provider::Aurora);
    let restore = terminal.run(&format!("restore ./c --to {} {tools}", spare.dsn("shop")));
    assert_ends(
        &restore,
        8,
        "roles shop_app, shop_owner, shop_reader cannot log in without a password",
    );
    for role in [OWNER, WRITER, READER] {
        let sql = format!("ALTER ROLE {role} PASSWORD '{PASSWORD}'");
        run_psql(&spare.dsn("shop"), &sql).expect("the admin follows the hint");
    }
    application.assert_works(&spare, "shop", &acknowledged);
}
