//! SELECT and VALUES.

use super::{ParseResult, Parser};
use crate::error::SqlError;
use crate::syntax::ast::Statement;
use crate::syntax::expression::{
    ColumnName, Expr, FromClause, Order, Query, RowSource, Select, SelectItem,
};
use crate::syntax::token::TokenKind;

impl Parser<'_> {
    /// Returns whether a query begins at the current token.
    pub(super) fn starts_query(&mut self) -> bool {
        for word in ["SELECT", "VALUES", "WITH"] {
            if self.peek_is(0, word) {
                return true;
            }
        }
        self.expecting("SELECT");
        self.expecting("VALUES");
        matches!(self.peek(), TokenKind::Symbol("("))
    }

    pub(super) fn query(&mut self) -> ParseResult<Query> {
        self.nested(|parser| {
            if parser.symbol("(") {
                let query = parser.query()?;
                parser.expect_symbol(")")?;
                return Ok(query);
            }
            if parser.word("VALUES") {
                return parser.list(Self::values_row).map(Query::Values);
            }
            let with = if parser.word("WITH") {
                parser.list(Self::with_item)?
            } else {
                Vec::new()
            };
            parser.expect("SELECT")?;
            if with.is_empty()
                && let Some(values) = parser.unnest()?
            {
                return Ok(rename_column(values, parser.alias()?));
            }
            let select = parser.select(with)?;
            Ok(Query::Select(Box::new(select)))
        })
    }

    fn values_row(&mut self) -> ParseResult<Vec<Expr>> {
        self.expect_symbol("(")?;
        let row = self.list(Self::expr)?;
        self.expect_symbol(")")?;
        Ok(row)
    }

    fn with_item(&mut self) -> ParseResult<(String, RowSource)> {
        let name = self.name("a name")?;
        self.expect("AS")?;
        self.expect_symbol("(")?;
        let rows = self.inner_rows()?;
        self.expect_symbol(")")?;
        Ok((name, rows))
    }

    /// Parses a query, or a statement that returns rows.
    fn inner_rows(&mut self) -> ParseResult<RowSource> {
        if self.starts_query() {
            return self.query().map(RowSource::Query);
        }
        let start = self.at;
        let statement = self.statement()?;
        if let Some(error) = refuse_as_rows(&statement) {
            return Err(self.point_at(error, start));
        }
        Ok(RowSource::Statement(Box::new(statement)))
    }

    fn select(&mut self, with: Vec<(String, RowSource)>) -> ParseResult<Select> {
        let is_distinct = self.word("DISTINCT");
        let items = self.list(Self::select_item)?;
        let from = if self.word("FROM") {
            Some(self.from()?)
        } else {
            None
        };
        let filter = if self.word("WHERE") {
            Some(self.expr()?)
        } else {
            None
        };
        let group_by = if self.phrase("GROUP", "BY")? {
            self.list(Self::expr)?
        } else {
            Vec::new()
        };
        if self.peek_is(0, "HAVING") {
            return Err(self.point(SqlError::unsupported("HAVING")));
        }
        let order_by = if self.phrase("ORDER", "BY")? {
            self.list(Self::order)?
        } else {
            Vec::new()
        };
        let mut limit = None;
        let mut offset = None;
        // Accept either order, as PostgreSQL does.
        for _ in 0..2 {
            if limit.is_none() && self.word("LIMIT") {
                limit = Some(self.operand()?);
            }
            if offset.is_none() && self.word("OFFSET") {
                offset = Some(self.operand()?);
            }
        }
        for what in ["UNION", "INTERSECT", "EXCEPT", "JOIN"] {
            if self.peek_is(0, what) {
                return Err(self.point(SqlError::unsupported(what)));
            }
        }
        Ok(Select {
            with,
            is_distinct,
            items,
            from,
            filter,
            group_by,
            order_by,
            limit,
            offset,
        })
    }

    fn select_item(&mut self) -> ParseResult<SelectItem> {
        if self.symbol("*") {
            return Ok(SelectItem::All);
        }
        let expr = self.expr()?;
        let alias = self.alias()?;
        Ok(SelectItem::Expr { expr, alias })
    }

    /// Parses `AS name`, or a bare name that does not start a clause.
    fn alias(&mut self) -> ParseResult<Option<String>> {
        if self.word("AS") {
            return self.name("a name").map(Some);
        }
        match self.peek() {
            TokenKind::Name(_) => self.name("a name").map(Some),
            TokenKind::Word(word)
                if !super::is_reserved(word)
                    && !["union", "intersect", "except", "join", "having", "options"]
                        .contains(&word.as_str()) =>
            {
                self.name("a name").map(Some)
            }
            _ => Ok(None),
        }
    }

    fn from(&mut self) -> ParseResult<FromClause> {
        let rows = if self.symbol("[") {
            let rows = self.inner_rows()?;
            self.expect_symbol("]")?;
            rows
        } else if self.symbol("(") {
            let query = self.query()?;
            self.expect_symbol(")")?;
            RowSource::Query(query)
        } else if let Some(values) = self.unnest()? {
            // The alias also names the single column.
            let alias = self.alias()?;
            return Ok(FromClause {
                rows: RowSource::Query(rename_column(values, alias.clone())),
                alias,
            });
        } else {
            self.expecting("[SHOW JOBS]");
            RowSource::Named(self.name("the name of a WITH query")?)
        };
        let alias = self.alias()?;
        if matches!(self.peek(), TokenKind::Symbol(",")) {
            return Err(self.point(SqlError::unsupported("more than one table in FROM")));
        }
        Ok(FromClause { rows, alias })
    }

    fn order(&mut self) -> ParseResult<Order> {
        let expr = self.expr()?;
        let is_descending = self.word("DESC");
        if !is_descending {
            self.word("ASC");
        }
        let nulls_first = if !self.word("NULLS") {
            None
        } else if self.word("FIRST") {
            Some(true)
        } else {
            self.expect("LAST")?;
            Some(false)
        };
        Ok(Order {
            expr,
            is_descending,
            nulls_first,
        })
    }

    /// Parses `unnest(ARRAY[1, 2])` into single-column rows. Arrays are allowed nowhere else.
    fn unnest(&mut self) -> ParseResult<Option<Query>> {
        let is_one = self.peek_is(0, "UNNEST")
            && matches!(self.token(1).kind, TokenKind::Symbol("("))
            && self.peek_is(2, "ARRAY");
        if !is_one {
            return Ok(None);
        }
        self.expect("UNNEST")?;
        self.expect_symbol("(")?;
        self.expect("ARRAY")?;
        self.expect_symbol("[")?;
        let values = self.list(Self::expr)?;
        self.expect_symbol("]")?;
        if self.symbol("::") {
            self.type_name()?;
            self.expect_symbol("[")?;
            self.expect_symbol("]")?;
        }
        self.expect_symbol(")")?;
        let rows = values.into_iter().map(|value| vec![value]);
        Ok(Some(Query::Values(rows.collect())))
    }
}

