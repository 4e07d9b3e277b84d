//! Evaluates a statement's arguments, substituting placeholders.

use holdfast_client::v1;
use holdfast_types::changes::TransactionSide;
use holdfast_types::{AsOf, PointName};

use super::Execution;
use crate::error::{SqlError, state};
use crate::query::{constant, to_int};
use crate::rows::Value;
use crate::syntax::expression::{Expr, Str};
use crate::syntax::options::{OptionValue, Options, Truth};
use crate::times::{ago_text, as_of_text};

fn wrong_type(number: u16, what: &str) -> SqlError {
    SqlError::new(
        state::INVALID_PARAMETER_VALUE,
        format!("parameter ${number} must be {what}"),
    )
}

impl Execution<'_> {
    fn parameter(&self, number: u16) -> Result<Value, SqlError> {
        constant(&self.eval_context(), &Expr::Placeholder(number))
    }

    pub(super) fn text(&self, text: &Str) -> Result<String, SqlError> {
        match text {
            Str::Literal(text) => Ok(text.clone()),
            Str::Placeholder(number) => match self.parameter(*number)? {
                Value::Text(text) => Ok(text),
                Value::Int(number) => Ok(number.to_string()),
                Value::Bool(value) => Ok(value.to_string()),
                _ => Err(wrong_type(*number, "a string")),
            },
        }
    }

    /// Returns the URI of a collection's default store, and those of its locality stores.
    pub(super) fn stores(&self, uris: &[Str]) -> Result<(String, Vec<String>), SqlError> {
        let mut all = Vec::new();
        for uri in uris {
            all.push(self.text(uri)?);
        }
        let mut all = all.into_iter();
        match all.next() {
            Some(first) => Ok((first, all.collect())),
            None => Err(SqlError::syntax("a collection needs a URI")),
        }
    }

    pub(super) fn option_text(
        &self,
        options: &Options,
        name: &str,
    ) -> Result<Option<String>, SqlError> {
        match options.get(name) {
            Some(OptionValue::Text(text)) => self.text(text).map(Some),
            _ => Ok(None),
        }
    }

    /// Returns the keys that encrypt or decrypt a backup.
    pub(super) fn encryption(
        &self,
        options: &Options,
    ) -> Result<Option<v1::EncryptionKeys>, SqlError> {
        let passphrase = self.option_text(options, "encryption_passphrase")?;
        let mut kms = Vec::new();
        if let Some(OptionValue::Uris(uris)) = options.get("kms") {
            for uri in uris {
                kms.push(self.text(uri)?);
            }
        }
        let schedule = if options.allows("schedule_keys") {
            self.option_text(options, "schedule_keys")?
        } else {
            None
        };
        let schedule = match schedule {
            None => 0,
            Some(text) => text.parse().ok().filter(|id| *id != 0).ok_or_else(|| {
                let message = "option schedule_keys needs the id of a schedule";
                SqlError::new(state::INVALID_PARAMETER_VALUE, message)
                    .hint("SHOW SCHEDULES lists the ids")
            })?,
        };
        let is_given = passphrase.is_some() || !kms.is_empty() || schedule != 0;
        Ok(is_given.then(|| v1::EncryptionKeys {
            passphrase: passphrase.unwrap_or_default(),
            kms,
            kdf: String::new(),
            schedule,
            if_needed: false,
        }))
    }

    /// The job options that a statement gives, if any.
    pub(super) fn job_options<T: holdfast_types::Options>(
        &self,
        options: &Options,
    ) -> Result<Option<v1::JobOptions>, SqlError> {
        let mut given = Vec::new();
        for (spec, value) in options.iter() {
            let Some(option) = T::find(spec.name) else {
                continue;
            };
            let values = match value {
                OptionValue::Text(text) => vec![self.text(text)?],
                OptionValue::Texts(texts) | OptionValue::Uris(texts) => {
                    let texts = texts.iter().map(|text| self.text(text));
                    texts.collect::<Result<_, _>>()?
                }
                OptionValue::On | OptionValue::Bool(_) => {
                    let value = self.option_bool(options, spec.name)?;
                    vec![value.unwrap_or(true).to_string()]
                }
            };
            given.push((option.name, values));
        }
        let message = v1::JobOptions::of_texts(given);
        // EXPLAIN sends no request, and must refuse illegal values too.
        v1::JobOptions::read::<T>(message.as_ref())?;
        Ok(message)
    }

    pub(super) fn option_bool(
        &self,
        options: &Options,
        name: &str,
    ) -> Result<Option<bool>, SqlError> {
        match options.get(name) {
            Some(OptionValue::Bool(Truth::Value(value))) => Ok(Some(*value)),
            Some(OptionValue::Bool(Truth::Placeholder(number))) => {
                let is_bool = |text: &str| match text {
                    "true" | "t" => Some(true),
                    "false" | "f" => Some(false),
                    _ => None,
                };
                let value = match self.parameter(*number)? {
                    Value::Bool(value) => Some(value),
                    Value::Text(text) => is_bool(&text.to_ascii_lowercase()),
                    _ => None,
                };
                value
                    .map(Some)
                    .ok_or_else(|| wrong_type(*number, "true or false"))
            }
            _ => Ok(None),
        }
    }

    /// Rejects options that cannot be honoured. No option is ever ignored.
    pub(super) fn refuse_options(
        &self,
        options: &Options,
        refused: &[(&str, &str)],
    ) -> Result<(), SqlError> {
        for (name, why) in refused {
            if options.has(name) {
                return Err(SqlError::unsupported(format_args!("option {name}: {why}")));
            }
        }
        Ok(())
    }

    /// Returns `AS OF SYSTEM TIME` in the cluster's format, or an empty string if it is absent.
    pub(super) fn as_of(&self, as_of: Option<&Expr>) -> Result<String, SqlError> {
        match as_of {
            Some(expr) => self.position("AS OF SYSTEM TIME", expr),
            None => Ok(String::new()),
        }
    }

    /// Like [`Self::as_of`], but it may also be the name of a point, or a side of a transaction.
    pub(super) fn restore_point(&self, as_of: Option<&Expr>) -> Result<String, SqlError> {
        self.as_of(as_of).or_else(|error| {
            match as_of.map(|expr| constant(&self.eval_context(), expr)) {
                Some(Ok(Value::Text(text)))
                    if text.parse::<PointName>().is_ok()
                        || TransactionSide::read(&text).is_some() =>
                {
                    Ok(text)
                }
                _ => Err(error),
            }
        })
    }

    /// Converts a time in any supported form to the cluster's format. `what` names the enclosing
    /// clause.
    fn position(&self, what: &str, expr: &Expr) -> Result<String, SqlError> {
        let known = self.eval_context();
        // A decimal has more digits than our numeric types can hold.
        if let Expr::Number(number) = expr {
            return as_of_text(what, number, &known);
        }
        match constant(&known, expr)? {
            Value::Text(text) => as_of_text(what, &text, &known),
            Value::Int(number) => as_of_text(what, &number.to_string(), &known),
            Value::Time(time) => Ok(time.to_string()),
            Value::Interval(micros) => ago_text(what, micros),
            Value::Null
            | Value::Bool(_)
            | Value::Float(_)
            | Value::Json(_)
            | Value::TextArray(_) => Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("{what}: the value is neither a timestamp, nor a decimal, nor an interval"),
            )),
        }
    }

    /// Evaluates a past or future instant, for NEWER THAN and OLDER THAN.
    pub(super) fn instant(
        &self,
        what: &str,
        expr: &Expr,
    ) -> Result<holdfast_types::Timestamp, SqlError> {
        let text = self.position(what, expr)?;
        let as_of: AsOf = text.parse().map_err(SqlError::from)?;
        let now = self.executor.env.clock.now();
        Ok(as_of.instant(now).map_err(SqlError::from)?.wall)
    }

    /// Evaluates a count or an id.
    pub(super) fn number(&self, expr: &Expr, what: &str) -> Result<u64, SqlError> {
        let number = to_int(constant(&self.eval_context(), expr)?)?;
        u64::try_from(number).map_err(|_| {
            SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("{what} must not be negative, but is {number}"),
            )
        })
    }
}
