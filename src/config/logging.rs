//! Sets up logging, with the configured filter and temporary per-module levels.
//!
//! Logs go to standard error, as text or as JSON lines. A filter is `tracing_subscriber`'s: `info,katomic::log=debug`.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

use super::{ConfigError, escape};

/// The default filter.
const LOG_FILTER: &str = "info,openraft=error";

/// Target of the errors that end the process. No filter turns it off.
pub(crate) const FATAL: &str = "katomic::fatal";

/// Crates whose name may stand alone in a filter. Any other single word must be a level.
const CRATES: [&str; 2] = ["katomic", "openraft"];

/// The number of modules that may have a temporary level at once.
const CHANGED_MAX: usize = 64;

/// Installs a new filter.
type Reload = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

static RELOAD: OnceLock<Reload> = OnceLock::new();
static FILTER: Mutex<Filter> = Mutex::new(Filter { given: String::new(), changed: BTreeMap::new() });

/// The active filter.
#[derive(Debug, Default)]
struct Filter {
    /// The configured filter, from the start or the last reload.
    given: String,
    /// Temporary levels by module, with their expiry times.
    changed: BTreeMap<String, (LevelFilter, Instant)>,
}

impl Filter {
    /// Returns the filter as one string. Of two directives for the same module, the later one wins.
    fn text(&self) -> String {
        let changed = self.changed.iter().map(|(module, (level, _))| format!(",{module}={level}"));
        self.given.clone() + &changed.collect::<String>()
    }

    fn change(&mut self, module: &str, level: &str, now: Instant, lasts: Duration) -> Result<(), String> {
        let level: LevelFilter = level_name(level)
            .parse()
            .map_err(|_| format!("{level} is no level: off, error, warn, info, debug or trace"))?;
        let is_path = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !module.split("::").all(is_path) {
            return Err(format!("{module} is no module: katomic, katomic::log, openraft, …"));
        }
        if self.changed.len() >= CHANGED_MAX && !self.changed.contains_key(module) {
            return Err(format!("{CHANGED_MAX} modules have a level of their own already"));
        }
        let until = now.checked_add(lasts).ok_or("that is too long")?;
        self.changed.insert(module.to_owned(), (level, until));
        Ok(())
    }

    fn expire(&mut self, now: Instant) {
        self.changed.retain(|_, (_, until)| *until > now);
    }
}

/// Translates the names that other logging libraries have for a level.
fn level_name(name: &str) -> &str {
    match name.trim().to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "fatal" | "critical" => "error",
        "none" => "off",
        _ => name.trim(),
    }
}

/// Trims one directive of a filter and translates its level.
fn normalized(directive: &str) -> Result<String, String> {
    if let Some((target, level)) = directive.rsplit_once('=').filter(|(_, level)| !level.contains(']')) {
        return Ok(format!("{}={}", target.trim(), level_name(level)));
    }
    // `EnvFilter` takes an unknown word for a module, and then logs nothing else.
    let word = level_name(directive);
    let is_target = word.contains("::") || word.contains('[') || CRATES.contains(&word);
    if is_target || word.parse::<LevelFilter>().is_ok() {
        Ok(word.to_owned())
    } else {
        Err(format!("{word} is no level: off, error, warn, info, debug or trace"))
    }
}

/// Validates a filter and returns it in the form that [`install`] takes. Returns `None` for an empty one.
///
/// # Errors
/// If it cannot be parsed.
pub fn checked(given: Option<String>) -> Result<Option<String>, ConfigError> {
    let given = given.unwrap_or_default();
    let bad = |error| ConfigError::bad("log", &given, &format!("a filter such as info,katomic::log=debug ({error})"));
    let directives = given.split(',').filter(|directive| !directive.trim().is_empty());
    let filter = directives.map(normalized).collect::<Result<Vec<_>, _>>().map_err(bad)?.join(",");
    EnvFilter::builder().parse(&filter).map_err(|error| bad(error.to_string()))?;
    Ok(Some(filter).filter(|filter| !filter.is_empty()))
}

/// Adds the directive that lets fatal errors through.
fn with_fatal(filter: EnvFilter) -> EnvFilter {
    filter.add_directive(format!("{FATAL}=error").parse().expect("a valid directive"))
}

/// Writes one field of a text log line. The default formatter would print a `%` field's control characters as they are.
fn write_field(out: &mut Writer<'_>, field: &tracing::field::Field, value: &dyn std::fmt::Debug) -> std::fmt::Result {
    let value = escape::message(&format!("{value:?}"));
    match field.name() {
        "message" => out.write_str(&value),
        name => write!(out, "{name}={value}"),
    }
}

/// Starts logging. Call it once per process.
pub fn install(filter: Option<&str>, json: bool) {
    let given = filter.unwrap_or(LOG_FILTER);
    // Colour codes would be noise in a file or a journal.
    let colours = std::io::stderr().is_terminal();
    // Reporting a failed write to standard error would panic, which would stop the node.
    let builder = tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(colours).log_internal_errors(false);
    let builder = builder.with_env_filter(with_fatal(EnvFilter::new(given)));
    let (subscriber, reload): (tracing::Dispatch, Reload) = if json {
        let builder = builder.json().with_filter_reloading();
        let handle = builder.reload_handle();
        (builder.into(), Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string())))
    } else {
        let builder = builder.fmt_fields(debug_fn(write_field).delimited(" ")).with_filter_reloading();
        let handle = builder.reload_handle();
        (builder.into(), Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string())))
    };
    // Unlike the builder's `init`, this does not forward the `log` crate's records. Only the HTTP client writes any,
    // and at trace level they hold whole requests with their credentials.
    tracing::dispatcher::set_global_default(subscriber).expect("logging is installed once");
    FILTER.lock().given = given.to_owned();
    // This cannot fail: a second call would have panicked above.
    let _ = RELOAD.set(reload);
}

