//! Search, filters and pagination, which keep the dashboard's lists short however large the configuration is.

use maud::{Html, html};
use strum::VariantArray;

use super::DashboardParams;
use super::format::format_number;
use super::health::HealthCategory;
use steerdns_core::topology::geo::places::fold_text;

/// The value of the `state` query parameter that selects everything that needs attention.
pub(super) const ATTENTION_FILTER: &str = "problems";
/// The maximum number of words in a search, each of which is compared with every node.
const MAX_SEARCH_TERMS: usize = 8;

/// The words of a search, in lowercase and without accents.
pub(super) struct SearchTerms(Vec<String>);

impl SearchTerms {
    pub(super) fn parse(text: &str) -> SearchTerms {
        SearchTerms(text.split_whitespace().take(MAX_SEARCH_TERMS).map(fold_text).collect())
    }

    /// Returns whether each word of the search occurs in one of `fields`, ignoring case and accents. An empty search
    /// matches everything.
    pub(super) fn matches<'f>(&self, fields: impl IntoIterator<Item = &'f str>) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let text = fold_text(&fields.into_iter().collect::<Vec<_>>().join(" "));
        self.0.iter().all(|term| text.contains(term.as_str()))
    }
}

pub(super) fn matches_state(params: &DashboardParams, category: HealthCategory) -> bool {
    match params.get("state") {
        "" => true,
        ATTENTION_FILTER => category.needs_attention(),
        state => category.name() == state,
    }
}

/// `hint` is the placeholder text. With JavaScript, the field searches while the user types.
pub(super) fn render_search_field(params: &DashboardParams, key: &str, label: &str, hint: &str) -> Html {
    html! {
        label.search { (label) input type="search" name=(key) value=(params.get(key)) placeholder=(hint) autocomplete="off" spellcheck="false"; }
    }
}

/// `choices` are pairs of value and text. Any other value in the URL is listed too, so that the form shows
/// the filter in effect.
pub(super) fn render_select(
    params: &DashboardParams,
    key: &str,
    label: &str,
    choices: &[(&str, &str)],
) -> Html {
    let selected = params.get(key);
    html! {
        label { (label) select name=(key) data-submit {
            @for (value, text) in choices { option value=(value) selected[*value == selected] { (text) } }
            @if choices.iter().all(|(value, _)| *value != selected) { option value=(selected) selected { (selected) } }
        } }
    }
}

pub(super) fn render_state_select(params: &DashboardParams) -> Html {
    let mut choices = vec![("", "all states"), (ATTENTION_FILTER, "needs attention")];
    choices.extend(HealthCategory::VARIANTS.iter().map(|category| (category.name(), category.name())));
    render_select(params, "state", "State", &choices)
}

/// Also renders a link that clears the filters, and the fields that preserve the rest of the view. `section`
/// is the list's HTML ID.
pub(super) fn render_filter_buttons(params: &DashboardParams, section: &str) -> Html {
    let keys = ["q", "state", "region", "sort", "page"];
    html! {
        button.secondary { "Filter" }
        (params.render_hidden_fields(&keys))
        @if ["q", "state", "region"].iter().any(|key| !params.get(key).is_empty()) {
            a href={ (params.url_with(&keys.map(|key| (key, "")))) "#" (section) } data-view { "Clear filters" }
        }
    }
}

pub(super) struct ListPage<'l, T> {
    pub(super) items: &'l [T],
    /// The query parameter that holds the page number.
    key: &'static str,
    /// The number of this page, from 1.
    number: usize,
    /// The maximum number of items on a page.
    size: usize,
    /// The number of items on all pages.
    total: usize,
}

impl<'l, T> ListPage<'l, T> {
    /// A page number beyond the end selects the last page, because lists shrink while they are displayed.
    pub(super) fn new(all: &'l [T], params: &DashboardParams, key: &'static str, size: usize) -> Self {
        let last = all.len().div_ceil(size).max(1);
        let number = params.get(key).parse::<usize>().unwrap_or(1).clamp(1, last);
        let items = all.chunks(size).nth(number - 1).unwrap_or_default();
        ListPage { items, key, number, size, total: all.len() }
    }

    /// Renders nothing if there is only one page. `noun` names the items in the plural, and `section` is the
    /// list's HTML ID.
    pub(super) fn render_links(&self, params: &DashboardParams, noun: &str, section: &str) -> Html {
        let last = self.total.div_ceil(self.size);
        let skipped = (self.number - 1) * self.size;
        let links = [("First", 1), ("Previous", self.number - 1), ("Next", self.number + 1), ("Last", last)];
        html! {
            @if last > 1 {
                nav.pages id={ (section) "-pages" } aria-label={ "Pages of " (noun) } {
                    p { (format_number(skipped as u64 + 1)) "–" (format_number((skipped + self.items.len()) as u64)) " of " (format_number(self.total as u64)) " " (noun) }
                    @for (text, number) in links {
                        @if number != self.number && (1..=last).contains(&number) {
                            a.button.secondary.compact href={ (params.url_with(&[(self.key, number.to_string().as_str())])) "#" (section) } data-view { (text) }
                        } @else {
                            a.button.secondary.compact role="link" aria-disabled="true" { (text) }
                        }
                    }
                }
            }
        }
    }
}

/// A table column whose cells another module renders, such as the timelines. It is omitted if all its cells
/// are empty.
pub(super) struct OptionalColumn {
    title: &'static str,
    class: &'static str,
    /// One cell for each row, or none if the column is omitted.
    cells: Vec<Html>,
}

impl OptionalColumn {
    pub(super) fn new(title: &'static str, class: &'static str, cells: impl Iterator<Item = Html>) -> Self {
        let mut cells: Vec<Html> = cells.collect();
        if cells.iter().all(|cell| cell.clone().into_string().is_empty()) {
            cells.clear();
        }
        OptionalColumn { title, class, cells }
    }

    pub(super) fn is_shown(&self) -> bool {
        !self.cells.is_empty()
    }

    pub(super) fn render_header(&self) -> Html {
        html! { @if self.is_shown() { th class=(self.class) scope="col" { (self.title) } } }
    }

    pub(super) fn render_cell(&self, row: usize) -> Html {
        html! { @if let Some(cell) = self.cells.get(row) { td class=(self.class) { (cell) } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_page_numbers_select_the_nearest_page() {
        let all = [1, 2, 3, 4, 5];
        let page =
            |query: &str| ListPage::new(&all, &DashboardParams::parse(query), "page", 2).items.to_vec();
        for query in ["", "page=0", "page=-1", "page=x"] {
            assert_eq!(page(query), [1, 2], "{query}");
        }
        assert_eq!((page("page=2"), page("page=99")), (vec![3, 4], vec![5]));
        assert!(ListPage::new(&all[..0], &DashboardParams::parse("page=3"), "page", 2).items.is_empty());
    }

    #[test]
    fn search_requires_every_word_and_ignores_case() {
        let fields = ["SIN-1", "connect: refused"];
        assert!(SearchTerms::parse("Refused sin").matches(fields));
        assert!(!SearchTerms::parse("refused fra").matches(fields));
    }
}
