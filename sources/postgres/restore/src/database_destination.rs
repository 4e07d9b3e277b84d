//! Finds the destination of one database's contents: a new database, or staged tables in an existing database.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::Fault;

use crate::destination::provider_tables::ProviderTables;
use crate::placement::{BuildPlace, place_database};
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase, broken};
use crate::{DatabaseRestore, LoadTarget, Marks, RestoreName, RestoreServer, TableRestore, begin};

/// The destination of one database's contents.
#[derive(Debug)]
pub enum DatabaseDestination {
    New(DatabaseRestore),
    Existing(TableRestore),
}

impl DatabaseDestination {
    pub(crate) fn marks(&self) -> &Marks {
        match self {
            Self::New(database) => database.marks(),
            Self::Existing(tables) => tables.marks(),
        }
    }

    pub(crate) async fn session(&self) -> Result<Session, Fault> {
        match self {
            Self::New(database) => database.session().await,
            Self::Existing(tables) => tables.session().await,
        }
    }

    pub(crate) async fn data_session(&self) -> Result<Session, Fault> {
        match self {
            Self::New(database) => database.data_session().await,
            Self::Existing(tables) => tables.data_session().await,
        }
    }

    /// Keeps a session that wrote no rows for a later phase, unless an application uses its
    /// database.
    pub(crate) fn keep_session(&self, session: Session) {
        if let Self::New(database) = self {
            database.keep_session(session);
        }
    }

    pub(crate) async fn defer_checks(&self, load: &str, violation: &Fault) -> Result<bool, Fault> {
        match self {
            Self::New(database) => database.defer_checks(load, violation).await,
            Self::Existing(tables) => tables.defer_checks(load, violation).await,
        }
    }

    pub(crate) fn load_target(
        &self,
        selected: &SelectedDatabase,
        layout: &Layout,
    ) -> Result<LoadTarget, Fault> {
        let catalog = &selected.newest()?.catalog;
        let target = match self {
            Self::New(new) => {
                let mut target = LoadTarget::of(layout, &catalog.facts);
                if let Some(stand_in) = new.name_stand_in(layout) {
                    new.marks().schema().clone_into(&mut target.schema);
                    target.table = stand_in;
                }
                target
            }
            Self::Existing(tables) => tables
                .load_target(layout)
                .ok_or_else(|| broken("a table that is not restored"))?,
        };
        Ok(LoadTarget {
            search_path: selected.load_path(layout.oid)?,
            condition: selected.condition.clone(),
            ..target
        })
    }
}

pub async fn find_destination(
    server: &RestoreServer,
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
    layer_reader: &dyn LayerReader,
) -> Result<DatabaseDestination, Fault> {
    place_database(server, restore, selected, None, layer_reader).await?;
    placed_destination(server, restore, selected)
}

/// Returns the destination of a database that has been [placed](place_database).
pub(crate) fn placed_destination(
    server: &RestoreServer,
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
) -> Result<DatabaseDestination, Fault> {
    let placement = selected.placed()?;
    let hidden = RestoreName::new(restore.job, selected.number);
    let facts = placement.facts.clone();
    let target = server.clone();
    let name = selected.name.as_str();
    if let Some(test) = restore.purpose.test() {
        let hidden = RestoreName::of_test(restore.job, selected.number, test.scratch);
        let new = DatabaseRestore::new(target, &hidden, facts, name);
        return Ok(DatabaseDestination::New(new));
    }
    Ok(match &selected.into {
        TargetDatabase::New(_) => {
            let mut new = DatabaseRestore::new(target, &hidden, facts, name);
            new.replaces_standby = restore.purpose.is_of_standby();
            new.replaces_any = restore.options.replace;
            new.is_masked_copy = selected.mask.is_some();
            new.provider_tables = ProviderTables {
                provided_schemas: placement.provided_schemas.clone(),
                closed_schemas: placement.share.profile().closed_schemas,
            };
            let keeps_name =
                new.replaces_standby || matches!(selected.stage, SelectionStage::First(_));
            let spare = if keeps_name {
                None
            } else {
                begin::spare_name(restore, name)
            };
            new.replaces_any &= spare.is_none();
            DatabaseDestination::New(match (&placement.site, spare) {
                (BuildPlace::InPlace(prepared), _) => new.in_place(prepared.clone()),
                (BuildPlace::Beside, Some(spare)) => new.or_named(spare),
                (BuildPlace::Beside, None) => new,
            })
        }
        TargetDatabase::Existing(tables) => {
            let make = || {
                let tables = tables.clone();
                let options = restore.options.clone();
                let mut tables = TableRestore::new(target, hidden, facts, name, tables, options);
                tables.work_db.completes_open_database = selected.is_rest();
                tables
            };
            DatabaseDestination::Existing(selected.existing.get_or_init(make).clone())
        }
    })
}
