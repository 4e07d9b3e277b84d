//! pg_dump writes `money` constants in the server's locale, but a restore reads them in C. Only a
//! connection option changes that, and a pooler may reject or ignore it.

use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::Fault;

/// The locales that write amounts as `$1.50`, without their encodings.
const LIKE_C: [&str; 3] = ["C", "POSIX", "en_US"];

/// Returns whether an archive names the type `money`, and so may have constants of it.
pub(super) fn is_in(archive: &[u8]) -> bool {
    const MONEY: &[u8] = b"\"money\"";
    archive.windows(MONEY.len()).any(|window| window == MONEY)
}

/// Returns the address with the option that selects the C locale for amounts.
pub(super) fn in_c_locale(dsn: &Dsn) -> Dsn {
    let mut pinned = dsn.clone();
    let options = pinned.options.get_or_insert_default();
    options.push_str(" -c lc_monetary=C");
    pinned
}

/// Returns the locale of an archive's amounts, if a restore may misread them. The archive and the
/// session must both come from `dsn`.
pub async fn unreadable_locale(
    env: &Env,
    dsn: &Dsn,
    session: &Session,
    archive: &[u8],
) -> Result<Option<String>, Fault> {
    if !is_in(archive) {
        return Ok(None);
    }
    let Some(locale) = locale_unlike_c(session).await? else {
        return Ok(None);
    };
    match Box::pin(Session::connect(env, &in_c_locale(dsn), Purpose::Control)).await {
        Ok(pinned) => locale_unlike_c(&pinned).await,
        Err(_) => Ok(Some(locale)),
    }
}

/// Returns the locale with which a session started, unless it writes amounts like C.
async fn locale_unlike_c(session: &Session) -> Result<Option<String>, Fault> {
    const LOCALE: &str = "SELECT reset_val FROM pg_catalog.pg_settings WHERE name = 'lc_monetary'";
    let locale: String = session.query_one(LOCALE, &[]).await?.get(0);
    Ok(Some(locale).filter(|locale| !is_like_c(locale)))
}

/// Whether a locale writes amounts as `$1.50`.
pub(crate) fn is_like_c(locale: &str) -> bool {
    LIKE_C.contains(&locale.split('.').next().unwrap_or_default())
}
