//! Names a customer: a row, with everything that belongs to it.

use serde::{Deserialize, Serialize};

use crate::error::Fault;
pub use crate::options::Customer;
use crate::time::Timestamp;

/// The length limit of all rows and links of one request, in bytes.
const MAX_BYTES: usize = 256 << 10;

const ROWS_HINT: &str = "write it as organizations=42, organizations=42,57, organizations.slug=acme, or countries for a whole table";
const LINK_HINT: &str = "write it as audits.subject=users to add a link, comments.author_id= to stop one, or jobs= for a table that is no customer's";

/// A table, perhaps with columns. Only a database's tables show whether the last part of the path is a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedName {
    /// The parts between dots.
    pub path: Vec<String>,
    /// The names in parentheses.
    pub columns: Vec<String>,
}

/// One `--for`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRows {
    /// The table, and the columns that have the keys if they are not its primary key.
    pub name: TypedName,
    /// The values of each key. Empty for the whole table.
    pub keys: Vec<Vec<String>>,
}

/// One `--link`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedLink {
    /// The referring columns, or a table that belongs to no customer.
    pub child: TypedName,
    /// If the column is a type column, the value that the link is for.
    pub type_value: Option<String>,
    /// `None` stops the link.
    pub parent: Option<TypedName>,
    /// Whether it begins with `?`, and so is skipped if the database lacks its tables or columns.
    pub is_optional: bool,
}

/// The parsed form of a [`Customer`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CustomerChoice {
    /// The rows that stand for the customer, and the whole tables.
    pub rows: Vec<NamedRows>,
    /// The user's links.
    pub links: Vec<TypedLink>,
}

/// How the rows of one table belong to a customer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePath {
    /// Its `schema.table`.
    pub table: String,
    /// The links that lead to the customer, in words. Empty if there are none.
    pub path: String,
    /// Whether a link was guessed from names.
    pub is_guessed: bool,
}

/// What a customer has deleted: a row, with all that went with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The top row's `schema.table`.
    pub table: String,
    /// Its key, such as `id=7`.
    pub key: String,
    /// Its name or title. Empty if it has none.
    pub name: String,
    /// The number of such top rows. Many that were deleted together are one deletion.
    pub top_rows: u64,
    /// The number of other rows that went with them.
    pub dependents: u64,
    /// The number of its transactions.
    pub transactions: u64,
    /// The times of the first of them, and of the last.
    pub times: [Timestamp; 2],
}

/// Reads a link from each line. A line may also be pasted from a message, as in `--link 'jobs='`.
///
/// # Errors
/// `InvalidArgument`, with the number of a malformed line.
pub fn read_link_file(text: &str) -> Result<Vec<String>, Fault> {
    let mut links = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let is_comment = |(place, _): &(usize, &str)| {
            let before = &line[..*place];
            before.matches('"').count() % 2 == 0
                && before.chars().next_back().is_none_or(char::is_whitespace)
        };
        let comment = line.match_indices('#').find(is_comment);
        let end = comment.map_or(line.len(), |(place, _)| place);
        let link = line[..end].trim().trim_matches('`');
        let mut options = ["--link ", "--link="].into_iter();
        let link = options
            .find_map(|option| link.strip_prefix(option))
            .unwrap_or(link);
        let link = link.trim().trim_matches(['\'', '‘', '’']);
        if !link.is_empty() {
            TypedLink::read(link).map_err(|fault| fault.context(format!("line {number}")))?;
            links.push(link.to_owned());
        }
    }
    Ok(links)
}

impl Customer {
    /// Adds the links of a file that a source keeps. They come first, so that the request's own override them. They
    /// are optional, because the file may be newer or older than the state that is read.
    pub fn add_kept_links(&mut self, file: &str) {
        if !self.is_empty() {
            let kept = read_link_file(file).unwrap_or_default();
            let kept = kept
                .iter()
                .map(|link| format!("?{}", link.trim_start_matches('?')));
            self.links.splice(..0, kept);
        }
    }

