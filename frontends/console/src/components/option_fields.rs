//! The fields of a job's options. An option has one if its declaration gives it a label.

use holdfast_types::{JobOption, Options, ValueKind};
use maud::Html;

use crate::context::Context;
use crate::ui;

/// Lists the options that have a field. Each field is named as the flag.
pub(crate) fn list_offered<T: Options>() -> impl Iterator<Item = JobOption> {
    T::list()
        .into_iter()
        .filter(|option| option.label.is_some())
}

/// Shows an option's field with this text. A checkbox is ticked by any text.
pub(crate) fn render_field(option: &JobOption, text: &str) -> Html {
    let label = option.label.unwrap_or_default();
    match option.kind {
        ValueKind::Bool { .. } => ui::checkbox(&option.flag(), label, !text.is_empty()),
        _ => ui::field(
            label,
            &format!("{}.", option.help),
            ui::input(&option.flag(), text, ""),
        ),
    }
}

/// Returns the text that an option's field has for these options.
pub(crate) fn write_field(option: &JobOption, options: &impl Options) -> String {
    let mut given = options.values().into_iter();
    match (given.find(|(own, _)| own.name == option.name), option.kind) {
        (None, _) => String::new(),
        (Some(_), ValueKind::Bool { .. }) => "1".to_owned(),
        (Some((_, values)), _) => values.join(" "),
    }
}

/// Returns an option's name, and the values that its field stands for.
pub(crate) fn read_field(cx: &Context, option: &JobOption) -> (&'static str, Vec<String>) {
    let text = cx.param(&option.flag());
    let values = match option.kind {
        ValueKind::Bool { default } => vec![(text.is_empty() == default).to_string()],
        ValueKind::Texts => text.split_whitespace().map(str::to_owned).collect(),
        _ => vec![text.to_owned()],
    };
    (option.name, values)
}

/// Reads those of some options' fields that are filled in.
pub(crate) fn read_filled(
    cx: &Context,
    offered: impl Iterator<Item = JobOption>,
) -> Vec<(&'static str, Vec<String>)> {
    let filled = offered.filter(|option| cx.flag(&option.flag()));
    filled.map(|option| read_field(cx, &option)).collect()
}