/// Renames the single column of `values`.
fn rename_column(values: Query, name: Option<String>) -> Query {
    let Some(name) = name else { return values };
    let column = Expr::Column(ColumnName {
        table: None,
        name: "column1".to_owned(),
    });
    Query::Select(Box::new(Select {
        with: Vec::new(),
        is_distinct: false,
        items: vec![SelectItem::Expr {
            expr: column,
            alias: Some(name),
        }],
        from: Some(FromClause {
            rows: RowSource::Query(values),
            alias: None,
        }),
        filter: None,
        group_by: Vec::new(),
        order_by: Vec::new(),
        limit: None,
        offset: None,
    }))
}

/// Returns an error unless the statement can be a row source. It must be read-only.
fn refuse_as_rows(statement: &Statement) -> Option<SqlError> {
    let looks = matches!(
        statement,
        Statement::ShowBackups(_)
            | Statement::ShowBackup(_)
            | Statement::ShowPoints(_)
            | Statement::ShowChanges(_)
            | Statement::ShowRow(..)
            | Statement::ShowJobs(_)
            | Statement::ShowSchedules(_)
            | Statement::ShowRestoreTests(_)
            | Statement::ShowSchedule(_)
            | Statement::ShowCreateSchedules(_)
            | Statement::ShowConnections(_)
            | Statement::ShowCreateConnections(_)
            | Statement::CheckConnection { .. }
            | Statement::ShowSources(_)
            | Statement::ShowCreateSource(_)
            | Statement::CheckSource { .. }
            | Statement::ShowHolds
            | Statement::ShowHealth
            | Statement::ShowProtection
            | Statement::ShowStandbys
            | Statement::ShowWorkers
            | Statement::ShowCluster
            | Statement::ShowCoordinators
            | Statement::ShowClusterSettings(_)
            | Statement::ShowUsers
            | Statement::ShowGrants { .. }
            | Statement::ShowTokens
            | Statement::ShowChannels
            | Statement::ShowNotifications
            | Statement::ShowAllowedStores
            | Statement::ShowAuditLog { .. }
    );
    (!looks).then(|| SqlError::syntax("only a SHOW statement can be used in FROM"))
}
