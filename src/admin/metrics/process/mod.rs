//! Metrics of the process: CPU time, memory and file descriptors. A figure that the system does not offer is left out.

mod memory;

use metrics::{Unit, describe_gauge, gauge};

use super::family::{Family, page};

pub(super) fn describe() {
    describe_gauge!("process_resident_memory_bytes", Unit::Bytes, "Resident memory");
    describe_gauge!("process_virtual_memory_bytes", Unit::Bytes, "Address space in use");
    describe_gauge!("process_start_time_seconds", Unit::Seconds, "When this process started, since the Unix epoch");
    describe_gauge!("process_max_fds", "File descriptors that may be open");
    describe_gauge!("process_open_fds", "Open file descriptors");
    describe_gauge!("redpanda_memory_allocated_memory", Unit::Bytes, "Resident memory");
    describe_gauge!(
        "redpanda_memory_available_memory",
        Unit::Bytes,
        "Unused memory and reclaimable cache, within the cgroup's limit"
    );
    describe_gauge!("redpanda_memory_free_memory", Unit::Bytes, "Unused memory, within the cgroup's limit");
}

/// Sets the gauges, and returns the CPU counters as text: the exporter's counters cannot hold fractions.
pub(super) fn record() -> String {
    let process = metrics_process::collector::collect();
    let memory = memory::remaining(|path| std::fs::read_to_string(path).ok());
    for (name, value) in [
        ("process_resident_memory_bytes", process.resident_memory_bytes),
        ("process_virtual_memory_bytes", process.virtual_memory_bytes),
        ("process_start_time_seconds", process.start_time_seconds),
        // 0 means no limit.
        ("process_max_fds", process.max_fds.filter(|max| *max > 0)),
        ("process_open_fds", process.open_fds),
        ("redpanda_memory_allocated_memory", process.resident_memory_bytes),
        ("redpanda_memory_available_memory", memory.map(|memory| memory.available)),
        ("redpanda_memory_free_memory", memory.map(|memory| memory.free)),
    ] {
        if let Some(value) = value {
            gauge!(name).set(value as f64);
        }
    }
    let Some(seconds) = process.cpu_seconds_total else { return String::new() };
    let counter = |name, labels| {
        let mut family = Family::counter(name, "CPU time, user and system");
        family.add(labels, seconds);
        family
    };
    page(&[counter("process_cpu_seconds_total", ""), counter("redpanda_cpu_busy_seconds_total", "shard=\"0\"")])
}

/// Returns the most memory that this process may have.
pub(crate) fn memory_limit() -> Option<u64> {
    memory::limit(|path| std::fs::read_to_string(path).ok())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    fn value(page: &str, series: &str) -> f64 {
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {series} in {page}")).parse().unwrap()
    }

    #[test]
    fn process_metrics_report_start_time_memory_and_file_descriptors() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, record);
        let page = recorder.handle().render();
        let resident = value(&page, "process_resident_memory_bytes");
        assert!(resident > 0.0 && value(&page, "process_virtual_memory_bytes") > resident);
        let started = value(&page, "process_start_time_seconds");
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
        assert!((now - 3_600.0..now + 2.0).contains(&started), "{started}, now {now}");
        assert!((3.0..=value(&page, "process_max_fds")).contains(&value(&page, "process_open_fds")));
    }

    #[test]
    fn the_cpu_time_metric_is_a_counter_with_fractional_seconds() {
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut page = record();
        while value(&page, "process_cpu_seconds_total").fract() == 0.0 {
            assert!(Instant::now() < deadline, "only whole seconds: {page}");
            page = record();
        }
        assert!(page.contains("# TYPE process_cpu_seconds_total counter\n"), "{page}");
        let redpanda = value(&page, "redpanda_cpu_busy_seconds_total{shard=\"0\"}");
        assert_eq!(redpanda, value(&page, "process_cpu_seconds_total"));
    }
}
