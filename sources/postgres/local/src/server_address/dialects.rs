//! Translates addresses as frameworks and dashboards print them into libpq's syntax.
//!
//! `jdbc:postgresql://db1/shop?user=ann&currentSchema=app` becomes `postgres://db1/shop?user=ann`. An
//! address that libpq understands keeps its meaning and its spelling.

use holdfast_postgres::server::dsn::keywords;

/// The schemes that stand for `postgres`. Each may have a driver after a plus, as in SQLAlchemy.
const SCHEMES: [&str; 7] = [
    "postgres",
    "postgresql",
    "postgis",
    "pgsql",
    "ecto",
    JDBC,
    "r2dbc:postgresql",
];

const JDBC: &str = "jdbc:postgresql";

/// Parameters that tune only an application's driver or pool. They are in lower case, without spaces and
/// underscores.
const OF_APPLICATION: [&str; 36] = [
    // JDBC
    "applicationname",
    "autosave",
    "connecttimeout",
    "currentschema",
    "defaultrowfetchsize",
    "logintimeout",
    "preferquerymode",
    "preparedstatementcachequeries",
    "preparethreshold",
    "rewritebatchedinserts",
    "sockettimeout",
    "sslfactory",
    "stringtype",
    "tcpkeepalive",
    // Prisma and Supabase
    "connectionlimit",
    "pgbouncer",
    "pooltimeout",
    "schema",
    "statementcachesize",
    "supa",
    // Rails and Doctrine
    "charset",
    "encoding",
    "pool",
    "preparedstatements",
    "serverversion",
    "timeout",
    // Go, Node.js and Python
    "poolmaxconns",
    "preparedstatementcachesize",
    "searchpath",
    "timezone",
    "uselibpqcompat",
    // .NET
    "commandtimeout",
    "includeerrordetail",
    "maximumpoolsize",
    "pooling",
    "trustservercertificate",
];

/// Returns the address in libpq's syntax. Any other text stays as it is.
#[must_use]
pub fn translate(text: &str) -> String {
    let address = unwrap_address(text.trim());
    translate_url(address)
        .or_else(|| translate_dotnet(address))
        .unwrap_or_else(|| text.to_owned())
}

/// Removes what is copied along with an address: `psql`, a variable's name, and quotation marks.
fn unwrap_address(text: &str) -> &str {
    let text = text.strip_prefix("export ").unwrap_or(text);
    let text = text.strip_prefix("psql ").unwrap_or(text);
    let is_variable = |name: &str| {
        let mut letters = name.chars();
        name.contains('_') && letters.all(|letter| letter == '_' || letter.is_ascii_uppercase())
    };
    let value = match text.split_once('=') {
        Some((name, value)) if is_variable(name) => value,
        _ => text,
    };
    let value = value.trim();
    let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    unquote('"').or_else(|| unquote('\'')).unwrap_or(value)
}

fn translate_url(url: &str) -> Option<String> {
    let (typed_scheme, rest) = url.split_once("://")?;
    let family = typed_scheme.split('+').next()?;
    if !SCHEMES.contains(&family) {
        return None;
    }
    let scheme = match family {
        "postgresql" => family,
        _ => "postgres",
    };
    let Some((place, query)) = rest.split_once('?') else {
        return Some(format!("{scheme}://{rest}"));
    };
    let query = match family {
        JDBC => translate_jdbc_query(query),
        _ => query.to_owned(),
    };
    let pairs: Vec<String> = query.split('&').filter_map(translate_parameter).collect();
    Some(match pairs.as_slice() {
        [] => format!("{scheme}://{place}"),
        pairs => format!("{scheme}://{place}?{}", pairs.join("&")),
    })
}

/// Spells out what JDBC means otherwise than libpq: a plus is a space, and `ssl=true` checks the server.
fn translate_jdbc_query(query: &str) -> String {
    let has_mode = query.split('&').any(|pair| pair.starts_with("sslmode="));
    let pairs = query.split('&').map(|pair| match pair {
        "ssl" | "ssl=true" if has_mode => "",
        "ssl" | "ssl=true" if query.contains("NonValidatingFactory") => "sslmode=require",
        "ssl" | "ssl=true" => "sslmode=verify-full",
        other => other,
    });
    let pairs: Vec<&str> = pairs.filter(|pair| !pair.is_empty()).collect();
    pairs.join("&").replace('+', "%20")
}

