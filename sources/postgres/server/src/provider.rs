//! Managed PostgreSQL services: how they are recognised, what on a server is theirs ([`Profile`]), and
//! which advice their customers can follow. No other module names a provider's objects.

mod advice;
mod profile;

use holdfast_types::Fault;

use crate::session::Session;
use crate::text_row::query_rows;

pub use advice::Takes;
pub use profile::{Names, Profile, is_provider_database};

/// Selects the prefixes of the providers' own settings, the superusers, and Aiven's databases.
const SIGNS: &str =
    "SELECT DISTINCT pg_catalog.split_part(s.name, '.', 1) || '.' FROM pg_catalog.pg_settings s
    WHERE s.name ~ '^(rds|cloudsql|alloydb|azure|neon|supautils)[.]'
    UNION SELECT r.rolname::text FROM pg_catalog.pg_roles r
    WHERE (r.rolsuper OR r.rolname IN ('heroku_admin', 'pscale_admin'))
      AND pg_catalog.current_setting('is_superuser') = 'off'
    UNION SELECT d.datname::text FROM pg_catalog.pg_database d WHERE d.datname IN ('_aiven', '_dodb')";

/// The server's operator, as inferred from its settings and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Provider {
    /// A self-managed server, or one of a provider that Holdfast does not know.
    #[default]
    Own,
    /// Amazon RDS or Aurora.
    Amazon,
    /// Google Cloud SQL or AlloyDB.
    Google,
    /// Azure Database.
    Azure,
    Neon,
    PlanetScale,
    Heroku,
    Supabase,
    /// Aiven, or DigitalOcean, whose servers are alike.
    Aiven,
}

impl Provider {
    /// Heroku runs some of its servers on Aurora, so it comes before Amazon.
    const KNOWN: [Self; 8] = [
        Self::Heroku,
        Self::PlanetScale,
        Self::Neon,
        Self::Supabase,
        Self::Amazon,
        Self::Google,
        Self::Azure,
        Self::Aiven,
    ];

    /// Finds the provider of a live server. A superuser's server may have a provider's roles from a
    /// restore, so only its settings count.
    pub async fn find(session: &Session) -> Result<Self, Fault> {
        let rows = query_rows(session, "cannot read the server's settings", SIGNS).await?;
        let signs: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
        Ok(Self::recognise(|sign| {
            signs.iter().any(|found| found == sign)
        }))
    }

    /// Returns the first provider for which one of its [signs](Profile::signs) is present.
    pub fn recognise(is_present: impl Fn(&str) -> bool) -> Self {
        let has_sign =
            |provider: &Self| provider.profile().signs.iter().any(|sign| is_present(sign));
        Self::KNOWN.into_iter().find(has_sign).unwrap_or(Self::Own)
    }
}
