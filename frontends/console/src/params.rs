//! Parses a request's form and query.

/// The fields of a request's form and query, in that order.
#[derive(Clone, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub(crate) fn parse(form: &[u8], query: &str) -> Self {
        let pairs = [form, query.as_bytes()].map(url::form_urlencoded::parse);
        let pairs = pairs.into_iter().flat_map(|pairs| pairs.into_owned());
        Self(pairs.collect())
    }

    /// Returns the first value of a field, or the empty text.
    pub(crate) fn first(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }
}
