//! Renders metric families directly, without the exporter. The exporter would keep reporting the last value of a
//! deleted topic or group, or of a former leader, which would distort alerts and sums over nodes.

use std::fmt::Write;

/// One metric and its series, in Prometheus text format.
pub(super) struct Family {
    name: &'static str,
    text: String,
}

impl Family {
    pub(super) fn gauge(name: &'static str, help: &str) -> Self {
        Self { name, text: format!("# HELP {name} {help}\n# TYPE {name} gauge\n") }
    }

    pub(super) fn counter(name: &'static str, help: &str) -> Self {
        Self { name, text: format!("# HELP {name} {help}\n# TYPE {name} counter\n") }
    }

    /// Adds a series. `labels` must already be formatted as `name="value",…`.
    pub(super) fn add(&mut self, labels: &str, value: f64) {
        let name = self.name;
        // Prometheus expects +Inf, but f64 prints inf.
        let value = if value == f64::INFINITY { "+Inf".to_owned() } else { value.to_string() };
        let written = match labels {
            "" => writeln!(self.text, "{name} {value}"),
            _ => writeln!(self.text, "{name}{{{labels}}} {value}"),
        };
        written.expect("writing to a String cannot fail");
    }
}

/// Concatenates the families.
pub(super) fn page(families: &[Family]) -> String {
    families.iter().map(|family| family.text.as_str()).collect::<Vec<_>>().concat()
}

/// Escapes a group id for use as a label value. Topic names need no escaping, because their characters are restricted.
pub(super) fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
