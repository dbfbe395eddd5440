//! Turns the figures of all turns into a table or JSON.

use serde_json::{Map, Value, json};

use super::Side;
use super::producer::Outcome;
use super::turn::Turn;
use crate::cli::output::{Output, counted};

const COLUMNS: &[&str] =
    &["broker", "protocol", "per_second", "p50_ms", "p99_ms", "p99.9_ms", "entries", "committed", "failed"];

type Figure = fn(&Turn) -> f64;

/// The figures that are compared, by their column.
const FIGURES: [(&str, Figure); 4] = [
    ("per_second", |turn| turn.per_second),
    ("p50_ms", |turn| turn.latencies_ms[0]),
    ("p99_ms", |turn| turn.latencies_ms[1]),
    ("p99.9_ms", |turn| turn.latencies_ms[2]),
];

/// The median and the range of a figure over the rounds.
#[derive(Debug, PartialEq, serde::Serialize)]
struct Spread {
    median: f64,
    min: f64,
    max: f64,
}

impl Spread {
    fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values = Vec::from_iter(values);
        values.sort_unstable_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        let median = values[last / 2].midpoint(values[values.len() / 2]);
        Some(Self { median: rounded(median), min: rounded(values[0]), max: rounded(values[last]) })
    }
}

/// Rounds to three significant digits, or to a whole number if that has more.
fn rounded(value: f64) -> f64 {
    let scale = 10_f64.powf((2.0 - value.log10().floor()).clamp(0.0, 9.0));
    (value * scale).round() / scale
}

fn row(side: &Side) -> Value {
    let outcomes = || side.producers.iter().flat_map(|producer| &producer.outcomes);
    let committed = outcomes().filter(|outcome| **outcome == Outcome::Committed).count();
    let entries = Spread::of(side.turns.iter().filter_map(|turn| turn.entries_per_transaction));
    let mut row = json!({
        "broker": side.target.name, "protocol": side.target.protocol, "entries": entries.map(|it| it.median),
        "committed": committed, "failed": outcomes().count() - committed,
    });
    for (name, figure) in FIGURES {
        row[name] = Spread::of(side.turns.iter().map(figure)).map(|it| it.median).into();
    }
    row
}

/// Returns each figure of the first broker divided by that of the second one in the same round.
fn ratios(first: &[Turn], second: &[Turn]) -> Vec<(&'static str, Spread)> {
    let ratio = |figure: Figure| Spread::of(first.iter().zip(second).map(|(one, other)| figure(one) / figure(other)));
    FIGURES.into_iter().filter_map(|(name, figure)| Some((name, ratio(figure)?))).collect()
}

/// Returns the output for one or two brokers whose check has passed.
pub(super) fn report(sides: &[Side]) -> Output {
    let rows = Vec::from_iter(sides.iter().map(row));
    let mut document =
        json!({ "producers": sides[0].producers.len(), "rounds": sides[0].turns.len(), "brokers": rows });
    let mut text = Output::Rows(COLUMNS, rows).render(false);
    if let [first, second] = sides {
        let ratios = ratios(&first.turns, &second.turns);
        let rounds = counted(first.turns.len(), "round");
        text += &format!("\n{} ÷ {}, median and range of {rounds}:\n", first.target.name, second.target.name);
        for (name, Spread { median, min, max }) in &ratios {
            text += &format!("  {:<12}{median} ({min} to {max})\n", name.trim_end_matches("_ms").replace('_', " "));
        }
        document["ratios"] = Map::from_iter(ratios.iter().map(|(name, it)| ((*name).to_owned(), json!(it)))).into();
    }
    Output::Document(text + "\nEvery commit is stored once.\n", document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_the_rounds_and_not_the_quotient_of_two_medians() {
        let turns = |rates: [f64; 3]| {
            rates.map(|per_second| Turn { per_second, latencies_ms: [1.0; 3], entries_per_transaction: None })
        };
        let ratios = ratios(&turns([100.0, 200.0, 900.0]), &turns([300.0, 20.0, 100.0]));
        assert_eq!(ratios[0], ("per_second", Spread { median: 9.0, min: 0.333, max: 10.0 }));
        assert_eq!(Spread::of([2.0, 1.0].into_iter()), Some(Spread { median: 1.5, min: 1.0, max: 2.0 }));
        assert_eq!([0.0, 0.012_345, 12.345, 12_345.6].map(rounded), [0.0, 0.0123, 12.3, 12_346.0]);
    }
}
