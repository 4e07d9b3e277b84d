//! `holdfast export`.

use futures::TryStreamExt;
use holdfast_postgres_local::{Contents, ScratchDatabase};
use holdfast_source::Exporter;
use holdfast_types::{ArchiveFormat, Digest, ExportPart, Fault};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;

use crate::args::{ExportArgs, ExportFormat};
use crate::backup_state::{BackupState, with_state};
use crate::context::Context;
use crate::exit::Exit;
use crate::export::{ExportOutput, ResultStyle, SpooledResult};

const ARCHIVE_NOTE: &str = "note: load it with `pg_restore -d DATABASE`, and add `--no-owner --no-acl` if you are no superuser. Its rows are binary, so `pg_restore -f` cannot make a script of it; --format plain writes one.
note: unlike pg_restore, `holdfast restore` checks the server first, resumes after a kill, shows the database only when it is whole, \
keeps rows that violate a constraint, and finds functions that rely on the search path.";
/// The length of a file's name that most file systems allow, less its ending.
const MAX_NAME_BYTES: usize = 200;

pub(super) async fn run(context: &Context, arguments: ExportArgs) -> Result<Exit, Fault> {
    let choice = (&arguments.state, &arguments.tables, arguments.keep_logins);
    let path = match &arguments.output {
        Some(path) if !arguments.dry_run => &**path,
        _ => return with_state(context, "EXPORT", choice, check).await,
    };
    let format = choose_format(&arguments, path)?;
    let tables = &arguments.tables.table;
    let is_one_table = matches!(tables.as_slice(), [only] if !only.ends_with('*'));
    let is_directory =
        format == ExportFormat::Directory || format == ExportFormat::Csv && !is_one_table;
    let mut output = ExportOutput::create(&context.env, path, is_directory)?;
    let may_have_roles = arguments.tables.customer.rows.is_empty() || arguments.keep_logins;
    let needs_roles =
        may_have_roles && format != ExportFormat::Csv && tables.is_empty() && !output.is_stream();
    let beside = needs_roles.then(|| format!("{}.roles.sql", path.trim_end_matches('/')));
    let roles_path = arguments.roles.clone().or(beside);
    let mut roles = roles_path
        .as_ref()
        .map(|path| ExportOutput::create(&context.env, path, false))
        .transpose()?;
    let exporting = async |state: &BackupState<'_>| {
        if let Some(roles) = &mut roles {
            state
                .until_stopped(write_part(state, ExportPart::Roles, roles))
                .await?;
        }
        let archive = |format| ExportPart::Archive(format, arguments.compress);
        match format {
            ExportFormat::Directory => {
                state
                    .until_stopped(write_part(
                        state,
                        archive(ArchiveFormat::Directory),
                        &mut output,
                    ))
                    .await?
            }
            ExportFormat::Custom => {
                state
                    .until_stopped(write_part(
                        state,
                        archive(ArchiveFormat::Custom),
                        &mut output,
                    ))
                    .await?
            }
            ExportFormat::Plain => {
                state
                    .with_scratch(async |scratch: &mut ScratchDatabase<'_>, _: &Contents| {
                        let mut write = async |bytes: &[u8]| output.write(bytes).await;
                        scratch
                            .write_script(arguments.condition.as_deref(), &mut write)
                            .await
                    })
                    .await?
            }
            ExportFormat::Csv => {
                state
                    .with_scratch(async |scratch: &mut ScratchDatabase<'_>, _: &Contents| {
                        write_csv(scratch, &arguments, &mut output, is_directory).await
                    })
                    .await?
            }
        }
        let is_stream = output.is_stream();
        if let Some(roles) = roles {
            roles.finish().await?;
        }
        output.finish().await?;
        state.export.progress.finish();
        let mut text = format!(
            "exported database {} as of {} to {path}",
            state.database,
            state.as_of()
        );
        text.extend(
            roles_path
                .as_ref()
                .map(|path| format!(", and the roles to {path}")),
        );
        if is_stream {
            context.output.note(text);
        } else {
            let document = serde_json::json!({ "database": state.database, "as_of": state.as_of(), "output": path, "roles": roles_path });
            context.output.result(&document, || text);
        }
        if matches!(format, ExportFormat::Directory | ExportFormat::Custom) {
            context.output.note(ARCHIVE_NOTE);
        }
        Ok(())
    };
    with_state(context, "EXPORT", choice, exporting).await
}

/// Selects the state, which fails as an export would.
async fn check(state: &BackupState<'_>) -> Result<(), Fault> {
    state.until_stopped(Contents::fetch(&state.export)).await?;
    state.export.notes.add(format!(
        "database {} can be exported; nothing was written",
        state.database
    ));
    Ok(())
}