    /// Whether it has neither rows nor links.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.links.is_empty()
    }

    /// Parses the rows and links.
    ///
    /// # Errors
    /// `InvalidArgument` for one that is malformed, or if they are too long.
    pub fn read(&self) -> Result<CustomerChoice, Fault> {
        let bytes: usize = self.rows.iter().chain(&self.links).map(String::len).sum();
        if bytes > MAX_BYTES {
            let message =
                format!("the rows and links have {bytes} bytes, and the limit is {MAX_BYTES}");
            return Err(Fault::invalid(message).hint("name fewer rows at once"));
        }
        let rows = self.rows.iter().map(|text| NamedRows::read(text));
        let links = self.links.iter().map(|text| TypedLink::read(text));
        Ok(CustomerChoice {
            rows: rows.collect::<Result<_, _>>()?,
            links: links.collect::<Result<_, _>>()?,
        })
    }

    /// Checks that it is empty, or else well-formed and names a row.
    ///
    /// # Errors
    /// `InvalidArgument`.
    pub fn check(&self) -> Result<(), Fault> {
        if self.is_empty() || self.read()?.find_root().is_some() {
            return Ok(());
        }
        Err(Fault::invalid("no row is named as the customer")
            .hint("name it by its table and key, as in --for organizations=42"))
    }
}

impl CustomerChoice {
    /// Returns the name of the table whose rows stand for the customer.
    #[must_use]
    pub fn find_root(&self) -> Option<&TypedName> {
        let keyed = self.rows.iter().find(|rows| !rows.keys.is_empty());
        keyed.map(|rows| &rows.name)
    }

    /// Whether a table of this name may be the customer's.
    #[must_use]
    pub fn may_have_root(&self, table: &str) -> bool {
        let mut parts = self.find_root().into_iter().flat_map(|name| &name.path);
        parts.any(|part| part.eq_ignore_ascii_case(table))
    }
}

impl NamedRows {
    fn read(text: &str) -> Result<Self, Fault> {
        let mut reader = TextReader(text);
        let mut read = || {
            let name = reader.read_name()?;
            let mut keys = Vec::new();
            if reader.skip('=') {
                keys = reader.read_list(TextReader::read_key)?;
            }
            reader.is_at_end().then_some(Self { name, keys })
        };
        read().ok_or_else(|| {
            Fault::invalid(format!("\"{}\" does not name rows", text.escape_debug()))
                .hint(ROWS_HINT)
        })
    }
}

impl TypedLink {
    /// Parses one link.
    ///
    /// # Errors
    /// `InvalidArgument` if it is malformed.
    pub fn read(text: &str) -> Result<Self, Fault> {
        let mut reader = TextReader(text);
        let mut read = || {
            let is_optional = reader.skip('?');
            let child = reader.read_name()?;
            let mut type_value = None;
            if reader.skip(':') {
                type_value = Some(reader.read_word("=")?);
            }
            reader.skip('=').then_some(())?;
            let mut parent = None;
            if !reader.is_at_end() {
                parent = Some(reader.read_name()?);
            }
            reader.is_at_end().then_some(Self {
                child,
                type_value,
                parent,
                is_optional,
            })
        };
        read().ok_or_else(|| {
            Fault::invalid(format!("\"{}\" is not a link", text.escape_debug())).hint(LINK_HINT)
        })
    }
}

/// The text that is left to read.
struct TextReader<'a>(&'a str);

