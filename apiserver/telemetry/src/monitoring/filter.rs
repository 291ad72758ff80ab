//! Applies `--disabled-metrics` and `--allow-metric-labels` to the text of a scrape.
//!
//! Filtering the text covers every recorder, costs requests nothing, and leaves the status page its own figures.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use kuorum_apiserver_options::ConfigError;
use kuorum_apiserver_options::metrics::{AllowLists, AllowedLabels, MetricsOptions};

use super::description;

/// Replaces a value that its label's allow list lacks.
const UNEXPECTED: &str = "unexpected";
/// The label with a histogram bucket's upper bound.
const BUCKET_BOUND: &str = "le";

pub struct MetricsFilter {
    disabled: BTreeSet<String>,
    allow_lists: AllowLists,
}

impl MetricsFilter {
    pub fn new(options: &MetricsOptions) -> Result<Self, ConfigError> {
        let disabled: BTreeSet<_> = options.disabled_metrics.iter().cloned().collect();
        let allow_lists = options.load_allow_lists()?;
        for metric in disabled.iter().chain(allow_lists.0.keys()) {
            if description(metric).is_none() {
                tracing::warn!(metric, "a metric that is disabled or has an allow list does not exist in kuorum");
            }
        }
        Ok(MetricsFilter { disabled, allow_lists })
    }

    /// Filters a text in which an empty line ends each metric.
    pub fn apply(&self, text: String) -> String {
        if self.disabled.is_empty() && self.allow_lists.0.is_empty() {
            return text;
        }

        let mut filtered = String::with_capacity(text.len());
        for metric in text.split_inclusive("\n\n") {
            let name = metric_name(metric).unwrap_or_default();
            if self.disabled.contains(name) {
                continue;
            }
            match self.allow_lists.0.get(name) {
                Some(allowed) => filtered += &constrain_metric(metric, allowed),
                None => filtered += metric,
            }
        }
        filtered
    }
}

fn metric_name(metric: &str) -> Option<&str> {
    let declaration = metric.lines().find_map(|line| line.strip_prefix("# TYPE "))?;
    declaration.split(' ').next()
}

/// Replaces the values that are not allowed, and adds up the series that become the same.
fn constrain_metric(metric: &str, allowed: &AllowedLabels) -> String {
    let mut lines = Vec::new();
    // A histogram's buckets must keep their order.
    let mut sums = IndexMap::<String, f64>::new();
    for line in metric.lines().filter(|line| !line.is_empty()) {
        match parse_sample(line) {
            Some((series, value)) => *sums.entry(constrain_series(series, allowed)).or_default() += value,
            None => lines.push(line.to_owned()),
        }
    }

    lines.extend(sums.iter().map(|(series, sum)| format!("{series} {sum}")));
    lines.join("\n") + "\n\n"
}

/// Returns `None` for a comment.
fn parse_sample(line: &str) -> Option<(&str, f64)> {
    if line.starts_with('#') {
        return None;
    }
    let (series, value) = line.rsplit_once(' ')?;
    Some((series, value.parse().ok()?))
}

/// Replaces the values that are not allowed in a series such as `name{a="b",c="d"}`.
fn constrain_series(series: &str, allowed: &AllowedLabels) -> String {
    let Some((name, mut rest)) = series.split_once('{') else {
        return series.to_owned();
    };

    let mut labels = Vec::new();
    while let Some((label, quoted)) = rest.trim_start_matches(',').split_once("=\"")
        && let Some((value, after)) = split_at_closing_quote(quoted)
    {
        let shown = if is_allowed(allowed, label, value) { value } else { UNEXPECTED };
        labels.push(format!("{label}=\"{shown}\""));
        rest = after;
    }
    format!("{name}{{{}}}", labels.join(","))
}

fn is_allowed(allowed: &AllowedLabels, label: &str, value: &str) -> bool {
    label == BUCKET_BOUND || allowed.get(label).is_none_or(|values| values.contains(value))
}

/// Returns the text before and after the first quote that no backslash escapes.
fn split_at_closing_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        if character == '"' && !is_escaped {
            return Some((&text[..index], &text[index + 1..]));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}

#[cfg(test)]
mod tests {
    use metrics::{counter, gauge, histogram};
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;
    use crate::monitoring::sample;

    fn filter(rules: &[&str], disabled: &[&str]) -> MetricsFilter {
        let to_strings = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let options = MetricsOptions {
            allow_metric_labels: to_strings(rules),
            disabled_metrics: to_strings(disabled),
            ..MetricsOptions::default()
        };
        MetricsFilter::new(&options).unwrap()
    }

    fn sorted_lines(text: &str) -> Vec<&str> {
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines
    }

    fn record(series: &[[&'static str; 2]]) -> String {
        sample(|| {
            for &[verb, code] in series {
                let labels = [("verb", verb), ("code", code)];
                counter!("counted", &labels).increment(1);
                gauge!("gauged", &labels).increment(0.5);
                histogram!("observed", &labels).record(0.25);
            }
        })
    }

    #[test]
    fn filtering_the_text_equals_recording_the_replaced_values() {
        const VALUES: [&str; 9] = ["200", "404", "", UNEXPECTED, "a\"b", "a\\", "\",code=\"200", "} 1", "é\n#"];
        let filter = filter(&["counted,code=200,", "gauged,code=200,", "observed,code=200,", "observed,le=1"], &[]);
        let replace = |code| if ["200", ""].contains(&code) { code } else { UNEXPECTED };

        for seed in 0..100 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut pick = || *VALUES.choose(&mut random).unwrap();
            let series: Vec<_> = (0..20).map(|_| [pick(), pick()]).collect();
            let replaced: Vec<_> = series.iter().map(|&[verb, code]| [verb, replace(code)]).collect();

            let filtered = filter.apply(record(&series));
            assert_eq!(sorted_lines(&filtered), sorted_lines(&record(&replaced)), "seed {seed}");
        }
    }

    #[test]
    fn a_disabled_metric_is_left_out_with_all_its_series() {
        let text = filter(&[], &["observed", "gauged", "count"]).apply(record(&[["GET", "200"]]));
        assert_eq!(text, "# TYPE counted counter\ncounted{verb=\"GET\",code=\"200\"} 1\n\n");
    }
}
