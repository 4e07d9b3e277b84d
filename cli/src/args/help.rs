//! Additional `--help` text: command groups, option headings and examples.

use clap::Command;

/// Headings of options.
pub(super) const LEFT_OUT: &str = "Exclusions";
pub(super) const NAMES: &str = "New names";
pub(super) const ENCRYPTION: &str = "Encryption";
pub(super) const ALARMS: &str = "Alarms";
pub(super) const COPYING: &str = "A second collection";
pub(super) const NEW_CLUSTER: &str = "If a new cluster is started";
pub(super) const HERE: &str = "Without a cluster";
pub(super) const CLUSTER: &str = "With a cluster";

/// The commands, grouped by audience. The groups have no blank lines between them, so that all fit
/// on one screen.
const GROUPS: [(&str, &[&str]); 2] = [
    (
        "Commands",
        &[
            "protect",
            "unprotect",
            "apply",
            "backup",
            "restore",
            "refresh",
            "standby",
            "changes",
            "undo",
            "query",
            "open",
            "export",
            "copy",
            "backups",
            "verify",
            "point",
        ],
    ),
    (
        "With a cluster",
        &[
            "start",
            "status",
            "health",
            "notify",
            "source",
            "schedule",
            "job",
            "connection",
            "sql",
        ],
    ),
];

/// The commands about access. They share a line, so that the help still fits one screen.
const ACCESS: [&str; 9] = [
    "login",
    "logout",
    "whoami",
    "user",
    "role",
    "token",
    "store",
    "audit",
    "cluster-key",
];

/// The commands for the processes of a cluster. They share a line too.
const PROCESSES: [&str; 6] = ["config", "init", "cert", "member", "worker", "setting"];
/// So do those that few need.
const OTHER: [&str; 10] = [
    "keys",
    "fleet",
    "hold",
    "demo",
    "mvcc",
    "sim",
    "bench",
    "completions",
    "man",
    "version",
];

pub(super) const START: &str = "\
Start with:
  holdfast protect postgres://postgres@localhost/shop INTO /backups/shop
Or take one backup, and restore it:
  holdfast backup postgres://postgres@localhost/shop INTO /backups/once
  holdfast restore /backups/once --to postgres://postgres@localhost/shop_copy";

pub(super) const START_PROCESS: &str = "\
Examples:
  holdfast start --single --data-dir /var/lib/holdfast
  holdfast start --config /etc/holdfast/holdfast.toml";

pub(super) const EXIT_CODES: &str = "\
Exit codes: 0 done; 1 the job or command failed; 2 bad usage; 3 not found; 4 not possible in the current state, or against the rules; \
5 unreachable, or the outcome is unknown; 6 corrupted data; 7 storage full; 8 the job succeeded, but something is missing, or `health` found something; 9 not logged in, or not allowed; 130 interrupted while waiting (the job continues).";

pub(super) const PROTECT_USAGE: &str = "\
holdfast protect [OPTIONS] postgres://ROLE@HOST/DATABASE INTO COLLECTION
       holdfast protect [--service] [--data-dir <DIR>]";

pub(super) const PROTECT: &str = "\
This uses your cluster, or else starts one of a single process, as a service where systemd runs. Running it again changes only \
what its options name. Without a server, it only starts that process again.

Examples:
  holdfast protect postgres://backup@db1/shop INTO /backups/shop
  holdfast protect postgres://backup@db1/shop INTO 's3://bucket/shop?AUTH=implicit'
  holdfast protect postgres://postgres@localhost INTO /backups/all --dry-run";

