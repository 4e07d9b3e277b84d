//! `holdfast cert`: own certificates, in the files that CockroachDB's users know.

use holdfast_env::{Env, decode_text};
use holdfast_node::{
    CertificateInfo, ClusterKey, NODE_USER, NewCertificate, OwnAuthority, authority_of,
};
use holdfast_types::{ErrorCode, Fault, Millis, Timestamp};
use serde::Serialize;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::args::{CertCommand, IssueArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::local_keys::find_keys;
use crate::output::Table;

/// The file of the authorities.
const AUTHORITIES: &str = "ca.crt";

#[derive(Serialize)]
struct CertificateView {
    file: String,
    /// `authority`, `node` or `client`.
    usage: &'static str,
    name: String,
    hosts: Vec<String>,
    expires_at: String,
    fingerprint: String,
    /// Empty if nothing is wrong.
    problem: String,
}

#[derive(Serialize)]
struct CertificatesView {
    certificates: Vec<CertificateView>,
}

#[derive(Serialize)]
struct AuthorityView {
    certificate: String,
    fingerprint: String,
}

/// Runs the command. It blocks on files, which is harmless: the process does nothing else.
pub(super) fn run(context: &Context, command: CertCommand) -> Result<Exit, Fault> {
    let env = &context.env;
    let file = match command {
        CertCommand::CreateCa {
            files,
            lifetime,
            allow_ca_key_reuse,
        } => create_authority(env, &files, positive(lifetime)?, allow_ca_key_reuse)?,
        CertCommand::CreateNode {
            hosts,
            files,
            lifetime,
        } => {
            let new = authority(env, &files)?.node(&hosts, positive(lifetime)?)?;
            write_pair(env, &files, NODE_USER, &new)?
        }
        CertCommand::CreateClient {
            user,
            files,
            lifetime,
        } => {
            if user.as_str().contains('/') {
                let message = format!("user \"{user}\" cannot be part of a file name");
                return Err(
                    Fault::invalid(message).hint("give this user a password or a token instead")
                );
            }
            let new = authority(env, &files)?.client(user.as_str(), positive(lifetime)?)?;
            let file = write_pair(env, &files, &format!("client.{user}"), &new)?;
            if [NODE_USER, "root"].contains(&user.as_str()) {
                let warning = format!("the holder of {file} and its key has every right");
                context.output.warning(&warning);
            }
            file
        }
        CertCommand::List { certs_dir } => return list(context, &certs_dir),
        CertCommand::ShowCa { key_file } => return show_authority(context, key_file.as_deref()),
    };
    let certificates = describe(env, &file);
    let view = CertificatesView { certificates };
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

fn positive(lifetime: Millis) -> Result<Millis, Fault> {
    let zero = || Fault::invalid("--lifetime must be above zero");
    (lifetime.0 > 0).then_some(lifetime).ok_or_else(zero)
}

fn authority(env: &Env, files: &IssueArgs) -> Result<OwnAuthority, Fault> {
    OwnAuthority::read(env, &path(&files.certs_dir, AUTHORITIES), &files.ca_key)
}

/// Creates an authority, and returns the path of its file. An existing key is never replaced.
fn create_authority(
    env: &Env,
    files: &IssueArgs,
    lifetime: Millis,
    may_reuse_key: bool,
) -> Result<String, Fault> {
    let file = path(&files.certs_dir, AUTHORITIES);
    let key = files.ca_key.as_str();
    let mut previous = String::new();
    if exists(env, &file)? {
        if !files.overwrite {
            return Err(exists_error(&file).hint("add a new authority to it with --overwrite"));
        }
        let bytes = env.disk.read(&file);
        previous = decode_text(&file, bytes.map_err(|error| failed("read", &file, &error))?)?;
    }
    let has_key = exists(env, key)?;
    if has_key && !may_reuse_key {
        return Err(
            exists_error(key).hint("name a new file, or use this key with --allow-ca-key-reuse")
        );
    }
    let new = OwnAuthority::create(env, has_key.then_some(key), lifetime)?;
    let directory = &files.certs_dir;
    let made = env.disk.create_shared_dir_all(directory);
    made.map_err(|error| failed("create", directory, &error))?;
    if !has_key {
        write_key(env, key, &new.key)?;
    }
    write_certificate(env, &file, &(new.certificate + &previous))?;
    Ok(file)
}

/// Writes `<name>.crt` and `<name>.key`, and returns the path of the first.
fn write_pair(
    env: &Env,
    files: &IssueArgs,
    name: &str,
    new: &NewCertificate,
) -> Result<String, Fault> {
    let [file, key] = ["crt", "key"].map(|kind| path(&files.certs_dir, &format!("{name}.{kind}")));
    for path in [&file, &key] {
        if !files.overwrite && exists(env, path)? {
            return Err(exists_error(path).hint("replace it with --overwrite"));
        }
    }
    write_key(env, &key, &new.key)?;
    write_certificate(env, &file, &new.certificate)?;
    Ok(file)
}

/// Writes a file that only its owner can read, and creates its directory.
fn write_key(env: &Env, path: &str, text: &str) -> Result<(), Fault> {
    let directory = Path::new(path).parent().and_then(Path::to_str);
    env.disk
        .create_dir_all(
            directory
                .filter(|directory| !directory.is_empty())
                .unwrap_or("."),
        )
        .and_then(|()| env.disk.write_atomically(path, text.as_bytes()))
        .map_err(|error| failed("write", path, &error))
}

fn write_certificate(env: &Env, path: &str, text: &str) -> Result<(), Fault> {
    env.disk
        .write_atomically(path, text.as_bytes())
        .and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(0o644)))
        .map_err(|error| failed("write", path, &error))
}

