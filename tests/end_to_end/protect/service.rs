//! `protect --service`, with a script in the place of systemd.

use holdfast_tests::workspace_path;

use super::Machine;

/// Returns the words that run a command as a user other than root, whose unit would go into the machine's `/etc`.
/// Without the right to do so, the check is left out, except in CI.
fn find_launcher(machine: &Machine<'_>) -> Option<&'static str> {
    if !rustix::process::geteuid().is_root() {
        return Some("");
    }
    let launcher = "unshare --map-user=1000 --map-group=1000";
    let trial = machine.types(&format!("{launcher} true"));
    if trial.code == 0 {
        return Some(launcher);
    }
    let message = format!(
        "not tested: as root, this test needs a user namespace: {}",
        trial.stderr
    );
    assert!(std::env::var_os("CI").is_none(), "{message}");
    eprintln!("{message}");
    None
}

/// Turns the machine's background process into a user's service, and checks what systemd is asked to do.
pub(super) fn install_service(machine: &Machine<'_>) {
    let Some(launcher) = find_launcher(machine) else {
        return;
    };
    let script = workspace_path("tests/end_to_end/protect/systemctl.sh");
    let copy = format!(
        "install -D -m 755 '{}' bin/systemctl && ln -s systemctl bin/loginctl",
        script.display()
    );
    machine.types(&copy).assert_ok();
    let install = format!(
        r#"PATH="$HOME/bin:$PATH" {launcher} "$HOLDFAST_BIN" protect --service --data-dir one"#
    );
    machine.expect(&install, 0, "installed the service holdfast-protect-");
    // A second run asks nothing more of systemd.
    machine.expect(&install, 0, "runs");

    let listed = machine.types("ls .config/systemd/user").stdout;
    let unit = listed.trim();
    assert_eq!(
        machine.types("cat calls").stdout,
        format!(
            "systemctl --user daemon-reload\n\
             systemctl --user enable {unit}\n\
             loginctl enable-linger\n\
             systemctl --user start {unit}\n"
        )
    );
    let show = format!("cat .config/systemd/user/{unit}");
    machine.expect(&show, 0, "WantedBy=default.target");
}
