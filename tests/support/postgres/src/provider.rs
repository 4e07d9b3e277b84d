//! Imitations of managed services. `providers/README.md` says what they can show.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::binaries::install;
use crate::options::Options;
use crate::release::Release;

/// The password of every role that needs one.
pub const PASSWORD: &str = "Long-enough-password-7";

/// The imitations need version 16 or newer, and its headers.
const RELEASE: &str = "17.4";

/// A managed service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    /// Amazon RDS.
    Rds,
    /// Amazon Aurora, without logical replication.
    Aurora,
    /// Google Cloud SQL.
    CloudSql,
    /// Azure Database for PostgreSQL.
    Azure,
    /// Neon.
    Neon,
    /// Supabase.
    Supabase,
    /// Aiven for PostgreSQL.
    Aiven,
    /// DigitalOcean Managed Databases.
    DigitalOcean,
}

impl Provider {
    /// Returns the SQL file that turns a new server into the imitation.
    pub(crate) fn script(self) -> PathBuf {
        locate(match self {
            Self::Rds => "rds.sql",
            Self::Aurora => "aurora.sql",
            Self::CloudSql => "cloudsql.sql",
            Self::Azure => "azure.sql",
            Self::Neon => "neon.sql",
            Self::Supabase => "supabase.sql",
            Self::Aiven => "aiven.sql",
            Self::DigitalOcean => "digitalocean.sql",
        })
    }

    /// Returns the values of the script's lines `--@ name: value`.
    pub(crate) fn read_facts(self, name: &str) -> Vec<String> {
        let script = fs::read_to_string(self.script()).expect("the provider's script");
        let prefix = format!("--@ {name}: ");
        let values = script.lines().filter_map(|line| line.strip_prefix(&prefix));
        values.map(str::to_owned).collect()
    }

    pub(crate) fn read_fact(self, name: &str) -> String {
        let value = self.read_facts(name).pop();
        value.unwrap_or_else(|| panic!("{self:?} names no {name}"))
    }

    /// Returns the options of a server on which the script can run.
    pub(crate) fn options(self) -> Options {
        let release = Release::install(RELEASE).unwrap_or_else(|error| panic!("{error}"));
        let libraries = format!("pg_stat_statements, {}", build_powers(&release).display());
        let mut hba = vec!["local all all trust".to_owned()];
        hba.extend(self.read_facts("hba"));
        hba.push("hostssl all all 127.0.0.1/32 scram-sha-256".to_owned());
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
        let identity = identity.expect("a certificate");
        let mut options = Options::of_release(release)
            .hba(&hba.join("\n"))
            .set("ssl", "on")
            .file("server.crt", identity.cert.pem())
            .file("server.key", identity.signing_key.serialize_pem())
            .set("shared_preload_libraries", &libraries);
        for setting in self.read_facts("powers") {
            let (name, value) = setting.split_once(" = ").expect("a name and a value");
            options = options.set(name, value.trim_matches('\''));
        }
        options.provider = Some(self);
        options
    }
}

fn locate(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("providers");
    directory.join(name)
}

/// Compiles `powers.c` for a release, and returns the library.
fn build_powers(release: &Release) -> PathBuf {
    let source = locate("powers.c");
    let text = fs::read(&source).expect("powers.c");
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &text);
    let version = u32::from_be_bytes(*digest.as_ref().first_chunk().expect("a digest"));
    let built = install(&format!("powers-{RELEASE}-{version:08x}"), |directory| {
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "powers.so"]);
        for option in ["--includedir-server", "--includedir"] {
            let mut pg_config = Command::new(release.binaries.join("pg_config"));
            let shown = pg_config.arg(option).output().expect("pg_config starts");
            compiler.arg("-I");
            compiler.arg(String::from_utf8_lossy(&shown.stdout).trim());
        }
        let status = compiler.arg(&source).current_dir(directory).status();
        assert!(status.expect("cc starts").success(), "cc failed");
    });
    built.join("powers.so")
}
