//! The result of a statement: kept in a file without a name, and printed as a table, CSV or JSON.

use holdfast_postgres_local::{QueryColumn, QueryResult};
use holdfast_types::{Fault, printable};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, IsTerminal, Seek, Write};
use unicode_width::UnicodeWidthStr;

use crate::output::printable_lines;

/// The width up to which the columns of a table are aligned.
const MAX_ALIGNED_WIDTH: usize = 60;
/// The characters that start a formula in a spreadsheet, including their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// The mark that tells a spreadsheet that a file is UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResultStyle {
    Table,
    /// As `COPY … (FORMAT csv, HEADER)` writes and reads it.
    Csv,
    /// CSV in which no text is a formula.
    Spreadsheet,
    Json,
}

/// `None` is NULL.
type Row = Vec<Option<Vec<u8>>>;

/// Rows in the text format of `COPY`.
#[derive(Debug)]
pub(crate) struct SpooledResult {
    columns: Vec<QueryColumn>,
    spool: BufWriter<File>,
}

fn spool_fault(error: &io::Error) -> Fault {
    Fault::precondition(format!(
        "cannot keep the result in a temporary file: {error}"
    ))
    .hint("set TMPDIR to a directory with more space")
}

impl QueryResult for SpooledResult {
    fn begin(&mut self, columns: Vec<QueryColumn>) -> Result<(), Fault> {
        self.columns = columns;
        let emptied = self
            .spool
            .rewind()
            .and_then(|()| self.spool.get_ref().set_len(0));
        emptied.map_err(|error| spool_fault(&error))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.spool
            .write_all(bytes)
            .map_err(|error| spool_fault(&error))
    }
}

impl SpooledResult {
    pub(crate) fn create() -> Result<Self, Fault> {
        let file = tempfile::tempfile().map_err(|error| spool_fault(&error))?;
        Ok(Self {
            columns: Vec::new(),
            spool: BufWriter::new(file),
        })
    }

    /// Prints the rows. A terminal gets nothing that it would act on.
    pub(crate) fn print(mut self, style: ResultStyle, file: &File) -> io::Result<()> {
        let is_terminal = file.is_terminal();
        let mut output = BufWriter::new(file);
        self.render(style, &mut |text| {
            if is_terminal {
                output.write_all(printable_lines(&String::from_utf8_lossy(text)).as_bytes())
            } else {
                output.write_all(text)
            }
        })?;
        output.flush()
    }

    fn render(
        &mut self,
        style: ResultStyle,
        output: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let columns = self.columns.clone();
        let heading: Row = columns
            .iter()
            .map(|column| Some(column.name.clone().into_bytes()))
            .collect();
        match style {
            ResultStyle::Table => {
                let mut widths = vec![0; columns.len()];
                for row in std::iter::once(Ok(heading.clone())).chain(self.read_rows()?) {
                    for (width, cell) in widths.iter_mut().zip(row?) {
                        *width = show(cell.as_deref())
                            .width()
                            .clamp(*width, MAX_ALIGNED_WIDTH);
                    }
                }
                let rule: Row = widths
                    .iter()
                    .map(|width| Some(vec![b'-'; *width]))
                    .collect();
                let rows = [Ok(heading), Ok(rule)].into_iter().chain(self.read_rows()?);
                for row in rows {
                    output(table_line(&columns, &widths, &row?).as_bytes())?;
                }
                Ok(())
            }
            ResultStyle::Csv | ResultStyle::Spreadsheet => {
                let is_safe = style == ResultStyle::Spreadsheet;
                output(if is_safe { BYTE_ORDER_MARK } else { "" }.as_bytes())?;
                let rows = std::iter::once(Ok(heading)).chain(self.read_rows()?);
                for row in rows {
                    output(&csv_line(&columns, &row?, is_safe))?;
                }
                Ok(())
            }
            ResultStyle::Json => {
                output(b"[")?;
                for (number, row) in self.read_rows()?.enumerate() {
                    let comma = if number == 0 { "" } else { "," };
                    output(format!("{comma}\n  {}", json_object(&columns, row?)?).as_bytes())?;
                }
                output(b"\n]\n")
            }
        }
    }

    fn read_rows(&mut self) -> io::Result<impl Iterator<Item = io::Result<Row>>> {
        self.spool.rewind()?;
        let lines = BufReader::new(self.spool.get_ref()).split(b'\n');
        Ok(lines.map(|line| Ok(line?.split(|byte| *byte == b'\t').map(unescape).collect())))
    }
}

fn unescape(field: &[u8]) -> Option<Vec<u8>> {
    if field == b"\\N" {
        return None;
    }
    let mut value = Vec::with_capacity(field.len());
    let mut bytes = field.iter().copied();
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'\\' => match bytes.next() {
                Some(b'b') => 8,
                Some(b't') => b'\t',
                Some(b'n') => b'\n',
                Some(b'v') => 11,
                Some(b'f') => 12,
                Some(b'r') => b'\r',
                other => other.unwrap_or(byte),
            },
            _ => byte,
        });
    }
    Some(value)
}

