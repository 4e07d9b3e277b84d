//! Finds values of the server's types.
//!
//! No type is known here. The server says which of a list of literals a type accepts, and which of
//! its functions and operators return the type. Their results are preferred if they are stored
//! differently from the value that their text gives, or if their text is unusual.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use std::collections::{BTreeMap, BTreeSet};

use super::types::{self, DataType, Oid, Shape, Types, parse_oid};
use crate::Result;
use crate::session::{Session, quote_literal};

/// Expressions of type text, one on each line.
const LITERALS: &str = include_str!("literals.txt");

/// The number of calls that are tried for a type.
const CALLS: usize = 700;

/// The number of results that are kept of each [`Storage`], and of the shortest.
const KEPT_RESULTS: usize = 4;

/// Evaluates an expression. Returns nothing if it fails or is null.
const EVALUATE: &str = "
    CREATE FUNCTION pg_temp.evaluate(expression text, type text, OUT storage text, OUT length int, OUT digest text)
    LANGUAGE plpgsql AS $$
    DECLARE printed text;
    BEGIN
        EXECUTE format('SELECT CASE WHEN num_nonnulls(v) = 1 THEN format(''%%s'', v) END FROM (SELECT %s AS v) s', expression) INTO printed;
        IF printed IS NULL OR octet_length(printed) > 20000 THEN RETURN; END IF;
        length := octet_length(printed);
        digest := md5(printed);
        BEGIN
            EXECUTE format('SELECT CASE WHEN record_image_eq(ROW(%s), ROW(%L::%s)) THEN ''parsed'' ELSE ''other'' END',
                expression, printed, type) INTO storage;
        EXCEPTION WHEN OTHERS THEN storage := 'unreadable';
        END;
    EXCEPTION WHEN OTHERS OR ASSERT_FAILURE THEN RETURN;
    END $$";

/// The functions that compute a value from their arguments alone, each with a template for its call.
const FUNCTIONS: &str = "
    SELECT p.prorettype, array_to_string(p.proargtypes, ' '),
        CASE WHEN o.oid IS NULL THEN quote_ident(p.proname) END, o.oprname
    FROM pg_proc p LEFT JOIN pg_operator o ON o.oprcode = p.oid
    WHERE p.prokind = 'f' AND p.provolatile <> 'v' AND NOT p.proretset AND p.pronargs BETWEEN 1 AND 4
        AND p.provariadic = 0 AND pg_function_is_visible(p.oid)
        AND p.proname !~ '^(_|age$|mxid_age$|pg_|has_|txid_|binary_upgrade_|postgis_|(database|schema|table)_to_)'
    ORDER BY p.oid, o.oid";

/// How a value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Storage {
    /// As if its text had been parsed.
    Parsed,
    Other,
    /// The server rejects its text.
    Unreadable,
}

#[derive(Debug)]
struct Evaluation {
    expression: String,
    storage: Storage,
    /// The length of its text, in bytes.
    length: usize,
    /// A digest of its text.
    digest: String,
}

#[derive(Debug, Clone)]
struct Function {
    result: Oid,
    arguments: Vec<Oid>,
    /// It is empty for an operator.
    name: String,
    operator: String,
}

/// The types of the server and its extensions, with expressions for their values.
#[derive(Debug)]
pub(crate) struct Values {
    session: Session,
    pub(crate) types: Types,
    functions: Vec<Function>,
    /// Whether values are used that no dump can bring back.
    allows_unreadable: bool,
    literals: BTreeMap<Oid, Vec<String>>,
    results: BTreeMap<Oid, Vec<String>>,
}

impl Values {
    pub(crate) fn read(session: Session, allows_unreadable: bool) -> Result<Self> {
        let types = types::read(&session, &format!("{} {}", types::QUERY, types::ORDER))?;
        let functions = session.rows(FUNCTIONS)?.into_iter();
        let functions = functions.map(|[result, arguments, name, operator]| Function {
            result: parse_oid(&result),
            arguments: arguments.split(' ').map(parse_oid).collect(),
            name,
            operator,
        });
        prepare(&session)?;
        Ok(Self {
            functions: functions.collect(),
            session,
            types,
            allows_unreadable,
            literals: BTreeMap::new(),
            results: BTreeMap::new(),
        })
    }