/// Returns the export's format. Fails if another option conflicts with the format.
fn choose_format(arguments: &ExportArgs, path: &str) -> Result<ExportFormat, Fault> {
    let ending = Path::new(path)
        .extension()
        .map(|extension| extension.to_string_lossy().to_lowercase());
    let format = arguments.format.unwrap_or(match ending.as_deref() {
        Some("sql") => ExportFormat::Plain,
        Some("csv") => ExportFormat::Csv,
        Some("dump") => ExportFormat::Custom,
        _ if path == "-" => ExportFormat::Custom,
        _ => ExportFormat::Directory,
    });
    let is_archive = matches!(format, ExportFormat::Directory | ExportFormat::Custom);
    if is_archive && arguments.condition.is_some() {
        return Err(
            Fault::invalid("an archive is written without a server, which --where needs")
                .hint("use --format plain or --format csv"),
        );
    }
    if arguments.spreadsheet_safe && format != ExportFormat::Csv {
        return Err(Fault::invalid("--spreadsheet-safe is an option of CSV"));
    }
    if path == "-" && format != ExportFormat::Csv && std::io::stdout().is_terminal() {
        return Err(
            Fault::invalid("an archive or a script is not written to a terminal")
                .hint("name a file, or pipe it into a program"),
        );
    }
    Ok(format)
}

async fn write_part(
    state: &BackupState<'_>,
    part: ExportPart,
    output: &mut ExportOutput,
) -> Result<(), Fault> {
    let mut pieces = state.export.read(part);
    let mut file = String::new();
    let is_directory = matches!(part, ExportPart::Archive(ArchiveFormat::Directory, _));
    while let Some(piece) = pieces.try_next().await? {
        if is_directory && piece.file != file {
            file = piece.file;
            output.begin_file(&file).await?;
        }
        output.write(&piece.data).await?;
    }
    Ok(())
}

async fn write_csv(
    scratch: &mut ScratchDatabase<'_>,
    arguments: &ExportArgs,
    output: &mut ExportOutput,
    is_directory: bool,
) -> Result<(), Fault> {
    let style = if arguments.spreadsheet_safe {
        ResultStyle::Spreadsheet
    } else {
        ResultStyle::Csv
    };
    let condition = arguments.condition.as_deref();
    scratch
        .prepare_queries(condition.unwrap_or_default())
        .await?;
    let tables = scratch.list_tables(style == ResultStyle::Csv).await?;
    if !is_directory && tables.len() != 1 {
        return Err(Fault::invalid(format!(
            "a CSV file holds one table, but the choice has {}",
            tables.len()
        ))
        .hint("select the rows with `holdfast query --format csv`"));
    }
    let mut namesakes: BTreeMap<String, usize> = BTreeMap::new();
    for table in &tables {
        *namesakes.entry(table.name.to_lowercase()).or_default() += 1;
    }
    for table in tables {
        let mut result = SpooledResult::create()?;
        scratch
            .read_table(&table, condition, &mut result)
            .await
            .map_err(|fault| fault.context(format!("table {}", table.name)))?;
        if is_directory {
            let has_namesake = namesakes[&table.name.to_lowercase()] > 1;
            output
                .begin_file(&name_csv_file(&table.name, has_namesake))
                .await?;
        }
        output
            .write_with(move |file| result.print(style, file))
            .await?;
    }
    Ok(())
}

/// Returns the name of a table's CSV file. The name needs no shell quoting, and is unique even on a
/// file system that ignores case. `has_namesake` says whether another table differs only in case.
fn name_csv_file(table: &str, has_namesake: bool) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "_.".contains(character);
    let mut name = table
        .replace(|character| !is_plain(character), "_")
        .trim_start_matches('.')
        .to_owned();
    while name.len() > MAX_NAME_BYTES {
        name.pop();
    }
    if has_namesake && name != table.to_lowercase()
        || name != table
        || name.matches('.').count() > 1
    {
        name += &format!("-{:.8}", Digest::of(table.as_bytes()).to_string());
    }
    name + ".csv"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_table_chooses_the_place_of_its_file() {
        assert_eq!(name_csv_file("public.Größe", false), "public.Größe.csv");
        for table in ["../../etc.passwd", "-rf.$(x)", "public.Orders"] {
            let name = name_csv_file(table, true);
            assert!(
                !name.contains(['/', '$']) && !name.starts_with(['.', '-']),
                "{name}"
            );
            assert_ne!(
                name.to_lowercase(),
                name_csv_file(&table.replace(['/', '$', 'O'], "o"), true)
            );
        }
    }
}