fn show(cell: Option<&[u8]>) -> String {
    cell.map_or("NULL".to_owned(), |bytes| {
        printable(&String::from_utf8_lossy(bytes))
    })
}

fn table_line(columns: &[QueryColumn], widths: &[usize], row: &Row) -> String {
    let cells = columns
        .iter()
        .zip(widths)
        .zip(row)
        .map(|((column, width), cell)| {
            let text = show(cell.as_deref());
            let padding = " ".repeat(width.saturating_sub(text.width()));
            if column.is_number {
                padding + &text
            } else {
                text + &padding
            }
        });
    cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
}

/// Whether a value is a number, and not one such as `NaN`.
fn is_finite(column: &QueryColumn, value: &[u8]) -> bool {
    column.is_number && value.iter().all(|byte| b"0123456789+-.e".contains(byte))
}

fn csv_line(columns: &[QueryColumn], row: &Row, is_safe: bool) -> Vec<u8> {
    let mut line = Vec::new();
    for (number, (column, cell)) in columns.iter().zip(row).enumerate() {
        if number > 0 {
            line.push(b',');
        }
        let Some(value) = cell else { continue };
        // A spreadsheet may also split at a semicolon or a tab.
        let is_guarded = is_safe && !is_finite(column, value);
        let is_special = value.is_empty()
            || value == b"\\."
            || value.iter().any(|byte| b",\"\r\n".contains(byte));
        if !is_guarded && !is_special {
            line.extend(value);
            continue;
        }
        line.push(b'"');
        if is_guarded
            && String::from_utf8_lossy(value)
                .trim_start()
                .starts_with(FORMULA_STARTS)
        {
            line.push(b'\'');
        }
        for byte in value {
            if *byte == b'"' {
                line.push(b'"');
            }
            line.push(*byte);
        }
        line.push(b'"');
    }
    line.push(b'\n');
    line
}

fn json_object(columns: &[QueryColumn], row: Row) -> io::Result<String> {
    let mut members = Vec::new();
    for (column, cell) in columns.iter().zip(row) {
        let text = cell.map(String::from_utf8).transpose();
        let value = match text.map_err(|_| {
            io::Error::other(format!(
                "a value of {} is not UTF-8; use --format csv",
                column.name
            ))
        })? {
            None => "null".to_owned(),
            Some(text) if column.is_boolean => (text == "t").to_string(),
            Some(text) if column.is_json || is_finite(column, text.as_bytes()) => text,
            Some(text) => serde_json::to_string(&text)?,
        };
        members.push(format!("{}: {value}", serde_json::to_string(&column.name)?));
    }
    Ok(format!("{{{}}}", members.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(style: ResultStyle) -> String {
        let column = |name: &str, is_number| QueryColumn {
            name: name.to_owned(),
            is_number,
            is_boolean: false,
            is_json: false,
        };
        let mut result = SpooledResult::create().expect("a temporary file works");
        result
            .write(b"a row of an earlier attempt, which is longer than all that follows it\n")
            .expect("a temporary file works");
        result
            .begin(vec![column("=t", false), column("n", true)])
            .expect("a temporary file works");
        result
            .write("\\N\t-1\n\tNaN\n =1+\"1\"\t\\N\n日\\n\\\\N\t20\n".as_bytes())
            .expect("a temporary file works");
        let mut text = Vec::new();
        result
            .render(style, &mut |bytes| text.write_all(bytes))
            .expect("a temporary file works");
        String::from_utf8(text).expect("UTF-8")
    }

    #[test]
    fn csv_tells_null_from_empty_text() {
        assert_eq!(
            render(ResultStyle::Csv),
            "=t,n\n,-1\n\"\",NaN\n\" =1+\"\"1\"\"\",\n\"日\n\\N\",20\n"
        );
    }

    #[test]
    fn a_spreadsheet_gets_numbers_but_no_formulas() {
        let text = render(ResultStyle::Spreadsheet);
        assert!(
            text.starts_with("\u{feff}\"'=t\",\"n\"\n,-1\n\"\",\"NaN\"\n\"' =1+"),
            "{text}"
        );
    }

    #[test]
    fn json_has_numbers_where_it_can() {
        let rows: serde_json::Value =
            serde_json::from_str(&render(ResultStyle::Json)).expect("JSON");
        assert_eq!(rows[0], serde_json::json!({"=t": null, "n": -1}));
        assert_eq!(rows[1], serde_json::json!({"=t": "", "n": "NaN"}));
        assert_eq!(rows[3]["=t"], "日\n\\N");
    }

    #[test]
    fn a_table_has_one_aligned_line_for_each_row() {
        let text = render(ResultStyle::Table);
        assert_eq!(
            text.lines().map(str::width).collect::<Vec<_>>(),
            [13; 6],
            "{text}"
        );
    }
}
