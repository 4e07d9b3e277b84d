//! Finds the tables that a function may read, although it claims to be immutable.
//!
//! The server records no dependencies for a function body in quotes, and the body may be in any
//! language. So every name in the body counts as a use. The result may have too many tables, which
//! only costs time.

mod archive;

use holdfast_postgres_server::identifier::cut;
use std::collections::{BTreeMap, BTreeSet};

/// Every query of a table has one of these words.
const QUERY_WORDS: [&str; 2] = ["from", "table"];

/// The words that run a text as a query, or read a large object.
const DYNAMIC_WORDS: [&str; 12] = [
    "cursor_to_xml",
    "execute",
    "lo_get",
    "lo_open",
    "query_to_xml",
    "spi_exec",
    "spi_exec_query",
    "spi_prepare",
    "spi_query",
    "table_to_xml",
    "ts_rewrite",
    "ts_stat",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// A table or a view.
    Relation,
    Function,
    /// An operator, or a cast. The name of a cast is that of its result's type.
    Operator,
}

#[derive(Debug)]
pub struct CallNode<Id> {
    pub kind: NodeKind,
    /// The name, without schema and arguments.
    pub name: String,
    /// A function's body. Empty for other objects.
    pub body: String,
    /// The dependencies that the server has recorded for the object.
    pub needs: Vec<Id>,
}

/// The relations that some functions may read, directly or through other objects.
#[derive(Debug, PartialEq, Eq)]
pub struct PossibleReads<Id> {
    pub relations: BTreeSet<Id>,
    /// Whether any of the functions builds a query or opens a large object, and so may read
    /// anything else too.
    pub is_dynamic: bool,
}

#[derive(Debug)]
pub struct CallGraph<Id> {
    nodes: BTreeMap<Id, CallNode<Id>>,
    /// The nodes by the last word of their names, which is empty for a name of signs.
    by_word: BTreeMap<String, Vec<Id>>,
}

impl<Id: Copy + Ord> CallGraph<Id> {
    pub fn new(nodes: BTreeMap<Id, CallNode<Id>>) -> Self {
        let mut by_word: BTreeMap<_, Vec<Id>> = BTreeMap::new();
        for (id, node) in &nodes {
            let word = split_words(&node.name).next_back().unwrap_or_default();
            by_word.entry(word).or_default().push(*id);
        }
        Self { nodes, by_word }
    }

    pub fn find_reads(&self, functions: impl IntoIterator<Item = Id>) -> PossibleReads<Id> {
        let mut reads = PossibleReads {
            relations: BTreeSet::new(),
            is_dynamic: false,
        };
        let mut seen = BTreeSet::new();
        let mut open: Vec<_> = functions.into_iter().collect();
        while let Some(id) = open.pop() {
            let Some(node) = self.nodes.get(&id) else {
                continue;
            };
            if !seen.insert(id) {
                continue;
            }
            if node.kind == NodeKind::Relation {
                reads.relations.insert(id);
            }
            let body = FunctionBody::new(&node.body);
            reads.is_dynamic |= body.has_any(&DYNAMIC_WORDS);
            open.extend(&node.needs);
            open.extend(self.find_named(&body));
        }
        reads
    }

    fn find_named(&self, body: &FunctionBody<'_>) -> impl Iterator<Item = Id> {
        let words = body.words.iter().map(String::as_str).chain([""]);
        let candidates = words.filter_map(|word| self.by_word.get(word)).flatten();
        candidates
            .copied()
            .filter(|id| body.may_use(&self.nodes[id]))
    }
}

struct FunctionBody<'a> {
    text: &'a str,
    words: BTreeSet<String>,
    /// The words before a parenthesis or after a dot. The notation `row.f` also calls a function.
    called: BTreeSet<String>,
}

impl<'a> FunctionBody<'a> {
    fn new(text: &'a str) -> Self {
        let before_parenthesis = text
            .rsplit('(')
            .skip(1)
            .filter_map(|piece| split_words(piece).next_back());
        let after_dot = text
            .split('.')
            .skip(1)
            .filter_map(|piece| split_words(piece).next());
        Self {
            text,
            words: split_words(text).collect(),
            called: before_parenthesis.chain(after_dot).collect(),
        }
    }

    fn has_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.words.contains(*word))
    }

    /// Only words are compared, so it does not matter how a name is quoted.
    fn may_use<Id>(&self, node: &CallNode<Id>) -> bool {
        let words: Vec<_> = split_words(&node.name).collect();
        if words.is_empty() {
            return self.text.contains(&node.name);
        }
        let is_in_place = match node.kind {
            NodeKind::Relation => self.has_any(&QUERY_WORDS),
            NodeKind::Function => words.iter().any(|word| self.called.contains(word)),
            NodeKind::Operator => true,
        };
        is_in_place && words.iter().all(|word| self.words.contains(word))
    }
}

fn split_words(text: &str) -> impl DoubleEndedIterator<Item = String> {
    text.split(|letter: char| letter.is_ascii() && !letter.is_ascii_alphanumeric() && letter != '_')
        .filter(|word| !word.is_empty())
        .map(|word| cut(word).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::NodeKind::{Function, Operator, Relation};
    use super::*;

    fn find_reads(body: &str) -> PossibleReads<&'static str> {
        let nodes = [
            (Function, "start", body, None),
            (Function, "rate", "SELECT rate(n) FROM rates", None),
            (Operator, "<#>", "", Some("rate")),
            (Operator, "euros", "", Some("rate")),
            (Relation, "rates", "", None),
            (Relation, "recent", "", Some("rates")),
            (Relation, "Große \"Namen\"", "", None),
        ];
        let nodes = nodes.map(|(kind, name, body, need)| {
            let node = CallNode {
                kind,
                name: name.to_owned(),
                body: body.to_owned(),
                needs: need.into_iter().collect(),
            };
            (name, node)
        });
        CallGraph::new(nodes.into()).find_reads(["start"])
    }

    #[test]
    fn a_table_is_found_however_it_is_reached() {
        for (body, relations) in [
            ("RETURN (TABLE public.RATES)", &["rates"][..]),
            ("RETURN \"rate\" ($1)", &["rates"]),
            ("RETURN $1.rate", &["rates"]),
            ("RETURN $1<#>-1", &["rates"]),
            ("RETURN $1::euros", &["rates"]),
            ("x := n FROM recent", &["rates", "recent"]),
            (r#"SELECT FROM "Große ""Namen""""#, &["Große \"Namen\""]),
        ] {
            assert_eq!(
                find_reads(body).relations.into_iter().collect::<Vec<_>>(),
                relations,
                "{body}"
            );
        }
        assert!(find_reads("EXECUTE $1 INTO x").is_dynamic);
    }

    #[test]
    fn a_function_that_only_computes_reads_nothing() {
        for body in [
            "SELECT lower(rates) || rate",
            "SELECT max(x) FROM unnest(all_rates) x",
        ] {
            let reads = find_reads(body);
            assert!(reads.relations.is_empty() && !reads.is_dynamic, "{body}");
        }
    }
}
