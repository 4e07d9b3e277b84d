//! The objects that a restore restored.

use holdfast_client::{Zone, v1};
use holdfast_types::{AsOf, Timestamp};

use super::values::sheet;

/// The maximum number of databases or tables that are listed by name. The rest are counted.
const MAX_LISTED_NAMES: usize = 5;

/// A restored database or table, and its new name.
fn name_text(object: &v1::RestoredObject) -> String {
    if object.name == object.new_name {
        object.name.clone()
    } else {
        format!("{} as {}", object.name, object.new_name)
    }
}

/// Describes the restored objects and their as-of time, in the user's time zone.
pub(super) fn text(
    restored: &[v1::RestoredObject],
    total: u64,
    rows: u64,
    as_of: &str,
    zone: &Zone,
) -> String {
    let names = restored.iter().take(MAX_LISTED_NAMES).map(name_text);
    let mut names: Vec<String> = names.collect();
    if let Some(more @ 1..) = total.checked_sub(names.len() as u64) {
        names.push(format!("{more} more"));
    }
    let what = if names.is_empty() {
        String::new()
    } else {
        format!("{}: {rows} rows", names.join(", "))
    };
    write_sheet("restored", what, as_of, zone)
}

/// Describes a promoted standby in the same way.
pub(super) fn describe_promoted(standby: &v1::RestoredObject, as_of: &str, zone: &Zone) -> String {
    write_sheet("promoted", standby.new_name.clone(), as_of, zone)
}

fn write_sheet(label: &str, what: String, as_of: &str, zone: &Zone) -> String {
    let at = as_of.parse::<AsOf>().ok();
    let at = at.and_then(|at| at.instant(Timestamp::MAX).ok());
    let at = at.map_or_else(|| as_of.to_owned(), |at| zone.show(at.wall));
    let text = sheet([(label, what), ("as of", at)]);
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(name: &str, new_name: &str) -> v1::RestoredObject {
        v1::RestoredObject {
            name: name.into(),
            new_name: new_name.into(),
        }
    }

    #[test]
    fn a_restore_says_what_came_back_where_and_as_of_when() {
        let orders = [object("shop.public.orders", "shop.public.orders_old")];
        let end = "1797937088000000.0000000000";
        assert_eq!(
            text(&orders, 1, 7, end, &Zone::utc()),
            "\
restored:  shop.public.orders as shop.public.orders_old: 7 rows
as of:     2026-12-22 10:58:08+00"
        );
        let many: Vec<_> = (0..7).map(|_| object("a", "a")).collect();
        assert_eq!(
            text(&many, 50_000, 7, "16/B374D848", &Zone::utc()),
            "\
restored:  a, a, a, a, a, 49995 more: 7 rows
as of:     16/B374D848"
        );
        assert_eq!(text(&[], 0, 7, "", &Zone::utc()), "");
    }
}
