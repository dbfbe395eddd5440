//! What happened in a run: always as a checksum, and as text on stderr if asked for.
//!
//! The text has the faults, the requests and responses, and the nodes' own log lines, each with the world's time.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::sync::Once;

use super::node::NodeId;
use super::world::Event;

/// Characters of a line that are shown.
const LINE_CHARS_MAX: usize = 400;

thread_local! {
    static IS_VERBOSE: Cell<bool> = const { Cell::new(true) };
    static NOW_US: Cell<u64> = const { Cell::new(0) };
    /// The node that is running.
    static RUNNING: Cell<Option<NodeId>> = const { Cell::new(None) };
    /// The message of a panic in that node. Its runtime catches the panic itself.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// A checksum over everything that happened, in order.
#[derive(Debug)]
pub struct Trace {
    pub checksum: u64,
}

/// Passes the nodes' log lines to [`note`].
struct NodeLog;

impl Write for NodeLog {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let node = RUNNING.get().map_or_else(String::new, |node| format!("node {node}: "));
        note(|| format!("{node}{}", String::from_utf8_lossy(line).trim()));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Trace {
    /// Begins a trace. `RUST_LOG` selects the nodes' log lines.
    pub fn new() -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "katomic=info".to_owned());
            let lines = tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false);
            lines.with_target(false).with_writer(|| NodeLog).init();
            let show = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                if RUNNING.get().is_some() {
                    PANIC.set(Some(panic.to_string()));
                }
                show(panic);
            }));
        });
        Self { checksum: 0 }
    }

    pub fn mix(&mut self, number: u64) {
        self.checksum = (self.checksum ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }

    /// Records an event that is about to happen.
    pub fn event(&mut self, now_us: u64, event: &Event) {
        NOW_US.set(now_us);
        self.mix(now_us);
        if let Event::Fault(fault) = event {
            note(|| format!("{fault:?}"));
        }
    }
}

/// Turns the text off or on for this thread.
pub fn set_verbose(is_verbose: bool) {
    IS_VERBOSE.set(is_verbose);
}

/// Records which node runs now. Panics if the node that ran before has panicked.
pub fn running(node: Option<NodeId>) {
    if let (Some(before), Some(panic)) = (RUNNING.replace(node), PANIC.take()) {
        panic!("node {before} {panic}");
    }
}

/// Writes a line of the text.
#[expect(clippy::print_stderr, reason = "the test harness shows it when the test fails")]
pub fn note(text: impl FnOnce() -> String) {
    if IS_VERBOSE.get() {
        eprintln!("{:>10.3} {:.LINE_CHARS_MAX$}", NOW_US.get() as f64 / 1_000.0, text());
    }
}
