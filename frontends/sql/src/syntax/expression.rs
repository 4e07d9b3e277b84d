//! Expressions and queries.

use super::ast::Statement;

/// A string or its placeholder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Str {
    /// A literal as written. A bare word also counts as one.
    Literal(String),
    /// `$1`
    Placeholder(u16),
}

/// A scalar expression.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Expr {
    Null,
    Bool(bool),
    /// An unsigned number as written.
    Number(String),
    Text(String),
    Placeholder(u16),
    /// `INTERVAL '10s'`
    Interval(String),
    /// A column.
    Column(ColumnName),
    Unary(UnaryOperator, Box<Expr>),
    Binary(BinaryOperator, Box<Expr>, Box<Expr>),
    IsNull {
        operand: Box<Expr>,
        is_negated: bool,
    },
    In {
        operand: Box<Expr>,
        list: Vec<Expr>,
        is_negated: bool,
    },
    Between {
        operand: Box<Expr>,
        /// The lower bound, then the upper one.
        bounds: Box<[Expr; 2]>,
        is_negated: bool,
    },
    Call(FunctionCall),
    Cast(Box<Expr>, TypeName),
    Case(Box<Case>),
}

impl Expr {
    /// Returns the direct subexpressions.
    pub(crate) fn parts(&self) -> Vec<&Self> {
        match self {
            Self::Call(call) => call.arguments.iter().collect(),
            Self::Unary(_, operand) | Self::Cast(operand, _) | Self::IsNull { operand, .. } => {
                vec![operand]
            }
            Self::Binary(_, left, right) => vec![left, right],
            Self::In { operand, list, .. } => {
                std::iter::once(operand.as_ref()).chain(list).collect()
            }
            Self::Between {
                operand, bounds, ..
            } => bounds.iter().chain([operand.as_ref()]).collect(),
            Self::Case(case) => {
                let branches = case.branches.iter().flat_map(|(when, then)| [when, then]);
                (case.operand.iter().chain(branches))
                    .chain(&case.otherwise)
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the direct subexpressions mutably.
    pub(crate) fn parts_mut(&mut self) -> Vec<&mut Self> {
        match self {
            Self::Call(call) => call.arguments.iter_mut().collect(),
            Self::Unary(_, operand) | Self::Cast(operand, _) | Self::IsNull { operand, .. } => {
                vec![operand]
            }
            Self::Binary(_, left, right) => vec![left, right],
            Self::In { operand, list, .. } => {
                std::iter::once(operand.as_mut()).chain(list).collect()
            }
            Self::Between {
                operand, bounds, ..
            } => bounds.iter_mut().chain([operand.as_mut()]).collect(),
            Self::Case(case) => {
                let branches = case.branches.iter_mut();
                let branches = branches.flat_map(|(when, then)| [when, then]);
                (case.operand.iter_mut().chain(branches))
                    .chain(&mut case.otherwise)
                    .collect()
            }
            _ => Vec::new(),
        }
    }
}

/// `CASE [operand] WHEN … THEN … [ELSE …] END`
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Case {
    /// The value compared with each WHEN expression. Without it, those are conditions.
    pub(crate) operand: Option<Expr>,
    pub(crate) branches: Vec<(Expr, Expr)>,
    pub(crate) otherwise: Option<Expr>,
}

/// A column name, optionally qualified by its table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnName {
    pub(crate) table: Option<String>,
    pub(crate) name: String,
}

/// A function call.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FunctionCall {
    pub(crate) function: String,
    pub(crate) arguments: Vec<Expr>,
    /// `count(*)`
    pub(crate) is_of_rows: bool,
    pub(crate) is_distinct: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnaryOperator {
    Minus,
    Not,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BinaryOperator {
    Or,
    And,
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Like,
    NotLike,
    Ilike,
    NotIlike,
    Plus,
    Minus,
    Concat,
    Times,
    Divide,
    Modulo,
    /// `->`, which extracts part of a JSON value.
    Part,
    /// `->>`, which extracts part of a JSON value as text.
    PartAsText,
}

impl BinaryOperator {
    /// Every operator, for tests.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 20] = [
        Self::Or,
        Self::And,
        Self::Equal,
        Self::Unequal,
        Self::Less,
        Self::LessOrEqual,
        Self::Greater,
        Self::GreaterOrEqual,
        Self::Like,
        Self::NotLike,
        Self::Ilike,
        Self::NotIlike,
        Self::Plus,
        Self::Minus,
        Self::Concat,
        Self::Times,
        Self::Divide,
        Self::Modulo,
        Self::Part,
        Self::PartAsText,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Or => "OR",
            Self::And => "AND",
            Self::Equal => "=",
            Self::Unequal => "<>",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::Like => "LIKE",
            Self::NotLike => "NOT LIKE",
            Self::Ilike => "ILIKE",
            Self::NotIlike => "NOT ILIKE",
            Self::Plus => "+",
            Self::Minus => "-",
            Self::Concat => "||",
            Self::Times => "*",
            Self::Divide => "/",
            Self::Modulo => "%",
            Self::Part => "->",
            Self::PartAsText => "->>",
        }
    }
}

/// The target type of a cast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TypeName {
    Int,
    Float,
    Text,
    Bool,
    Timestamp,
    Interval,
}

impl TypeName {
    /// Every type with its accepted names. The first name is the one printed.
    pub(crate) const ALL: [(Self, &'static [&'static str]); 6] = [
        (
            Self::Int,
            &[
                "int8", "int", "bigint", "integer", "int4", "int2", "smallint",
            ],
        ),
        (
            Self::Float,
            &["float8", "float", "decimal", "numeric", "real", "float4"],
        ),
        (Self::Text, &["text", "string", "varchar", "name"]),
        (Self::Bool, &["bool", "boolean"]),
        (Self::Timestamp, &["timestamptz", "timestamp"]),
        (Self::Interval, &["interval"]),
    ];

    pub(crate) fn as_str(self) -> &'static str {
        let names = Self::ALL.iter().find(|(known, _)| *known == self);
        names
            .and_then(|(_, names)| names.first())
            .copied()
            .unwrap_or_default()
    }
}

/// A query: `SELECT …` or `VALUES …`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Query {
    Select(Box<Select>),
    Values(Vec<Vec<Expr>>),
}

/// `WITH … SELECT …`
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Select {
    pub(crate) with: Vec<(String, RowSource)>,
    pub(crate) is_distinct: bool,
    pub(crate) items: Vec<SelectItem>,
    pub(crate) from: Option<FromClause>,
    pub(crate) filter: Option<Expr>,
    pub(crate) group_by: Vec<Expr>,
    pub(crate) order_by: Vec<Order>,
    pub(crate) limit: Option<Expr>,
    pub(crate) offset: Option<Expr>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SelectItem {
    All,
    Expr { expr: Expr, alias: Option<String> },
}

/// A FROM clause.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FromClause {
    pub(crate) rows: RowSource,
    pub(crate) alias: Option<String>,
}

/// The source of a query's rows.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum RowSource {
    /// `[SHOW JOBS]`
    Statement(Box<Statement>),
    /// `(SELECT …)`
    Query(Query),
    /// A name defined by WITH.
    Named(String),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Order {
    pub(crate) expr: Expr,
    pub(crate) is_descending: bool,
    /// `None` selects the default, which puts nulls last in ascending order.
    pub(crate) nulls_first: Option<bool>,
}
