//! The application at imitations of managed services, where Holdfast has only the customer's admin.

use holdfast_postgres_testing::{Provider, Server};
use holdfast_test_application::Application;
use holdfast_tests::assert_ends;

use super::Terminal;

fn back_up_without_harm(provider: Provider) {
    let server = Server::at_provider(provider);
    let mut application = Application::start(&server);
    let database = application.database().to_owned();
    let terminal = Terminal::open();
    application.deploy();
    let backup = terminal.run(&format!(
        "backup {} INTO ./c --pg-tools {}",
        server.dsn(&database),
        server.binaries().display()
    ));
    assert_ends(&backup, 0, "succeeded");
    application.assert_unharmed();
    let acknowledged = application.acknowledged();
    application.stop();
    application.assert_works(&server, &database, &acknowledged);
}

#[test]
fn a_backup_at_rds_does_no_harm() {
    back_up_without_harm(Provider::Rds);
}

#[test]
fn a_backup_at_aurora_does_no_harm() {
    back_up_without_harm(Provider::Aurora);
}

#[test]
fn a_backup_at_cloud_sql_does_no_harm() {
    back_up_without_harm(Provider::CloudSql);
}

#[test]
fn a_backup_at_azure_does_no_harm() {
    back_up_without_harm(Provider::Azure);
}

#[test]
fn a_backup_at_neon_does_no_harm() {
    back_up_without_harm(Provider::Neon);
}

#[test]
fn a_backup_at_supabase_does_no_harm() {
    back_up_without_harm(Provider::Supabase);
}