/// Translates `name=value`. Returns `None` if only the application needs it.
fn translate_parameter(pair: &str) -> Option<String> {
    let translated = match pair.split_once('=') {
        Some(("ssl", "false")) => "sslmode=disable".to_owned(),
        Some(("ssl", mode)) if mode != "true" => format!("sslmode={mode}"),
        Some(("sslmode", "no-verify")) => "sslmode=require".to_owned(),
        Some(("channelBinding", mode)) => format!("channel_binding={mode}"),
        Some((name, _)) if is_of_application(name) => return None,
        _ => pair.to_owned(),
    };
    Some(translated)
}

fn is_of_application(name: &str) -> bool {
    keywords::find(name).is_none() && OF_APPLICATION.contains(&simplify(name).as_str())
}

fn simplify(name: &str) -> String {
    name.replace([' ', '_'], "").to_ascii_lowercase()
}

/// Translates `Host=db1;Username=ann`. The keywords of libpq have no capitals.
fn translate_dotnet(text: &str) -> Option<String> {
    if !text.starts_with(|letter: char| letter.is_ascii_uppercase()) || !text.contains(';') {
        return None;
    }
    let mut pairs = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = split_dotnet_value(after.trim_start())?;
        rest = after.trim_start_matches([';', ' ']);
        if is_of_application(name) {
            continue;
        }
        let name = simplify(name);
        let (keyword, value) = match name.as_str() {
            "server" => ("host", value.to_owned()),
            "userid" | "username" => ("user", value.to_owned()),
            "database" => ("dbname", value.to_owned()),
            "rootcertificate" => ("sslrootcert", value.to_owned()),
            "channelbinding" => ("channel_binding", value.to_ascii_lowercase()),
            "sslmode" => ("sslmode", simplify(value).replace("verify", "verify-")),
            other => (other, value.to_owned()),
        };
        let escaped = value.replace('\\', r"\\").replace('\'', r"\'");
        pairs.push(format!("{keyword}='{escaped}'"));
    }
    Some(pairs.join(" "))
}

/// Splits off a value, which is in quotation marks if it has a semicolon.
fn split_dotnet_value(text: &str) -> Option<(&str, &str)> {
    for quote in ['"', '\''] {
        if let Some(quoted) = text.strip_prefix(quote) {
            return quoted.split_once(quote);
        }
    }
    let (value, rest) = text.split_once(';').unwrap_or((text, ""));
    Some((value.trim_end(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn addresses_of_frameworks_and_dashboards_are_translated() {
        for (printed, expected) in [
            (
                "jdbc:postgresql://h:5/d?user=u&password=a+b&currentSchema=app&ApplicationName=x",
                "postgres://h:5/d?user=u&password=a%20b",
            ),
            (
                "jdbc:postgresql://h/d?ssl=true",
                "postgres://h/d?sslmode=verify-full",
            ),
            (
                "jdbc:postgresql://h/d?sslmode=verify-ca&ssl=true&channelBinding=require",
                "postgres://h/d?sslmode=verify-ca&channel_binding=require",
            ),
            (
                "jdbc:postgresql://h/d?ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory",
                "postgres://h/d?sslmode=require",
            ),
            (
                "postgresql+asyncpg://u:a+b@h/d?ssl=require",
                "postgresql://u:a+b@h/d?sslmode=require",
            ),
            ("postgis://u@h/d?pool=5", "postgres://u@h/d"),
            (
                "DATABASE_URL=\"postgresql://u@h/d?schema=public&connect_timeout=3\"",
                "postgresql://u@h/d?connect_timeout=3",
            ),
            ("export POSTGRES_URL=postgres://u@h", "postgres://u@h"),
            ("psql 'postgres://u@h/d'\n", "postgres://u@h/d"),
            (
                "Server=h;Database=d;Port=5;User Id=u@x;Password=\"a;'b\";Ssl Mode=VerifyFull;Pooling=true;",
                r"host='h' dbname='d' port='5' user='u@x' password='a;\'b' sslmode='verify-full'",
            ),
        ] {
            assert_eq!(translate(printed), expected);
        }
    }

    #[test]
    fn other_text_stays_as_it_is() {
        for text in [
            "postgres://u:a?b@h/d?application_name=x&ssl=true",
            "postgresql://u@h/d?misspelt=1",
            "postgres://u@h/d?",
            "host=h password='a;b'",
            "jdbc:mysql://h/d",
            "s3://b/x?AUTH=implicit&schema=1",
            "'shop'",
        ] {
            assert_eq!(translate(text), text);
        }
    }

    proptest! {
        #[test]
        fn a_password_of_dotnet_is_read_whole(password in "[^\"\0]*") {
            let translated = translate(&format!("Host=h;Password=\"{password}\";"));
            let settings = super::super::connection_string::parse(&translated).expect("an address");
            prop_assert_eq!(&settings["password"], &password);
        }
    }
}