impl TextReader<'_> {
    fn is_at_end(&self) -> bool {
        self.0.trim().is_empty()
    }

    fn skip(&mut self, sign: char) -> bool {
        let rest = self.0.trim_start().strip_prefix(sign);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Reads a word in double quotes, or else up to one of the signs in `ends`.
    fn read_word(&mut self, ends: &str) -> Option<String> {
        if !self.skip('"') {
            let end = self.0.find(|letter| ends.contains(letter));
            let word;
            (word, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
            return Some(word.trim().to_owned()).filter(|word| !word.is_empty());
        }
        let mut word = String::new();
        loop {
            let part;
            (part, self.0) = self.0.split_once('"')?;
            word += part;
            // A doubled quote stands for one.
            let Some(rest) = self.0.strip_prefix('"') else {
                return Some(word);
            };
            word.push('"');
            self.0 = rest;
        }
    }

    fn read_list<T>(&mut self, read_item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![read_item(self)?];
        while self.skip(',') {
            items.push(read_item(self)?);
        }
        Some(items)
    }

    /// Reads the words after an opening parenthesis, and the closing one.
    fn read_enclosed(&mut self) -> Option<Vec<String>> {
        let words = self.read_list(|reader| reader.read_word(",()"))?;
        self.skip(')').then_some(words)
    }

    fn read_name(&mut self) -> Option<TypedName> {
        const ENDS: &str = ".,():=";
        let mut path = vec![self.read_word(ENDS)?];
        while self.skip('.') {
            path.push(self.read_word(ENDS)?);
        }
        let mut columns = Vec::new();
        if self.skip('(') {
            columns = self.read_enclosed()?;
        }
        (path.len() <= 3).then_some(TypedName { path, columns })
    }

    fn read_key(&mut self) -> Option<Vec<String>> {
        if self.skip('(') {
            return self.read_enclosed();
        }
        Some(vec![self.read_word(",()")?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn show(name: &TypedName) -> String {
        format!("{}[{}]", name.path.join("|"), name.columns.join("|"))
    }

    #[test]
    fn rows_are_read_as_people_type_them() {
        for (text, expected) in [
            ("organizations=42", "organizations[] 42"),
            (" app.organizations = 42, 57 ", "app|organizations[] 42 57"),
            ("users.email=a.b@c.example", "users|email[] a.b@c.example"),
            (r#""My ""Org"=" a,b""#, r#"My "Org[]  a,b"#),
            (
                "shops(region, id)=(eu,7),(us,9)",
                "shops[region|id] eu|7 us|9",
            ),
            ("countries", "countries[] "),
        ] {
            let rows = NamedRows::read(text).expect(text);
            let keys: Vec<_> = rows.keys.iter().map(|key| key.join("|")).collect();
            assert_eq!(format!("{} {}", show(&rows.name), keys.join(" ")), expected);
        }
        // An unset variable of the shell must not select a whole table.
        for text in [
            "organizations=",
            "organizations=1,",
            "=1",
            "",
            "a=(1",
            "a.b.c.d=1",
        ] {
            assert!(NamedRows::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_link_may_lack_its_parent_or_have_a_type() {
        let link =
            TypedLink::read("notes.owner_type:Shop::Order = orders(number)").expect("a link");
        assert_eq!(show(&link.child), "notes|owner_type[]");
        assert_eq!(link.type_value.as_deref(), Some("Shop::Order"));
        assert_eq!(
            link.parent.as_ref().map(show).as_deref(),
            Some("orders[number]")
        );
        assert_eq!(TypedLink::read("jobs=").expect("a link").parent, None);
        for text in ["jobs", "a.b=c=d", "a.b:=c"] {
            assert!(TypedLink::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_file_may_have_comments_and_pasted_options() {
        let text =
            "# shared\r\n\r\n\tjobs= # a queue\r\n`--link 'a(b,c)=d'`\n--link=a.b=c\n\"x #\".y=z";
        assert_eq!(
            read_link_file(text).expect("links"),
            ["jobs=", "a(b,c)=d", "a.b=c", "\"x #\".y=z"]
        );
        let fault = read_link_file("jobs=\nnotes.org -> orgs").expect_err("an arrow");
        assert!(fault.message.contains("line 2"), "{fault}");
    }

    #[test]
    fn links_and_whole_tables_need_a_customer() {
        let customer = |rows: &str| Customer {
            rows: rows.split_whitespace().map(str::to_owned).collect(),
            links: vec!["jobs=".to_owned()],
        };
        assert!(customer("").check().is_err());
        assert!(customer("countries").check().is_err());
        assert_eq!(customer("countries shops=1").check(), Ok(()));
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in r#"[aé". ,():=]{0,16}"#) {
            let codes = [NamedRows::read(&text).err(), TypedLink::read(&text).err()];
            prop_assert!(codes.iter().flatten().all(|fault| fault.hint.is_some()));
        }
    }
}
