//! The service that `protect` installs, with a script in the place of systemd.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{TestDirectory, workspace_path};

use super::Machine;

/// Installs the stand-in, and returns shell code that makes `holdfast` run beside it, as the user with this ID.
/// Without the right to make namespaces, the check is left out, except in CI.
fn imitate_systemd(machine: &Machine<'_>, user: u32) -> Option<String> {
    let launcher = "unshare --map-root-user --mount";
    let trial = machine.types(&format!(
        "{launcher} mount -t tmpfs none /run && test -d /etc/systemd"
    ));
    if trial.code != 0 {
        let message = format!(
            "not tested: this test needs a user namespace, and /etc/systemd: {}",
            trial.stderr
        );
        assert!(std::env::var_os("CI").is_none(), "{message}");
        eprintln!("{message}");
        return None;
    }
    let scripts = workspace_path("tests/end_to_end/protect");
    let scripts = scripts.display();
    let copy = format!(
        "install -D -m 755 '{scripts}/systemctl.sh' bin/systemctl && ln -s systemctl bin/loginctl"
    );
    machine.types(&copy).assert_ok();
    Some(format!(
        r#"holdfast() {{ {launcher} sh '{scripts}/booted.sh' {user} "$@"; }};"#
    ))
}

/// Checks that a user's service lingers, is enabled, and has been started.
fn assert_user_service(machine: &Machine<'_>) {
    let listed = machine.types("ls .config/systemd/user").stdout;
    let unit = listed.trim();
    assert_eq!(
        machine.types("grep -v ' stop ' calls").stdout,
        format!(
            "loginctl enable-linger\n\
             systemctl --user daemon-reload\n\
             systemctl --user enable {unit}\n\
             systemctl --user start {unit}\n"
        )
    );
    let show = format!("cat .config/systemd/user/{unit}");
    machine.expect(&show, 0, "WantedBy=default.target");
}

/// Turns the machine's background process into a user's service, and checks what systemd is asked to do.
pub(super) fn install_service(machine: &Machine<'_>) {
    let Some(booted) = imitate_systemd(machine, 1000) else {
        return;
    };
    let install = format!("{booted} holdfast protect --service --data-dir one");
    machine.expect(&install, 0, "installed the service holdfast-protect-");
    // A second run asks nothing more of systemd.
    machine.expect(&install, 0, "runs");
    assert_user_service(machine);
}

#[test]
fn where_systemd_runs_a_new_cluster_starts_at_boot_or_is_refused() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    let address = server.dsn_as("postgres", "shop");
    for user in [1000, 0] {
        let [store, home] = [(); 2].map(|()| TestDirectory::create());
        let collection = store.path("shop");
        let machine = Machine::new(&home, &collection);
        let Some(booted) = imitate_systemd(&machine, user) else {
            return;
        };
        let protect = machine.protect_at(&address, "--prove never --recovery-point none");
        let protect = format!("{booted} {protect}");
        if user == 0 {
            machine.expect(&protect, 0, "shop is protected");
            machine.expect("cat etc/system/*.service", 0, "WantedBy=multi-user.target");
            machine.expect("cat calls", 0, "systemctl enable holdfast-protect-");
        } else {
            let denied = format!("export NO_LINGER=1; {protect}");
            machine.expect(&denied, 4, "sudo loginctl enable-linger 1000");
            machine.types("test ! -e one && rm calls").assert_ok();
            machine.expect(&protect, 0, "shop is protected");
            assert_user_service(&machine);
        }
    }
}
