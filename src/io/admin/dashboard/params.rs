//! The state of the dashboard, which is kept in its URL so that every view can be shared and works without
//! JavaScript.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::admin::requests::MapRequest;

/// The query parameters that select a view. Links and forms preserve these, and drop all others.
const VIEW_KEYS: &[&str] = &[
    // The cluster whose detail view is shown.
    "cluster",
    // The search text, filters, order and page of the list of clusters or nodes.
    "q",
    "state",
    "region",
    "sort",
    "page",
    // The search text and page of the list of problems, and the page of the list of overrides.
    "problem",
    "problems",
    "overrides",
    // The service and record type on the map, such as `play.live.example.com. A`.
    "map",
    // The name, client address and record type of the query lookup.
    "name",
    "client",
    "type",
    // The period of the graphs and timelines.
    "range",
    // The page of the list of events.
    "events",
];
/// The length at which a value is truncated, because every link repeats it. A domain name and a record type
/// fit.
const MAX_VALUE_CHARS: usize = 300;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DashboardParams {
    values: BTreeMap<&'static str, String>,
}

impl DashboardParams {
    /// Parses the query string of a dashboard URL. Ignores unknown keys and empty values. The first value of
    /// a repeated key wins.
    pub fn parse(query: &str) -> DashboardParams {
        let mut params = DashboardParams::default();
        for (key, value) in form_urlencoded::parse(query.as_bytes()) {
            let value: String = value.trim().chars().take(MAX_VALUE_CHARS).collect();
            if let Some(key) = VIEW_KEYS.iter().copied().find(|known| key == *known && !value.is_empty()) {
                params.values.entry(key).or_insert(value);
            }
        }
        params
    }

    /// Returns the value of the query parameter `key`, or an empty string if the URL has none.
    pub(crate) fn get(&self, key: &str) -> &str {
        self.values.get(key).map_or("", String::as_str)
    }

    /// Returns the URL of the current dashboard view with the query parameters in `changes` replaced. An
    /// empty value removes its parameter.
    pub(crate) fn url_with(&self, changes: &[(&str, &str)]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        for &key in VIEW_KEYS {
            let change = changes.iter().find(|(changed, _)| *changed == key);
            let value = change.map_or(self.get(key), |(_, value)| *value);
            if !value.is_empty() {
                query.append_pair(key, value);
            }
        }
        match query.finish() {
            query if query.is_empty() => "/".into(),
            query => format!("/?{query}"),
        }
    }

    /// Returns the URL of the detail view of `cluster`, or of the overview if `cluster` is empty. Keeps the
    /// period of the graphs and the service on the map, and drops the filters.
    pub(crate) fn cluster_url(&self, cluster: &str) -> String {
        let kept = ["range", "map"].map(|key| (key, self.get(key)));
        DashboardParams::default().url_with(&[("cluster", cluster), kept[0], kept[1]])
    }

    /// Renders the hidden fields with which a GET form preserves the current view. Omits the query parameters
    /// in `replaced`, which the form sets or resets.
    pub(crate) fn render_hidden_fields(&self, replaced: &[&str]) -> Html {
        html! {
            span hidden {
                @for (key, value) in self.values.iter().filter(|(key, _)| !replaced.contains(*key)) {
                    input type="hidden" name=(key) value=(value);
                }
            }
        }
    }

    /// Returns the query string that asks `/explain` about the name, record type and client entered on the
    /// dashboard.
    pub(crate) fn explain_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        for key in ["name", "type", "client"] {
            query.append_pair(key, self.get(key));
        }
        query.finish()
    }

    pub(crate) fn map_request(&self) -> MapRequest {
        let mut words = self.get("map").split_whitespace().map(str::to_owned);
        MapRequest { service: words.next(), rtype: words.next() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_preserve_the_view_and_drop_unknown_parameters() {
        let params = DashboardParams::parse("q=+a%26b+&q=second&page=3&state=&other=1&range=day");
        assert_eq!(params.url_with(&[]), "/?q=a%26b&page=3&range=day");
        assert_eq!(params.url_with(&[("page", ""), ("sort", "load")]), "/?q=a%26b&sort=load&range=day");
        assert_eq!(params.cluster_url("sin"), "/?cluster=sin&range=day");
        assert_eq!(DashboardParams::default().cluster_url(""), "/");
    }

    #[test]
    fn long_values_are_truncated() {
        let params = DashboardParams::parse(&format!("q={}", "é".repeat(5000)));
        assert_eq!(params.get("q").chars().count(), MAX_VALUE_CHARS);
    }
}
