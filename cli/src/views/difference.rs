//! Describes a setting in which a request differs from what the cluster has.

use holdfast_client::v1;

pub(crate) fn describe_difference(difference: &v1::Difference) -> String {
    let v1::Difference {
        setting,
        present,
        wanted,
    } = difference;
    if present.is_empty() && wanted.is_empty() {
        return format!("{setting}: another secret");
    }
    let unset = match setting.as_str() {
        "databases" | "tables" => "all",
        _ => "none",
    };
    let [present, wanted] =
        [present, wanted].map(|value| if value.is_empty() { unset } else { value });
    format!("{setting}: {present} → {wanted}")
}
