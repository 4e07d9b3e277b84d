//! Notification channels.

use holdfast_client::v1;

use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::CreateChannel;
use crate::syntax::options::OptionValue;

impl Execution<'_> {
    pub(super) async fn create_channel(
        &self,
        create: &CreateChannel,
    ) -> Result<StatementResult, SqlError> {
        let option =
            |name| (self.option_text(&create.options, name)).map(Option::unwrap_or_default);
        let recipients = match create.options.get("mail_to") {
            Some(OptionValue::Texts(texts)) => texts.as_slice(),
            _ => &[],
        };
        let recipients = recipients.iter().map(|text| self.text(text));
        let request = v1::PutChannelRequest {
            name: create.name.clone(),
            kind: option("kind")?,
            url: self.text(&create.url)?,
            secret: option("secret")?,
            mail_from: option("mail_from")?,
            mail_to: recipients.collect::<Result<_, _>>()?,
            ca_certificates: option("ca_certificates")?,
            source: option("source")?,
            replace: create.or_replace,
        };
        self.api().put_channel(request).await?;
        Ok(done("CREATE"))
    }

    pub(super) async fn drop_channel(
        &self,
        name: &str,
        if_exists: bool,
    ) -> Result<StatementResult, SqlError> {
        match self.api().drop_channel(name).await.map_err(SqlError::from) {
            Err(error) if if_exists && error.state == state::UNDEFINED_OBJECT => {
                let text = format!("notification channel {name} does not exist, skipping");
                self.notice(text, None).await;
            }
            dropped => dropped?,
        }
        Ok(done("DROP"))
    }

    pub(super) async fn test_channel(&self, name: &str) -> Result<StatementResult, SqlError> {
        match self.api().test_channel(name).await?.error.as_str() {
            "" => Ok(done("TEST")),
            error => Err(SqlError::new(
                state::SYSTEM_ERROR,
                format!("the test message to channel {name} was not delivered: {error}"),
            )),
        }
    }

    pub(super) async fn show_channels(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for channel in self.api().list_channels().await?.channels {
            rows.push(vec![
                Value::Text(channel.name),
                Value::Text(channel.kind),
                Value::Text(channel.destination),
                Value::some_text(channel.source),
                Value::count(channel.pending),
                Value::count(channel.discarded),
                Value::time(&channel.last_delivery),
                Value::time(&channel.failing_since),
                Value::some_text(channel.last_error),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_notifications(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for notification in self.api().list_channels().await?.notifications {
            rows.push(vec![
                Value::count(notification.id),
                Value::Text(notification.key),
                Value::Text(notification.event),
                Value::Text(notification.level),
                Value::some_text(notification.source),
                Value::Text(notification.summary),
                Value::Text(notification.remedy),
                Value::time(&notification.since),
                Value::time(&notification.resolved),
                Value::TextArray(notification.pending_channels),
            ]);
        }
        Ok(rows)
    }
}

fn done(verb: &str) -> StatementResult {
    StatementResult::Done(format!("{verb} NOTIFICATION CHANNEL"))
}
