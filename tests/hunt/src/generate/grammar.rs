//! Reads the syntax of SQL commands, as `\help` of `psql` prints it, and draws statements from it.
//!
//! Words in upper case stand for themselves, and those in lower case for a definition or a
//! placeholder. `[ a ]` is optional, `{ a | b }` is a choice, and `[, ...]` repeats what precedes it.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The share of the optional parts that are used.
const OPTIONAL_SHARE: f64 = 0.3;

/// The share of the lists that get a second item.
const REPEAT_SHARE: f64 = 0.15;

/// The definition whose alternatives count as forms of their own.
const ACTION: &str = "action";

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    Token(String),
    Sequence(Vec<Node>),
    Choice(Vec<Node>),
    Optional(Box<Node>),
    List { item: Box<Node>, separator: String },
}

type Definitions = BTreeMap<String, Node>;

/// One way to use a command, such as `ALTER TABLE … SET { LOGGED | UNLOGGED }`.
#[derive(Debug, Clone)]
pub(crate) struct Form {
    /// Its syntax, on one line.
    pub(crate) text: String,
    root: Node,
    /// The first `action` of the root.
    action: Option<Node>,
    definitions: Arc<Definitions>,
}

/// Supplies the text of placeholders.
pub(crate) trait Placeholders {
    fn random(&mut self) -> &mut StdRng;

    /// Returns the text for a name, which follows `before`. Without one, there is no statement.
    fn fill(&mut self, name: &str, before: &[String]) -> Option<String>;

    /// Begins another item of a list, which should name other objects.
    fn begin_item(&mut self);
}

impl Form {
    /// Reads one form, without definitions.
    pub(crate) fn read(text: &str) -> Self {
        Self {
            text: join_lines(text),
            root: parse(text),
            action: None,
            definitions: Arc::default(),
        }
    }

    /// Reads all forms in the syntax of a command.
    pub(crate) fn read_all(syntax: &str) -> Vec<Self> {
        let mut sections = vec![("", Vec::new())];
        for line in syntax.lines().filter(|line| !line.trim().is_empty()) {
            match sections.last_mut() {
                Some((_, lines)) if !line.ends_with(':') => lines.push(line),
                _ => sections.push((line, Vec::new())),
            }
        }
        let mut definitions = Definitions::new();
        let mut actions = Vec::new();
        for (heading, lines) in &sections[1..] {
            let is_name = |word: &&str| !["where", "and"].contains(word);
            let Some(name) = heading.split(' ').find(is_name) else {
                continue;
            };
            let mut alternatives = vec![lines.join(" ")];
            if heading.contains("one of") {
                alternatives = split_entries(lines);
            }
            let nodes = alternatives.iter().map(|text| parse(text)).collect();
            definitions.insert(name.to_owned(), Node::Choice(nodes));
            if name == ACTION {
                actions = alternatives;
            }
        }
        let definitions = Arc::new(definitions);
        let mut forms = Vec::new();
        for text in split_entries(&sections[0].1) {
            let form = Self {
                definitions: definitions.clone(),
                ..Self::read(&text)
            };
            if text.split(' ').any(|word| word == ACTION) {
                forms.extend(actions.iter().map(|action| form.with_action(action)));
            } else {
                forms.push(form);
            }
        }
        forms
    }

    fn with_action(&self, action: &str) -> Self {
        Self {
            text: self.text.replace(ACTION, action),
            action: Some(parse(action)),
            ..self.clone()
        }
    }

    /// Returns its text without the optional parts, which differ between versions.
    pub(crate) fn summarise(&self) -> String {
        let mut summary = String::new();
        let mut depth = 0;
        for sign in self.text.chars() {
            match sign {
                '[' => depth += 1,
                ']' => depth -= 1,
                _ if depth == 0 => summary.push(sign),
                _ => {}
            }
        }
        join_lines(&summary)
    }

    /// Draws the statements of this form. A semicolon in it separates them.
    pub(crate) fn draw(&self, placeholders: &mut impl Placeholders) -> Option<Vec<String>> {
        let mut drawing = Drawing {
            definitions: &self.definitions,
            action: self.action.as_ref(),
            placeholders,
            statements: Vec::new(),
            tokens: Vec::new(),
        };
        drawing.add(&self.root)?;
        drawing.end_statement();
        Some(drawing.statements)
    }
}

fn join_lines(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Joins each line with the more indented ones that follow it.
fn split_entries(lines: &[&str]) -> Vec<String> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut entries: Vec<String> = Vec::new();
    for line in lines {
        match entries.last_mut() {
            Some(entry) if indent(line) > indent(lines[0]) => entry.push_str(line),
            _ => entries.push((*line).to_owned()),
        }
    }
    entries.iter().map(|entry| join_lines(entry)).collect()
}

fn parse(text: &str) -> Node {
    let mut spaced = text.replace("...", " ... ");
    for sign in ["[", "]", "{", "}", "|", "(", ")", ",", ";", "="] {
        spaced = spaced.replace(sign, &format!(" {sign} "));
    }
    parse_choice(&mut spaced.split_whitespace())
}

