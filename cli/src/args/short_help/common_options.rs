//! The options that `-h` shows for the commands that have more than a dozen.

/// An option as it is typed, and what it does in a few words.
pub(super) type CommonOption = (&'static str, &'static str);

const AS_OF: CommonOption = ("--as-of TIME", "such as 06:00; default: the newest state");
const COPY_TO: CommonOption = (
    "--copy-to COLLECTION",
    "copy each backup into a second collection",
);
const DATABASE: CommonOption = ("--database NAME", "only this database");
const DRY_RUN: CommonOption = ("--dry-run", "change nothing, and show what would happen");
const EXCLUDE_ROWS: CommonOption = (
    "--exclude-table-data NAME",
    "leave out the rows of tables, such as audit.*",
);
const EXCLUDE_TABLE: CommonOption = ("--exclude-table NAME", "leave out tables");
const FOR: CommonOption = (
    "--for TABLE=KEY",
    "only one customer: this row, and what belongs to it",
);
const FULL_BACKUP: CommonOption = (
    "--full-backup CRON",
    "when to take full backups, and not incrementals",
);
const KEEP: CommonOption = ("--keep AGE", "how long every time stays restorable");
const KIND: CommonOption = ("--kind KIND", "insert, update, delete, truncate or schema");
const MASK: CommonOption = (
    "--mask FILE",
    "mask personal data; an empty file gives a draft",
);
const PASSPHRASE: CommonOption = (
    "--passphrase-file FILE",
    "the passphrase, unless the cluster has it",
);
const PROVE: CommonOption = ("--prove CRON", "when to test a restore");
const PROVE_INTO: CommonOption = ("--prove-into SOURCE", "the server for those tests");
const RECOVERY_POINT: CommonOption = ("--recovery-point TIME", "save each commit within this time");
const RECURRING: CommonOption = (
    "--recurring CRON",
    "when to back up: '0 3 * * *', or @hourly",
);
const SINCE: CommonOption = ("--since TIME", "after this time: 14:00, or '2 hours ago'");
const STANDBY_SERVER: CommonOption = ("--to ADDRESS", "the standby's server, without a cluster");
const STANDBY_SOURCE: CommonOption = (
    "--into-source SOURCE",
    "the standby's server, with a cluster",
);
const TABLES: CommonOption = (
    "--table NAME",
    "only this table, or a pattern such as shop.*",
);
const UNTIL: CommonOption = ("--until TIME", "up to this time");
const YES: CommonOption = ("--yes", "ask nothing");