fn list(context: &Context, directory: &str) -> Result<Exit, Fault> {
    let names = context.env.disk.list(directory);
    let names = names.map_err(|error| failed("list", directory, &error))?;
    let files = names.iter().filter(|name| name.ends_with(".crt"));
    let described = files.flat_map(|name| describe(&context.env, &path(directory, name)));
    let view = CertificatesView {
        certificates: described.collect(),
    };
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

/// Returns a row for each certificate in a file, or one with the reason why it cannot be read.
fn describe(env: &Env, file: &str) -> Vec<CertificateView> {
    let row = |info: CertificateInfo| CertificateView {
        file: file.to_owned(),
        usage: match (info.is_authority, info.name == NODE_USER) {
            (true, _) => "authority",
            (false, true) => "node",
            (false, false) => "client",
        },
        problem: problem(file, &info, env.clock.now()).to_owned(),
        expires_at: info.expires_at.to_string(),
        name: info.name,
        hosts: info.hosts,
        fingerprint: info.fingerprint,
    };
    match CertificateInfo::read(env.disk.as_ref(), file) {
        Ok(all) => all.into_iter().map(row).collect(),
        Err(fault) => vec![CertificateView {
            file: file.to_owned(),
            usage: "",
            name: String::new(),
            hosts: Vec::new(),
            expires_at: String::new(),
            fingerprint: String::new(),
            problem: fault.message,
        }],
    }
}

fn problem(file: &str, info: &CertificateInfo, now: Timestamp) -> &'static str {
    let key = std::fs::metadata(Path::new(file).with_extension("key"));
    match key.map(|key| key.permissions().mode()) {
        _ if info.expires_at <= now => "expired",
        _ if info.valid_from > now => "not valid yet",
        Ok(mode) if mode & 0o004 != 0 => "every user can read its key",
        Err(_) if !info.is_authority => "its key is missing",
        _ if info.needs_renewal(now) => "expires soon",
        _ => "",
    }
}

fn show_authority(context: &Context, key_file: Option<&str>) -> Result<Exit, Fault> {
    let env = &context.env;
    let key = match key_file {
        Some(path) => ClusterKey::read(env.disk.as_ref(), path)?,
        None => (context.coordinators.iter())
            .flat_map(|address| find_keys(env, address))
            .next()
            .ok_or_else(|| {
                Fault::invalid("this user has the key of no coordinator on this machine")
                    .hint("give --key-file, or use sudo for the service")
            })?,
    };
    let (certificate, CertificateInfo { fingerprint, .. }) = authority_of(&key)?;
    let note = format!("SHA-256 fingerprint of its public key: {fingerprint}");
    let view = AuthorityView {
        certificate,
        fingerprint,
    };
    context
        .output
        .result(&view, || view.certificate.trim_end().to_owned());
    context.output.note(note);
    Ok(Exit::Ok)
}

impl CertificatesView {
    fn text(&self) -> String {
        let mut table = Table::new(&["file", "usage", "name", "hosts", "expires", "problem"]);
        for row in &self.certificates {
            table.row([
                row.file.clone(),
                row.usage.to_owned(),
                row.name.clone(),
                row.hosts.join(","),
                row.expires_at.clone(),
                row.problem.clone(),
            ]);
        }
        table.to_string()
    }
}

fn path(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

fn exists(env: &Env, path: &str) -> Result<bool, Fault> {
    env.disk
        .exists(path)
        .map_err(|error| failed("inspect", path, &error))
}

fn exists_error(path: &str) -> Fault {
    Fault::new(ErrorCode::AlreadyExists, format!("{path} already exists"))
}

fn failed(action: &str, path: &str, error: &io::Error) -> Fault {
    let code = match error.kind() {
        io::ErrorKind::NotFound => ErrorCode::NotFound,
        _ => ErrorCode::Unavailable,
    };
    Fault::new(code, format!("cannot {action} {path}: {error}"))
}