/// Parses up to and including the closing bracket.
fn parse_choice<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Node {
    let mut alternatives = Vec::new();
    let mut sequence = Vec::new();
    while let Some(token) = tokens.next() {
        match token {
            "]" | "}" => break,
            "|" => alternatives.push(Node::Sequence(std::mem::take(&mut sequence))),
            "{" => sequence.push(parse_choice(tokens)),
            "[" => {
                let inner = parse_choice(tokens);
                let node = match find_separator(&inner) {
                    Some(separator) => Node::List {
                        item: Box::new(pop_item(&mut sequence)),
                        separator,
                    },
                    None => Node::Optional(Box::new(inner)),
                };
                sequence.push(node);
            }
            _ => sequence.push(Node::Token(token.to_owned())),
        }
    }
    if alternatives.is_empty() {
        return Node::Sequence(sequence);
    }
    alternatives.push(Node::Sequence(sequence));
    Node::Choice(alternatives)
}

/// Returns the separator, if the content of square brackets stands for a repetition.
fn find_separator(inner: &Node) -> Option<String> {
    let Node::Sequence(nodes) = inner else {
        return None;
    };
    match &nodes[..] {
        [Node::Token(dots)] if dots == "..." => Some(String::new()),
        [Node::Token(separator), Node::Token(dots)] if dots == "..." => Some(separator.clone()),
        _ => None,
    }
}

/// Removes the item of a list from the end: the last required part, with the options after it.
fn pop_item(sequence: &mut Vec<Node>) -> Node {
    let is_required = |node: &Node| !matches!(node, Node::Optional(_));
    let start = sequence.iter().rposition(is_required).unwrap_or(0);
    Node::Sequence(sequence.split_off(start))
}

struct Drawing<'a, P> {
    definitions: &'a Definitions,
    action: Option<&'a Node>,
    placeholders: &'a mut P,
    statements: Vec<String>,
    tokens: Vec<String>,
}

impl<'a, P: Placeholders> Drawing<'a, P> {
    fn add(&mut self, node: &'a Node) -> Option<()> {
        match node {
            Node::Token(token) => self.add_token(token),
            Node::Sequence(nodes) => nodes.iter().try_for_each(|node| self.add(node)),
            Node::Choice(nodes) => {
                let node = nodes.choose(self.placeholders.random())?;
                self.add(node)
            }
            Node::Optional(node) => {
                if self.placeholders.random().random_bool(OPTIONAL_SHARE) {
                    self.try_add("", node);
                }
                Some(())
            }
            Node::List { item, separator } => {
                self.add(item)?;
                if self.placeholders.random().random_bool(REPEAT_SHARE) {
                    self.placeholders.begin_item();
                    self.try_add(separator, item);
                }
                Some(())
            }
        }
    }

    /// Adds a part that the statement can do without, if its placeholders can be filled.
    fn try_add(&mut self, separator: &str, node: &'a Node) {
        let length = self.tokens.len();
        if !separator.is_empty() {
            self.tokens.push(separator.to_owned());
        }
        if self.add(node).is_none() {
            self.tokens.truncate(length);
        }
    }

    fn add_token(&mut self, token: &str) -> Option<()> {
        if token == ";" {
            self.end_statement();
            return Some(());
        }
        if !token.starts_with(char::is_lowercase) {
            self.tokens.push(token.to_owned());
            return Some(());
        }
        let action = self.action.take_if(|_| token == ACTION);
        if let Some(node) = action.or_else(|| self.definitions.get(token)) {
            return self.add(node);
        }
        let text = self.placeholders.fill(token, &self.tokens)?;
        if !text.is_empty() {
            self.tokens.push(text);
        }
        Some(())
    }

    fn end_statement(&mut self) {
        let mut statement = String::new();
        for token in self.tokens.drain(..) {
            let is_attached = [")", ","].contains(&token.as_str()) || statement.ends_with('(');
            if !statement.is_empty() && !is_attached {
                statement.push(' ');
            }
            statement.push_str(&token);
        }
        if !statement.is_empty() {
            self.statements.push(statement);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use std::collections::BTreeSet;

    const SYNTAX: &str = "
PAINT [ ONLY ] name
    action [, ... ]
PAINT name OVER [ missing ]

where action is one of:

    IN { RED | shade }
    WITH ( name
      [, ...] )

and shade is:

DARK |
LIGHT";

    struct Names(StdRng);

    impl Placeholders for Names {
        fn random(&mut self) -> &mut StdRng {
            &mut self.0
        }

        fn fill(&mut self, name: &str, _: &[String]) -> Option<String> {
            (name == "name").then(|| "x".to_owned())
        }

        fn begin_item(&mut self) {}
    }

    fn draw_many(form: &Form) -> BTreeSet<String> {
        let mut names = Names(StdRng::seed_from_u64(1));
        let statements = (0..2000).filter_map(|_| form.draw(&mut names));
        statements.flatten().collect()
    }

    #[test]
    fn each_action_is_a_form_that_gives_all_its_statements() {
        let forms = Form::read_all(SYNTAX);
        assert_eq!(forms.len(), 3);
        let statements = draw_many(&forms[0]);
        for expected in [
            "PAINT x IN RED",
            "PAINT ONLY x IN LIGHT",
            "PAINT x IN DARK, WITH (x, x)",
        ] {
            assert!(statements.contains(expected), "{statements:?}");
        }
        assert!(statements.iter().all(|sql| sql.contains("x IN ")));
    }

    #[test]
    fn a_placeholder_without_text_ends_only_its_optional_part() {
        let forms = Form::read_all(SYNTAX);
        assert_eq!(draw_many(&forms[2]), ["PAINT x OVER".to_owned()].into());
        assert!(draw_many(&Form::read("PAINT missing")).is_empty());
    }
}