pub(super) const COMMON_OPTIONS: &[(&str, &[CommonOption])] = &[
    (
        "refresh",
        &[
            ("--to ADDRESS", "the database to replace"),
            MASK,
            ("--recurring CRON", "when to refresh; default: daily"),
            FOR,
            EXCLUDE_ROWS,
            ("--run-sql FILE", "run this in the copy, before it is used"),
            ("--remove", "stop refreshing; the database stays"),
        ],
    ),
    (
        "protect",
        &[
            ("--name NAME", "the source's name; default: the database's"),
            (
                "--recovery-point TIME",
                "the most that may be lost; default: 10s",
            ),
            (
                "--keep AGE",
                "how long every time stays restorable; default: 14d",
            ),
            (
                "--prove WHEN",
                "when to test a restore, or never; default: @weekly",
            ),
            (
                "--passphrase-file FILE",
                "default: a new one, in ~/holdfast-NAME.passphrase",
            ),
            ("--notify URL", "a chat or webhook that hears of problems"),
            (
                "--heartbeat URL",
                "is called as long as everything is protected",
            ),
            ("--standby ADDRESS", "also keep a standby on this server"),
            ("--no-service", "install no service of systemd"),
            DRY_RUN,
            YES,
        ],
    ),
    (
        "backup",
        &[
            (
                "--start-chain",
                "keep WAL on the server, for later incrementals",
            ),
            ("--append", "take an incremental backup"),
            ("--follow", "keep running, and save each commit"),
            DATABASE,
            ("--table DATABASE.TABLE", "only this table"),
            EXCLUDE_TABLE,
            EXCLUDE_ROWS,
            (
                "--passphrase-file FILE",
                "encrypt with the passphrase in this file",
            ),
            ("--streams N", "connections that read at once; default: 4"),
        ],
    ),
    (
        "restore",
        &[
            (
                "--to ADDRESS",
                "server and new database; default: the source",
            ),
            AS_OF,
            DATABASE,
            (
                "--table NAME",
                "only this table; it is renamed if its name is taken",
            ),
            FOR,
            MASK,
            (
                "--replace",
                "take the place of a database, and drop that one",
            ),
            EXCLUDE_ROWS,
            (
                "--no-owner",
                "make the restoring role the owner of everything",
            ),
            ("--no-grants", "leave out all privileges"),
            PASSPHRASE,
            DRY_RUN,
        ],
    ),
    (
        "standby add",
        &[
            STANDBY_SERVER,
            STANDBY_SOURCE,
            ("--delay TIME", "stay this far behind"),
            ("--reader ROLE", "let this role read the standby"),
            PASSPHRASE,
        ],
    ),
    (
        "standby promote",
        &[
            STANDBY_SERVER,
            STANDBY_SOURCE,
            (
                "--as-of TIME",
                "stop at this time; default: the last commit",
            ),
            (
                "--accept old-open",
                "a rehearsal: leave the old database open",
            ),
            PASSPHRASE,
        ],
    ),
    (
        "standby cutover",
        &[
            (
                "--old ADDRESS",
                "the server to leave, with the database's owner",
            ),
            (
                "--to ADDRESS",
                "the standby, as the application will reach it",
            ),
            STANDBY_SOURCE,
            (
                "--pgbouncer ADDRESS",
                "the admin console of a PgBouncer to switch",
            ),
            (
                "--login ADDRESS",
                "a login of the application, to try it first",
            ),
            (
                "--check-command COMMAND",
                "tests the new database before the old one closes",
            ),
            (
                "--accept NAME",
                "move in spite of a difference that the plan names",
            ),
            (
                "--max-pause TIME",
                "how long writes may wait; default: 1min",
            ),
            PASSPHRASE,
            DRY_RUN,
            YES,
        ],
    ),
    (
        "changes",
        &[
            SINCE,
            UNTIL,
            TABLES,
            KIND,
            (
                "--min-rows N",
                "only transactions with at least this many rows",
            ),
            ("--largest", "the largest transactions first"),
            FOR,
            ("--key COLUMN=VALUE", "the versions of one row of --table"),
            ("--transaction ID", "only this transaction"),
            DATABASE,
            PASSPHRASE,
        ],
    ),
    (
        "undo",
        &[
            (
                "--transaction ID",
                "the transaction, as `holdfast changes` lists it",
            ),
            SINCE,
            UNTIL,
            TABLES,
            FOR,
            (
                "--on-conflict WHAT",
                "for rows changed since: merge, stop, skip or overwrite",
            ),
            ("--accept NAME", "write in spite of a shortfall in the plan"),
            ("--sql FILE", "only write a script, for review"),
            DATABASE,
            ("--to ADDRESS", "the live database, if there is no cluster"),
            PASSPHRASE,
            ("--yes", "write the rows; otherwise you see the plan first"),
        ],
    ),
    (
        "query",
        &[
            AS_OF,
            ("--format FORMAT", "such as csv"),
            FOR,
            MASK,
            DATABASE,
            PASSPHRASE,
        ],
    ),
    (
        "open",
        &[
            AS_OF,
            ("--table NAME", "only this table"),
            (
                "--address",
                "print an address for any client, in place of psql",
            ),
            FOR,
            MASK,
            DATABASE,
            PASSPHRASE,
        ],
    ),
    (
        "export",
        &[
            (
                "--output PATH",
                "or -o: a .dump, .sql or .csv file, or a directory",
            ),
            AS_OF,
            ("--table NAME", "only this table"),
            ("--where CONDITION", "only these rows of --table"),
            FOR,
            MASK,
            EXCLUDE_ROWS,
            DATABASE,
            PASSPHRASE,
        ],
    ),
    (
        "backups expire",
        &[
            (
                "--older-than AGE",
                "keep every time since then restorable: 30d, 2w",
            ),
            ("--keep-fulls N", "keep the newest chains"),
            (
                "--keep-daily N",
                "keep a full backup for each of the last days",
            ),
            (
                "--keep-monthly N",
                "keep a full backup for each of the last months",
            ),
            PASSPHRASE,
            DRY_RUN,
        ],
    ),
    (
        "verify",
        &[
            (
                "--subdir CHAIN",
                "only this chain of `backups list`, or LATEST",
            ),
            ("--check-files", "only check that each object exists"),
            PASSPHRASE,
        ],
    ),
    (
        "start",
        &[
            ("--config FILE", "a TOML file with the options as keys"),
            ("--single", "run a whole cluster in this process"),
            ("--data-dir DIR", "the directory of the coordinator's state"),
            ("--role ROLE", "coordinator, worker or both"),
            (
                "--listen HOST:PORT",
                "the coordinator's address; default: 127.0.0.1:7420",
            ),
            ("--join HOST:PORT", "the coordinators of a worker"),
            ("--key-file FILE", "the key that all processes share"),
            ("--http-addr HOST:PORT", "serve the console"),
            ("--sql-addr HOST:PORT", "accept SQL clients"),
            ("--metrics-addr HOST:PORT", "serve metrics"),
        ],
    ),
    (
        "schedule add",
        &[
            RECURRING,
            FULL_BACKUP,
            ("--label NAME", "a name for the schedule"),
            (
                "--first-run TIME",
                "when to take the first full backup, or now",
            ),
            RECOVERY_POINT,
            KEEP,
            PROVE,
            PROVE_INTO,
            COPY_TO,
            DATABASE,
            (
                "--passphrase-file FILE",
                "encrypt with the passphrase in this file",
            ),
        ],
    ),
    (
        "schedule update",
        &[
            RECURRING,
            FULL_BACKUP,
            RECOVERY_POINT,
            KEEP,
            PROVE,
            PROVE_INTO,
            COPY_TO,
        ],
    ),
];
