//! The metrics that are derived from the declarations of INFO fields.

use std::sync::LazyLock;

use super::exposition::{Exposition, Number};
use super::names::{Metric, metric_of};
use super::replication::Primary;
use crate::commands::server::info::field::{Field, Value};
use crate::commands::server::info::reading::Reading;
use crate::commands::server::info::{SECTIONS, SENTINEL_SECTIONS};

/// A field with its metric.
struct Exported {
    section: &'static str,
    field: &'static Field,
    metric: Metric,
    help: String,
}

static EXPORTED: LazyLock<Vec<Exported>> = LazyLock::new(|| {
    let fields = SECTIONS.iter().flat_map(|it| it.fields.iter().map(move |field| (it, field)));
    let exported = fields.filter_map(|(section, field)| {
        let metric = metric_of(field)?;
        let unit = if metric.divisor == 1 { "" } else { ", converted to seconds" };
        let meaning = if field.help.is_empty() { "A constant." } else { field.help };
        let help = format!("INFO {}{unit}: {}", field.name, meaning.replace(['`', '\\'], ""));
        Some(Exported { section: section.title, field, metric, help })
    });
    exported.collect()
});

pub(super) fn write(out: &mut Exposition, reading: &Reading<'_>, primary: Option<&Primary>) {
    let has_tls = reading.server.certificates.load().server.is_some();
    let has_gateway = reading.settings.has_gateway() || reading.server.clients.has_gateway_links();
    let is_shown = |section: &str| {
        let is_offered =
            !reading.server.identity.is_sentinel || SENTINEL_SECTIONS.contains(&section);
        is_offered && (has_tls || section != "TLS") && (has_gateway || section != "Gateway")
    };
    let address = primary.map(Primary::labels);
    for Exported { field, metric, help, .. } in EXPORTED.iter().filter(|it| is_shown(it.section)) {
        let Some(number) = read(field, reading) else { continue };
        let number = match (number, metric.divisor) {
            (number, 1) => number,
            (Number::Integer(number), divisor) => (number as f64 / f64::from(divisor)).into(),
            (Number::Float(number), divisor) => (number / f64::from(divisor)).into(),
        };
        let labels = address.as_ref().filter(|_| metric.names_primary);
        let labels = labels.map_or(&[][..], |labels| &labels[..]);
        out.family(&metric.name, metric.kind, help).sample(labels, number);
    }
}

/// The field's current value, unless it has none or is not numeric.
fn read(field: &Field, reading: &Reading<'_>) -> Option<Number> {
    match field.read(reading) {
        Value::Missing | Value::Human(_) => None,
        Value::Count(number) => Some(number.into()),
        Value::Signed(number) => Some(number.into()),
        Value::Ratio(number) | Value::Percent(number) | Value::Seconds(number) => {
            Some(number.into())
        }
        Value::Text(text) => parse(&text),
    }
}

/// A number or a status, as INFO and CLUSTER INFO write them.
pub(super) fn parse(text: &str) -> Option<Number> {
    match text {
        "ok" | "up" => Some(true.into()),
        "err" | "fail" | "down" => Some(false.into()),
        _ => {
            let float = || text.parse::<f64>().ok().filter(|it| it.is_finite()).map(Number::from);
            text.parse::<u64>().ok().map(Number::from).or_else(float)
        }
    }
}
