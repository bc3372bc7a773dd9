//! A strict parser of Prometheus' text format, for the tests.

use std::collections::BTreeMap;

use crate::monitoring::http::get;

/// The samples and the types of one scrape.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The value of each series. A key is the metric's name with its labels in sorted order.
    pub samples: BTreeMap<String, f64>,
    /// The type of each metric, by its name.
    pub types: BTreeMap<String, String>,
}

impl Metrics {
    #[track_caller]
    pub fn scrape(port: u16) -> Metrics {
        let reply = get(port, "/metrics");
        assert_eq!(reply.status, 200, "{reply:?}");
        Metrics::parse(&reply.body)
    }

    /// # Panics
    /// If a metric or a series appears twice.
    pub fn parse(text: &str) -> Metrics {
        let mut metrics = Metrics::default();
        for line in text.lines().filter(|line| !line.starts_with("# HELP ")) {
            let (before, last) = line.rsplit_once(' ').expect("two parts");
            let is_new = match before.strip_prefix("# TYPE ") {
                Some(name) => metrics.types.insert(name.to_owned(), last.to_owned()).is_none(),
                None => metrics.samples.insert(sorted(before), last.parse().expect(line)).is_none(),
            };
            assert!(is_new, "a duplicate: {line}");
        }
        metrics
    }

    /// The value of a series, without the prefix `redis_`.
    pub fn get(&self, series: &str) -> Option<f64> {
        self.samples.get(&sorted(&format!("redis_{series}"))).copied()
    }

    #[track_caller]
    pub fn value(&self, series: &str) -> f64 {
        self.get(series).unwrap_or_else(|| panic!("no {series} in {:#?}", self.samples))
    }

    /// The sum over all series of a metric with labels.
    pub fn sum(&self, name: &str) -> f64 {
        let start = format!("redis_{name}{{");
        self.samples.iter().filter(|it| it.0.starts_with(&start)).map(|it| it.1).sum()
    }
}

fn sorted(series: &str) -> String {
    let Some((name, labels)) = series.split_once('{') else { return series.to_owned() };
    let mut labels: Vec<&str> = labels.strip_suffix("\"}").expect(series).split("\",").collect();
    labels.sort_unstable();
    format!("{name}{{{}\"}}", labels.join("\","))
}