pub(super) const APPLY: &str = "\
Each server gets what `protect` would give it, unless the file says otherwise:

  [defaults]
  into = \"s3://backups/{name}\"
  password = { file = \"secrets/{name}\" }
  passphrase = { env = \"BACKUP_PASSPHRASE\" }

  [servers.shop]
  address = \"postgres://backup@db1.example.com/shop\"

Examples:
  holdfast apply fleet.toml
  holdfast apply fleet.toml --check --prune";

pub(super) const FLEET: &str = "\
The output has no secrets. It names a file for each of them.

Examples:
  holdfast fleet";

pub(super) const UNPROTECT: &str = "\
This removes the source with its schedules, jobs, slots and channels. If it was the last source of \
a cluster that `protect` started, that process and its service go too.

Examples:
  holdfast unprotect shop --dry-run
  holdfast unprotect shop
  holdfast unprotect --all";

pub(super) const BACKUP: &str = "\
Examples:
  One database, without a cluster:
    holdfast backup postgres://postgres@localhost/shop INTO /backups/shop
  All databases of the server:
    holdfast backup postgres://postgres@localhost INTO /backups/all
  A registered source, with a cluster:
    holdfast backup shop INTO 's3://bucket/shop?AUTH=implicit'";

pub(super) const RESTORE: &str = "\
Examples:
  Up to the last commit, into a new database:
    holdfast restore shop --to postgres://admin@db9/shop
  One table as it was this morning, beside the live one:
    holdfast restore shop --table orders --as-of 06:00
  Staging without personal data:
    holdfast restore shop --mask mask.toml --replace \\
        --to postgres://admin@staging/shop
  A lost server, with its roles, when the cluster is lost too:
    holdfast restore FROM /backups/all \\
        --to postgres://admin@db9 --passphrase-file holdfast-all.passphrase";

pub(super) const CHANGES: &str = "\
Without --since, this looks at the last day.

Examples:
  holdfast changes shop --since '2 hours ago' --largest
  holdfast changes /backups/shop --table orders --kind delete --min-rows 100
  holdfast changes shop --for organizations=42
  holdfast changes shop --table orders --key id=42";

pub(super) const UNDO: &str = "\
Nothing is written without --yes or a confirmation.

Examples:
  holdfast undo shop --transaction 88123
  holdfast undo /backups/shop --transaction 88123 --to postgres://app@db1/shop
  holdfast undo shop --for organizations=42 --since 'yesterday 18:00'
  holdfast undo shop --table orders --since 14:00 --until 14:05 --sql undo.sql";

pub(super) const QUERY: &str = "\
Only the tables that the statement reads are loaded.

Examples:
  holdfast query /backups/shop 'SELECT count(*) FROM orders'
  holdfast query shop --as-of 06:00 --format csv 'SELECT * FROM orders WHERE id = 42'";

pub(super) const OPEN: &str = "\
The database is read-only, and is removed when the command ends.

Examples:
  holdfast open /backups/shop --as-of 06:00
  holdfast open shop --table orders --address";

pub(super) const EXPORT: &str = "\
An archive needs no server. Its rows are binary: `pg_restore -d` loads it, but \
`pg_restore -f` cannot make a script of it. For that, use --format plain.

Examples:
  holdfast export /backups/shop -o shop.dump
  holdfast export shop --format directory -o shop
  holdfast export shop --for organizations=42,57 -o sample.dump
  holdfast export /backups/shop --table orders --where 'customer_id = 7' -o orders.csv";

pub(super) const COPY: &str = "\
A copy needs no keys. Run it again to resume it, or to add what is new.

Examples:
  holdfast copy /backups/shop 's3://bucket/shop?AUTH=implicit'
  holdfast copy /backups/shop /mnt/archive/shop --subdir LATEST";

pub(super) const BACKUPS: &str = "\
Examples:
  holdfast backups list shop
  holdfast backups show /backups/shop
  holdfast backups expire /backups/shop --older-than 30d --dry-run
  holdfast backups expire /backups/shop --keep-daily 7 --keep-monthly 12
  holdfast backups pin /backups/shop LATEST --reason 'audit of 2026'";

pub(super) const CERT: &str = "\
A cluster needs none of these: its key file is enough for TLS.

Files in --certs-dir:
  ca.crt                    the trusted authorities
  ca-client.crt             optional: other authorities for clients
  node.crt, node.key        a coordinator, worker or member
  client.USER.crt, .key     a user

Examples:
  holdfast cert create-ca --certs-dir certs --ca-key safe/ca.key
  holdfast cert create-node db1.example --certs-dir certs --ca-key safe/ca.key
  holdfast cert create-client ann --certs-dir certs --ca-key safe/ca.key
  holdfast cert list --certs-dir certs
  holdfast cert show-ca --key-file cluster.key";

pub(super) const VERIFY: &str = "\
Examples:
  holdfast verify shop
  holdfast verify /backups/shop --subdir LATEST --check-files";

pub(super) const REFRESH: &str = "\
Examples:
  holdfast refresh shop --to postgres://admin@staging/shop --mask mask.toml
  holdfast refresh shop --mask mask.toml
  holdfast refresh shop
  holdfast refresh shop --remove";

pub(super) const STANDBY: &str = "\
Examples:
  holdfast standby add shop FROM /backups/shop --to postgres://restorer@db2/shop
  holdfast standby add shop --into-source spare --delay 1h --reader analyst
  holdfast standby list
  holdfast standby promote shop --into-source spare
  holdfast standby cutover shop --into-source spare --old postgres://admin@db1 \\
      --to postgres://admin@db9/shop";

pub(super) const POINT: &str = "\
Examples:
  holdfast point add before-deploy
  holdfast point add before-deploy /backups/shop
  holdfast point list /backups/shop
  holdfast restore /backups/shop --as-of before-deploy --to postgres://localhost/shop_before";

pub(super) const KEYS: &str = "\
Examples:
  holdfast keys show /backups/shop
  holdfast keys add /backups/shop --passphrase-file old.txt --new-passphrase-file new.txt";

pub(super) const JOB: &str = "\
Examples:
  holdfast job list
  holdfast job watch 42
  holdfast job pause 42 --reason 'the server is too busy' --wait
  holdfast job resume 42";

pub(super) const HOLD: &str = "\
If a hold fills a server's disk with WAL, remove it. The next backup is then a full.

Examples:
  holdfast hold list
  holdfast hold remove 7 --force";

pub(super) const CONFIG: &str = "\
Examples:
  holdfast config check
  holdfast start --config /etc/holdfast/holdfast.toml";

pub(super) const HEALTH: &str = "\
Exit codes: 0 if nothing needs attention, otherwise 8. With --nagios: 0 OK, 1 warning, 2 critical.

Examples:
  holdfast health
  holdfast health --max-age 36h";

pub(super) const NOTIFY: &str = "\
Examples:
  holdfast notify add chat slack --url-file slack.url
  holdfast notify add ops webhook https://ops.example/hook --secret-file hook.key
  holdfast notify add alerts alertmanager http://alerts.example:9093
  holdfast notify add dba mail smtp+plain://relay --from hf@a.example --to dba@a.example
  holdfast notify test chat";

pub(super) const SOURCE: &str = "\
Examples:
  holdfast source add shop postgres://backup@db1/postgres
  holdfast source check shop";

pub(super) const SCHEDULE: &str = "\
Examples:
  holdfast schedule add shop INTO 's3://bucket/shop?AUTH=implicit' --recurring @hourly
  holdfast schedule list
  holdfast schedule update nightly --prove weekly --prove-into staging";

pub(super) const LOGIN: &str = "\
Every command takes these options, which override the profile:
  --key-file FILE    HOLDFAST_KEY_FILE    the cluster key: you are root
  --token-file FILE  HOLDFAST_TOKEN_FILE  a token; or HOLDFAST_TOKEN
  --user NAME        HOLDFAST_USER        with HOLDFAST_PASSWORD_FILE, or with
  --certs-dir DIR    HOLDFAST_CERTS_DIR   ca.crt and client.NAME.crt and .key
  --ca-file FILE     HOLDFAST_CA_FILE     the cluster's certificate authority

The profile is ~/.config/holdfast/profile.json, or the file in HOLDFAST_PROFILE.

Examples:
  holdfast login ann --coordinator backup1:7420,backup2:7420 --ca-file ca.crt
  holdfast whoami
  holdfast whoami --key-file /etc/holdfast/cluster.key
  holdfast logout";

pub(super) const ROLE: &str = "\
Roles:
  viewer    sees jobs, schedules and metrics; every other role includes it
  operator  backs up, and controls backups and schedules
  restorer  restores and reads backups
  promoter  promotes standbys
  admin     does everything

Examples:
  holdfast role grant operator ann
  holdfast role grant restorer bob --source shop
  holdfast role revoke restorer bob --source shop
  holdfast role list";

pub(super) const TOKEN: &str = "\
A program gives its token in HOLDFAST_TOKEN, or in the file HOLDFAST_TOKEN_FILE.

Examples:
  holdfast token add nightly --role operator --source shop --expires 90d
  holdfast token list
  holdfast token remove nightly";

pub(super) const STORE: &str = "\
Examples:
  holdfast store allow external://vault
  holdfast store allow 's3://bucket/shop?AUTH=implicit' --source shop
  holdfast store list";

pub(super) const AUDIT: &str = "\
Examples:
  holdfast audit --since 36h
  holdfast audit --by ann --action SubmitRestore
  holdfast audit --result denied --limit 1000 --json";

/// Writes a line for each of these subcommands.
pub(super) fn list_commands(command: &Command, names: &[&str]) -> String {
    let write_line = |name: &&str| {
        let about = command.find_subcommand(name).and_then(Command::get_about);
        format!("  {name:<12}{}\n", about.unwrap_or_default())
    };
    names.iter().map(write_line).collect()
}

/// Builds the template of the top-level help.
pub(super) fn template(command: &Command) -> String {
    let mut text = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        text.push_str(&format!("{heading}:\n{}", list_commands(command, names)));
    }

    text.push_str(&format!("Processes: {}\n", PROCESSES.join(", ")));
    text.push_str(&format!("Access: {}\n", ACCESS.join(", ")));
    text.push_str(&format!("Other: {}\n", OTHER.join(", ")));
    format!("{text}Options:\n{{options}}\n\n{START}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, command};
    use clap::CommandFactory;

    #[test]
    fn the_help_of_the_program_has_every_command_and_fits_a_screen() {
        let mut command = command().term_width(80);
        let help = command.render_help().to_string();
        for subcommand in Cli::command().get_subcommands() {
            let line = format!("\n  {} ", subcommand.get_name());
            let is_there = help.contains(&line)
                || [&ACCESS[..], &PROCESSES, &OTHER]
                    .concat()
                    .contains(&subcommand.get_name());
            assert_eq!(is_there, !subcommand.is_hide_set(), "{line}: {help}");
        }
        assert!(help.contains(&ACCESS.join(", ")), "{help}");
        assert!(help.lines().count() <= 50, "{help}");
        for line in help.lines() {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }

    /// Every example must parse exactly as shown.
    #[test]
    fn every_example_is_understood() {
        let texts = [
            START,
            BACKUP,
            RESTORE,
            BACKUPS,
            VERIFY,
            CERT,
            CONFIG,
            HEALTH,
            SOURCE,
            SCHEDULE,
            LOGIN,
            ROLE,
            TOKEN,
            STORE,
            AUDIT,
            NOTIFY,
            POINT,
            PROTECT,
            CHANGES,
            UNDO,
            QUERY,
            OPEN,
            EXPORT,
            COPY,
            UNPROTECT,
            KEYS,
            JOB,
            HOLD,
            STANDBY,
            APPLY,
            FLEET,
            REFRESH,
            START_PROCESS,
        ];
        // A mask is read while the line is parsed.
        let text = texts.join("\n").replace("\\\n", "");
        for line in text.replace("mask.toml", "/dev/null").lines() {
            let line = line.trim();
            if line.starts_with("holdfast ") {
                let words = shlex::split(line).expect("a line of a shell");
                let read = command().try_get_matches_from(words);
                assert!(read.is_ok(), "{line}: {read:?}");
            }
        }
    }
}