/// Replaces the configured filter, or restores the default for `None`. Temporary levels stay.
pub fn give(given: Option<&str>) {
    let mut filter = FILTER.lock();
    filter.given = given.unwrap_or(LOG_FILTER).to_owned();
    if let Err(error) = activate(&filter) {
        tracing::warn!(error, "the log filter cannot be changed");
    }
}

/// Returns the active filter.
pub fn filter() -> String {
    FILTER.lock().text()
}

/// Gives a module a temporary level, and returns the active filter. The caller must call [`expire`] later.
///
/// # Errors
/// A message, if the module or level is invalid, too many levels are set, or logging is not installed.
pub fn set_level(module: &str, level: &str, lasts: Duration) -> Result<String, String> {
    let mut filter = FILTER.lock();
    filter.change(module, level, Instant::now(), lasts)?;
    activate(&filter)
}

/// Removes the temporary levels that have expired. Returns when the next one expires.
pub fn expire() -> Option<Instant> {
    let mut filter = FILTER.lock();
    filter.expire(Instant::now());
    if let Err(error) = activate(&filter) {
        tracing::warn!(error, "the log filter cannot be changed");
    }
    filter.changed.values().map(|(_, until)| *until).min()
}

fn activate(filter: &Filter) -> Result<String, String> {
    let text = filter.text();
    let parsed = EnvFilter::builder().parse(&text).map_err(|error| error.to_string())?;
    RELOAD.get().ok_or("this process does not log")?(with_fatal(parsed))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_log_filter_is_refused_and_an_empty_one_means_the_default() {
        assert_eq!(checked(None), Ok(None));
        assert_eq!(checked(Some(" ".to_owned())), Ok(None));
        let given = Some("info,katomic::log=debug".to_owned());
        assert_eq!(checked(given.clone()), Ok(given));
        let error = checked(Some("katomic=loud".to_owned())).expect_err("no such level");
        assert!(error.to_string().starts_with("log=katomic=loud: must be a filter"), "{error}");
    }

    #[test]
    fn log_level_aliases_are_accepted_and_a_mistyped_level_is_refused() {
        let checked = |given: &str| checked(Some(given.to_owned()));
        for (given, filter) in [
            ("warning", "warn"),
            (" WARNING\r", "warn"),
            ("fatal, katomic::log = Warning,", "error,katomic::log=warn"),
            ("openraft,katomic::api", "openraft,katomic::api"),
            ("info,[request{id=1}]", "info,[request{id=1}]"),
        ] {
            assert_eq!(checked(given), Ok(Some(filter.to_owned())));
        }
        assert_eq!(checked(","), Ok(None));
        for given in ["verbose", "inof", "\"info\"", "info,debgu", "info debug", "true"] {
            assert!(checked(given).is_err_and(|error| error.to_string().contains("is no level")), "{given}");
        }
    }

    /// Runs itself again, because a process has only one logger.
    #[test]
    fn a_logged_field_cannot_inject_escapes_or_log_lines() {
        const NAME: &str = "config::logging::tests::a_logged_field_cannot_inject_escapes_or_log_lines";
        if std::env::var("KATOMIC_TEST_LOGS").is_ok() {
            install(None, false);
            return tracing::info!(group = %"a\x1b[2J\nERROR b", client_id = "c\n", count = 2, "joined");
        }
        let mut child = std::process::Command::new(std::env::current_exe().expect("this test"));
        let child = child.args([NAME, "--exact", "--nocapture"]).env("KATOMIC_TEST_LOGS", "1").output().unwrap();
        let log = String::from_utf8_lossy(&child.stderr);
        assert!(log.ends_with(" joined group=a\\u001b[2J\n    ERROR b client_id=\"c\\n\" count=2\n"), "{log:?}");
    }

    #[test]
    fn a_log_level_override_applies_to_one_module_until_it_expires() {
        let (mut filter, now) = (Filter { given: "info".into(), changed: BTreeMap::new() }, Instant::now());
        filter.change("katomic::log", "debug", now, Duration::from_secs(60)).expect("fine");
        filter.change("openraft", "WARN", now, Duration::from_secs(600)).expect("fine");
        assert_eq!(filter.text(), "info,katomic::log=debug,openraft=warn");
        filter.expire(now + Duration::from_secs(60));
        assert_eq!(filter.text(), "info,openraft=warn");
        let mut refuse =
            |module, level| filter.change(module, level, now, Duration::from_secs(1)).expect_err("refused");
        assert!(refuse("katomic", "loud").contains("no level"));
        assert!(refuse("katomic=trace,openraft", "info").contains("no module"), "it cannot bring in more than it says");
        assert_eq!(filter.text(), "info,openraft=warn");
    }
}