    /// Returns the types that a column can have, without arrays and the rows of tables.
    pub(crate) fn column_types(&self) -> impl Iterator<Item = (Oid, &DataType)> {
        let is_listed = |(_, data_type): &(Oid, &DataType)| {
            !matches!(
                data_type.shape,
                Shape::Pseudo | Shape::Array(_) | Shape::Composite(_)
            )
        };
        let all = self.types.iter().map(|(oid, data_type)| (*oid, data_type));
        all.filter(is_listed)
    }

    /// Goes on with another session, after a call has ended the last one.
    pub(crate) fn resume(&mut self, session: Session) -> Result<()> {
        prepare(&session)?;
        self.session = session;
        Ok(())
    }

    /// Finds the values of a type and of its arrays. After an error, it has only its literals.
    pub(crate) fn explore(&mut self, oid: Oid, random: &mut StdRng) -> Result<()> {
        for oid in std::iter::once(oid).chain(self.types[&oid].array) {
            if !self.results.contains_key(&oid) {
                let results = self.find_results(oid, random)?;
                self.results.insert(oid, results);
            }
        }
        Ok(())
    }

    /// Returns an expression of a type that was explored, or was an argument on the way.
    pub(crate) fn draw(&self, oid: Oid, random: &mut StdRng) -> Option<String> {
        let pools = [self.literals.get(&oid), self.results.get(&oid)];
        let pools: Vec<_> = pools
            .into_iter()
            .flatten()
            .filter(|pool| !pool.is_empty())
            .collect();
        pools.choose(random)?.choose(random).cloned()
    }

    fn find_literals(&mut self, oid: Oid, random: &mut StdRng) -> Result<&[String]> {
        if !self.literals.contains_key(&oid) {
            let name = self.types[&oid].name.clone();
            let mut candidates = Vec::new();
            if let Shape::Array(element) = self.types[&oid].shape {
                let elements = self.find_literals(element, random)?.to_vec();
                for _ in 0..12 {
                    let mut draw = |random: &mut StdRng| elements.choose(random).cloned();
                    candidates.push(build_array(&name, random, &mut draw));
                }
            } else {
                // Another server may have an object with this number, and print its name.
                let is_unsafe = |literal: &str| name.starts_with("reg") && literal == "'32767'";
                let literals = LITERALS.lines().filter(|literal| !is_unsafe(literal));
                candidates.extend(literals.map(|literal| format!("{literal}::{name}")));
            }
            let mut texts = BTreeSet::new();
            let accepted = self.evaluate(&candidates, oid)?.into_iter();
            let distinct = accepted.filter(|value| texts.insert(value.digest.clone()));
            let literals = distinct.map(|value| value.expression).collect();
            self.literals.insert(oid, literals);
        }
        Ok(&self.literals[&oid])
    }

    fn find_results(&mut self, oid: Oid, random: &mut StdRng) -> Result<Vec<String>> {
        self.find_literals(oid, random)?;
        let functions = self.functions.iter();
        let functions: Vec<_> = functions
            .filter_map(|function| self.specialise(function, oid))
            .collect();
        let mut calls = BTreeSet::new();
        for _ in 0..CALLS.min(functions.len() * 30) {
            let function = functions.choose(random).expect("there are functions");
            calls.extend(self.draw_call(function, random)?);
        }
        let mut results = self.evaluate(&calls.into_iter().collect::<Vec<_>>(), oid)?;
        results.shuffle(random);
        let mut kept = Vec::new();
        for storage in [Storage::Parsed, Storage::Other, Storage::Unreadable] {
            let of_kind = results.iter().filter(|value| value.storage == storage);
            kept.extend(
                of_kind
                    .take(KEPT_RESULTS)
                    .map(|value| value.expression.clone()),
            );
        }
        results.sort_by(|a, b| (a.length, &a.digest).cmp(&(b.length, &b.digest)));
        results.dedup_by(|a, b| a.digest == b.digest);
        let shortest = results.into_iter().take(KEPT_RESULTS);
        kept.extend(shortest.map(|value| value.expression));
        Ok(kept)
    }

