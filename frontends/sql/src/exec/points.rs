//! CREATE POINT and SHOW POINTS.

use holdfast_client::v1;

use super::Execution;
use super::backups::time;
use crate::error::SqlError;
use crate::rows::{Rows, Value};
use crate::syntax::ast::CreatePoint;
use crate::syntax::expression::Str;

impl Execution<'_> {
    pub(super) async fn create_point(
        &self,
        create: &CreatePoint,
        rows: Rows,
    ) -> Result<Rows, SqlError> {
        let mut request = v1::CreatePointRequest {
            name: self.text(&create.name)?,
            encryption: self.encryption(&create.options)?,
            ..v1::CreatePointRequest::default()
        };
        if create.collection.is_empty() {
            request.source = self.source_to_read(create.source.as_deref()).await?.name;
        } else {
            (request.collection, request.more_collections) = self.stores(&create.collection)?;
        }
        let created = self.api().create_point(request).await?;
        for problem in &created.problems {
            self.notice(problem, None).await;
        }
        Ok(add_points(rows, created))
    }

    pub(super) async fn show_points(
        &self,
        collection: &[Str],
        rows: Rows,
    ) -> Result<Rows, SqlError> {
        // The default store has the names.
        let (collection, _) = self.stores(collection)?;
        let request = v1::ListPointsRequest { collection };
        Ok(add_points(rows, self.api().list_points(request).await?))
    }
}

fn add_points(mut rows: Rows, named: v1::NamedPoints) -> Rows {
    for point in named.points {
        rows.push(vec![
            Value::Text(point.name),
            time(&point.time),
            Value::Text(point.collection),
            Value::Text(point.subdir),
        ]);
    }
    rows
}
