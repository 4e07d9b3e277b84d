//! Turns a page into a shell script, and compares the outputs that the page shows with the real ones.

use std::ops::Range;

/// A line of an output that stands for lines that the page leaves out. It may also end a shortened line.
const ELLIPSIS: &str = "...";

/// The words after a number that change with its size.
const UNITS: [&str; 8] = ["B", "KiB", "MiB", "GiB", "ms", "s", "min", "h"];

/// A command of a `console` block.
pub(super) struct Example {
    /// The command's first line, counted from 1. Its output goes to a file of that name.
    pub(super) line: usize,
    /// The lines of the page that show the output, counted from 0.
    pub(super) output: Range<usize>,
}

pub(super) struct Page<'a> {
    pub(super) lines: Vec<&'a str>,
    pub(super) script: String,
    pub(super) examples: Vec<Example>,
}

impl<'a> Page<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let mut page = Self {
            lines: text.lines().collect(),
            script: String::new(),
            examples: Vec::new(),
        };
        let mut open_block = None;
        for (index, line) in text.lines().enumerate() {
            if let Some(label) = line.strip_prefix("```") {
                match open_block.take() {
                    Some((label, start)) => page.add_block(label, start..index),
                    None => open_block = Some((label, index + 1)),
                }
            } else if let Some(step) = line.strip_prefix("<!-- stage: ") {
                page.add_command(step.trim_end_matches(" -->"));
            }
        }
        page
    }

    fn add_command(&mut self, command: &str) {
        self.script.push_str(command);
        self.script.push('\n');
    }

    fn add_block(&mut self, label: &str, block: Range<usize>) {
        let text = self.lines[block.clone()].join("\n");
        if label == "sh" {
            self.add_command(&text);
        } else if label == "console" {
            self.add_examples(block, "0");
        } else if let Some(status) = label.strip_prefix("console exit=") {
            self.add_examples(block, status);
        } else if let Some((_, file)) = label.split_once(" file=") {
            self.add_command(&format!(
                "cat >>{file} <<'END_OF_BLOCK'\n{text}\nEND_OF_BLOCK"
            ));
        } else if label == "crontab" {
            for line in text.lines() {
                let command: Vec<&str> = line.split_whitespace().skip(5).collect();
                self.add_command(&command.join(" "));
            }
        }
    }

    /// The block's last command must exit with `last_status`, and the others with 0.
    fn add_examples(&mut self, block: Range<usize>, last_status: &str) {
        let starts: Vec<usize> = block
            .clone()
            .filter(|index| self.lines[*index].starts_with("$ "))
            .collect();
        for (number, start) in starts.iter().copied().enumerate() {
            let (end, status) = match starts.get(number + 1) {
                Some(next) => (*next, "0"),
                None => (block.end, last_status),
            };
            let continued = self.lines[start..end]
                .iter()
                .take_while(|line| line.ends_with('\\'));
            let output = start + continued.count() + 1..end;
            let command = self.lines[start..output.start].join("\n");
            let command = command.trim_start_matches("$ ");
            let line = start + 1;
            self.add_command(&format!(
                "status=0; {{ {command}\n}} >$OUTPUTS/{line}.raw 2>&1 || status=$?
                 as_on_page <$OUTPUTS/{line}.raw | tee $OUTPUTS/{line}
                 test $status = {status}"
            ));
            self.examples.push(Example { line, output });
        }
    }
}

/// Returns the first line of `shown` that the command did not print, or not in that order. The command may print more
/// lines, because its progress and its warnings depend on timing.
pub(super) fn find_missing_line<'a>(shown: &[&'a str], printed: &str) -> Option<&'a str> {
    let mut printed = printed.lines().map(mask_numbers);
    for line in shown {
        let expected = mask_numbers(line.trim_end_matches(ELLIPSIS));
        if expected.is_empty() {
            continue;
        }
        let is_printed = if line.ends_with(ELLIPSIS) {
            printed.any(|words| words.starts_with(&expected))
        } else {
            printed.any(|words| words == expected)
        };
        if !is_printed {
            return Some(line);
        }
    }
    None
}

/// Returns a line's words without what differs between runs: times, sizes, identifiers and the widths of columns.
fn mask_numbers(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for word in line.split_whitespace() {
        let is_rule = word.len() > 1 && word.chars().all(|letter| "-+".contains(letter));
        let is_unit = UNITS.contains(&word.trim_end_matches([',', ';', ':', '.', ')']));
        if word.contains(|letter: char| letter.is_ascii_digit()) {
            words.push("#");
        } else if !is_rule && !is_unit {
            words.push(word);
        }
    }
    words
}

#[test]
fn only_numbers_and_further_lines_may_differ() {
    let printed = "BACKUP 7: running\nBACKUP 7   succeeded: 900 B read\nwarning: no key\n";
    assert_eq!(
        find_missing_line(
            &["...", "BACKUP 81 succeeded: 1.2 KiB read", "warning: ..."],
            printed
        ),
        None
    );
    assert!(find_missing_line(&["BACKUP 7 failed: 900 B read"], printed).is_some());
    assert!(find_missing_line(&["BACKUP 7 succeeded:"], printed).is_some());
    assert!(find_missing_line(&["warning: no key", "BACKUP 7: running"], printed).is_some());
}