    /// Returns a function that returns a type, with the types that its polymorphic arguments then have.
    fn specialise(&self, function: &Function, result: Oid) -> Option<Function> {
        let resolve = |oid: Oid| {
            let declared = self.types.get(&oid)?;
            if declared.shape != Shape::Pseudo {
                return Some(oid);
            }
            match (declared.name.as_str(), &self.types[&result].shape) {
                ("anyarray" | "anycompatiblearray", Shape::Array(_))
                | ("anyrange", Shape::Range(_))
                | ("anymultirange", Shape::Multirange(_)) => Some(result),
                ("anyelement" | "anycompatible", Shape::Array(part))
                | ("anyrange", Shape::Multirange(part)) => Some(*part),
                _ => None,
            }
        };
        resolve(function.result).filter(|oid| *oid == result)?;
        let arguments = function.arguments.iter().map(|oid| resolve(*oid));
        Some(Function {
            result,
            arguments: arguments.collect::<Option<_>>()?,
            ..function.clone()
        })
    }

    fn draw_call(&mut self, function: &Function, random: &mut StdRng) -> Result<Option<String>> {
        let mut arguments = Vec::new();
        for oid in &function.arguments {
            let literals = self.find_literals(*oid, random)?.iter();
            let modest: Vec<_> = literals.filter(|literal| is_modest(literal)).collect();
            let Some(argument) = modest.choose(random) else {
                return Ok(None);
            };
            arguments.push((*argument).clone());
        }
        Ok(Some(match (function.name.as_str(), &arguments[..]) {
            ("", [right]) => format!("({} {right})", function.operator),
            ("", [left, right]) => format!("({left} {} {right})", function.operator),
            (name, _) => format!("{name}({})", arguments.join(", ")),
        }))
    }

    fn evaluate(&self, expressions: &[String], oid: Oid) -> Result<Vec<Evaluation>> {
        let list: Vec<_> = expressions
            .iter()
            .map(|expression| quote_literal(expression))
            .collect();
        let sql = format!(
            "SELECT expression, storage, length, digest
             FROM unnest(ARRAY[{}]::text[]) WITH ORDINALITY AS e (expression, n), pg_temp.evaluate(expression, {})
             WHERE storage IS NOT NULL ORDER BY n",
            list.join(", "),
            quote_literal(&self.types[&oid].name)
        );
        let rows = match self.session.rows(&sql) {
            Ok(rows) => rows,
            // The database's encoding lacks a character of one of them.
            Err(error) if error.is_about_rows() => {
                if expressions.len() == 1 {
                    return Ok(Vec::new());
                }
                let (first, second) = expressions.split_at(expressions.len() / 2);
                let mut evaluations = self.evaluate(first, oid)?;
                evaluations.extend(self.evaluate(second, oid)?);
                return Ok(evaluations);
            }
            Err(error) => return Err(format!("{}: {error}", self.types[&oid].name).into()),
        };
        let mut evaluations = Vec::new();
        for [expression, storage, length, digest] in rows {
            let storage = match storage.as_str() {
                "parsed" => Storage::Parsed,
                "other" => Storage::Other,
                _ if self.allows_unreadable => Storage::Unreadable,
                _ => continue,
            };
            evaluations.push(Evaluation {
                expression,
                storage,
                length: length.parse()?,
                digest,
            });
        }
        Ok(evaluations)
    }
}

fn prepare(session: &Session) -> Result<()> {
    session.run(EVALUATE)?;
    Ok(session.run("SET statement_timeout = '60s'")?)
}

/// Whether a literal is a safe argument. A long text or a large count can make a call take minutes.
fn is_modest(literal: &str) -> bool {
    let mut numbers = literal
        .split('\'')
        .filter_map(|text| text.parse::<f64>().ok());
    let is_large = numbers.any(|number| number.is_finite() && number.abs() > 100.0);
    !is_large && !literal.contains("generate_series") && !literal.contains("repeat")
}

/// Returns an array of any shape, whose elements come from `draw` or are null.
pub(crate) fn build_array(
    name: &str,
    random: &mut StdRng,
    draw: &mut dyn FnMut(&mut StdRng) -> Option<String>,
) -> String {
    let length = random.random_range(0..4);
    let is_matrix = length > 0 && random.random_ratio(1, 8);
    let mut draw_row = || {
        let element = |_| {
            let value = draw(random).filter(|_| random.random_ratio(4, 5));
            value.unwrap_or_else(|| "NULL".to_owned())
        };
        (0..length).map(element).collect::<Vec<_>>().join(", ")
    };
    if is_matrix {
        format!("ARRAY[[{}], [{}]]::{name}", draw_row(), draw_row())
    } else {
        format!("ARRAY[{}]::{name}", draw_row())
    }
}
