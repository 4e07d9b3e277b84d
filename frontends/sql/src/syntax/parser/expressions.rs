//! Expressions.

use super::{ParseResult, Parser};
use crate::error::{SqlError, state};
use crate::syntax::expression::{
    BinaryOperator, Case, ColumnName, Expr, FunctionCall, TypeName, UnaryOperator,
};
use crate::syntax::token::TokenKind;

/// The most operators that may be applied to each other's results. A chain such as `1 + 1 + 1`
/// is parsed in a loop, but evaluating, printing and dropping it recurse once per operator.
/// An unoptimised build needs about 10 KiB of stack for each.
const MAX_CHAIN: usize = 256;

impl Parser<'_> {
    /// Parses an expression.
    pub(super) fn expr(&mut self) -> ParseResult<Expr> {
        self.nested(|parser| {
            parser.chain(Self::conjunction, |parser| {
                parser.word("OR").then_some(BinaryOperator::Or)
            })
        })
    }

    fn conjunction(&mut self) -> ParseResult<Expr> {
        self.chain(Self::negation, |parser| {
            parser.word("AND").then_some(BinaryOperator::And)
        })
    }

    /// Operands with left-associative operators between them.
    fn chain(
        &mut self,
        operand: fn(&mut Self) -> ParseResult<Expr>,
        operator: fn(&mut Self) -> Option<BinaryOperator>,
    ) -> ParseResult<Expr> {
        let siblings = std::mem::take(&mut self.longest_chain);
        let mut left = operand(self)?;
        while let Some(operator) = operator(self) {
            left = binary(operator, left, operand(self)?);
            self.extend_chain()?;
        }
        self.longest_chain = self.longest_chain.max(siblings);
        Ok(left)
    }

    /// Counts one more operator on top of the operands that were just parsed.
    fn extend_chain(&mut self) -> ParseResult<()> {
        self.longest_chain += 1;
        if self.longest_chain <= MAX_CHAIN {
            return Ok(());
        }
        let message = format!("the expression chains more than {MAX_CHAIN} operators");
        let error = SqlError::new(state::STATEMENT_TOO_COMPLEX, message);
        Err(self.point(error.hint("write a long list of alternatives with IN (…)")))
    }

    /// Takes the next token if it is the symbol of one of these operators.
    fn operator(&mut self, operators: &[BinaryOperator]) -> Option<BinaryOperator> {
        let mut operators = operators.iter().copied();
        operators.find(|operator| self.symbol(operator.as_str()))
    }

    fn negation(&mut self) -> ParseResult<Expr> {
        if self.word("NOT") {
            let operand = self.nested(Self::negation)?;
            return Ok(Expr::Unary(UnaryOperator::Not, Box::new(operand)));
        }
        self.comparison()
    }

    fn comparison(&mut self) -> ParseResult<Expr> {
        let left = self.operand()?;
        const SYMBOLS: [(&str, BinaryOperator); 7] = [
            ("=", BinaryOperator::Equal),
            ("<>", BinaryOperator::Unequal),
            ("!=", BinaryOperator::Unequal),
            ("<=", BinaryOperator::LessOrEqual),
            (">=", BinaryOperator::GreaterOrEqual),
            ("<", BinaryOperator::Less),
            (">", BinaryOperator::Greater),
        ];
        for (symbol, operator) in SYMBOLS {
            if self.symbol(symbol) {
                let right = self.operand()?;
                return Ok(binary(operator, left, right));
            }
        }
        if self.word("IS") {
            let is_negated = self.word("NOT");
            self.expect("NULL")?;
            return Ok(Expr::IsNull {
                operand: Box::new(left),
                is_negated,
            });
        }
        let is_negated = self.word("NOT");
        if self.word("IN") {
            self.expect_symbol("(")?;
            if matches!(self.peek(), TokenKind::Word(word) if word == "select" || word == "with") {
                return Err(self.point(SqlError::unsupported("a query in IN: list the values")));
            }
            let list = self.list(Self::expr)?;
            self.expect_symbol(")")?;
            return Ok(Expr::In {
                operand: Box::new(left),
                list,
                is_negated,
            });
        }
        if self.word("LIKE") {
            let operator = if is_negated {
                BinaryOperator::NotLike
            } else {
                BinaryOperator::Like
            };
            return Ok(binary(operator, left, self.operand()?));
        }
        if self.word("ILIKE") {
            let operator = if is_negated {
                BinaryOperator::NotIlike
            } else {
                BinaryOperator::Ilike
            };
            return Ok(binary(operator, left, self.operand()?));
        }
        if self.word("BETWEEN") {
            let low = self.operand()?;
            self.expect("AND")?;
            let high = self.operand()?;
            return Ok(Expr::Between {
                operand: Box::new(left),
                bounds: Box::new([low, high]),
                is_negated,
            });
        }
        if is_negated {
            Err(self.syntax_error())
        } else {
            Ok(left)
        }
    }

    /// Parses an expression that has no comparison, AND, OR or NOT outside parentheses.
    pub(super) fn operand(&mut self) -> ParseResult<Expr> {
        use BinaryOperator::{Concat, Minus, Part, PartAsText, Plus};
        self.chain(Self::product, |parser| {
            parser.operator(&[Plus, Minus, Concat, PartAsText, Part])
        })
    }

    fn product(&mut self) -> ParseResult<Expr> {
        use BinaryOperator::{Divide, Modulo, Times};
        self.chain(Self::signed, |parser| {
            parser.operator(&[Times, Divide, Modulo])
        })
    }

    fn signed(&mut self) -> ParseResult<Expr> {
        if self.symbol("-") {
            let operand = self.nested(Self::signed)?;
            return Ok(Expr::Unary(UnaryOperator::Minus, Box::new(operand)));
        }
        self.symbol("+");
        let siblings = std::mem::take(&mut self.longest_chain);
        let mut expr = self.primary()?;
        loop {
            if self.symbol("::") {
                let name = self.type_name()?;
                expr = Expr::Cast(Box::new(expr), name);
            } else if self.peek_is(0, "AT") && self.peek_is(1, "TIME") {
                self.expect("AT TIME ZONE")?;
                let zone = self.primary()?;
                expr = Expr::Call(FunctionCall {
                    function: "timezone".to_owned(),
                    arguments: vec![zone, expr],
                    is_of_rows: false,
                    is_distinct: false,
                });
            } else {
                self.longest_chain = self.longest_chain.max(siblings);
                return Ok(expr);
            }
            self.extend_chain()?;
        }
    }

    /// Parses the rest of a CASE expression.
    fn case(&mut self) -> ParseResult<Expr> {
        let operand = if self.peek_is(0, "WHEN") {
            None
        } else {
            Some(self.expr()?)
        };
        self.expect("WHEN")?;
        let mut branches = Vec::new();
        loop {
            let when = self.expr()?;
            self.expect("THEN")?;
            branches.push((when, self.expr()?));
            if !self.word("WHEN") {
                break;
            }
        }
        let otherwise = if self.word("ELSE") {
            Some(self.expr()?)
        } else {
            None
        };
        self.expect("END")?;
        Ok(Expr::Case(Box::new(Case {
            operand,
            branches,
            otherwise,
        })))
    }

    pub(super) fn type_name(&mut self) -> ParseResult<TypeName> {
        let start = self.at;
        let name = self.name("a type")?;
        if name == "timestamp" && self.word("WITH") {
            self.expect("TIME ZONE")?;
        }
        let known = TypeName::ALL
            .into_iter()
            .find(|(_, names)| names.contains(&name.as_str()));
        match known {
            Some((known, _)) => Ok(known),
            None => Err(self.point_at(
                SqlError::new(
                    state::UNDEFINED_OBJECT,
                    format!("type \"{name}\" does not exist"),
                ),
                start,
            )),
        }
    }

    fn primary(&mut self) -> ParseResult<Expr> {
        let expr = match self.peek() {
            TokenKind::Text(text) => Expr::Text(text.clone()),
            TokenKind::Number(number) => Expr::Number(number.clone()),
            TokenKind::Placeholder(number) => Expr::Placeholder(*number),
            TokenKind::Symbol("(") => {
                self.advance();
                let expr = self.expr()?;
                self.expect_symbol(")")?;
                return Ok(expr);
            }
            TokenKind::Word(word) => match word.as_str() {
                "null" => Expr::Null,
                "true" => Expr::Bool(true),
                "false" => Expr::Bool(false),
                "case" => {
                    self.advance();
                    return self.nested(Self::case);
                }
                "interval" => match &self.token(1).kind {
                    TokenKind::Text(text) => {
                        let text = text.clone();
                        self.advance();
                        Expr::Interval(text)
                    }
                    _ => return self.column_or_call(),
                },
                _ => return self.column_or_call(),
            },
            TokenKind::Name(_) => return self.column_or_call(),
            _ => {
                self.expecting("an expression");
                return Err(self.syntax_error());
            }
        };
        self.advance();
        Ok(expr)
    }

    fn column_or_call(&mut self) -> ParseResult<Expr> {
        let is_quoted = matches!(self.peek(), TokenKind::Name(_));
        let name = self.name("an expression")?;
        if !is_quoted && self.symbol("(") {
            return self.call(name);
        }
        if self.symbol(".") {
            let inner = self.name("a column")?;
            if self.symbol("(") {
                // `pg_catalog.version()`
                return self.call(inner);
            }
            return Ok(Expr::Column(ColumnName {
                table: Some(name),
                name: inner,
            }));
        }
        // These take no parentheses.
        let is_function = [
            "current_timestamp",
            "current_user",
            "session_user",
            "current_catalog",
        ];
        if !is_quoted && is_function.contains(&name.as_str()) {
            return Ok(Expr::Call(FunctionCall {
                function: name,
                arguments: Vec::new(),
                is_of_rows: false,
                is_distinct: false,
            }));
        }
        Ok(Expr::Column(ColumnName { table: None, name }))
    }

    fn call(&mut self, function: String) -> ParseResult<Expr> {
        let mut call = FunctionCall {
            function,
            arguments: Vec::new(),
            is_of_rows: false,
            is_distinct: false,
        };
        if self.symbol("*") {
            call.is_of_rows = true;
        } else if !matches!(self.peek(), TokenKind::Symbol(")")) {
            call.is_distinct = self.word("DISTINCT");
            call.arguments = self.list(Self::expr)?;
        }
        self.expect_symbol(")")?;
        Ok(Expr::Call(call))
    }
}

fn binary(operator: BinaryOperator, left: Expr, right: Expr) -> Expr {
    Expr::Binary(operator, Box::new(left), Box::new(right))
}
