//! Configures tracing from OpenTelemetry's standard environment variables, which platforms set for all their services.
//!
//! Nothing is traced unless an endpoint is named.

mod export;

use super::ConfigError;
use super::address::Address;
pub(crate) use export::ExportSettings;

/// The default of `OTEL_TRACES_SAMPLER_ARG`: the fraction of requests that are traced.
const SHARE: f64 = 0.01;

/// The sampling rate and the destination of traces.
#[derive(Clone, Debug, PartialEq)]
pub struct TraceSettings {
    /// The collector.
    pub collector: Address,
    /// The collector's HTTP path for traces.
    pub path: String,
    /// The service name in the traces.
    pub service: String,
    /// The fraction of requests that are traced, from 0 to 1.
    pub share: f64,
}

impl TraceSettings {
    /// Reads the variables through `var`. Returns `None` if tracing is off.
    ///
    /// # Errors
    /// If a variable is invalid or requests something that is not supported.
    pub fn of(var: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, ConfigError> {
        let given = |name: &'static str| {
            let value = var(name)?.trim().to_owned();
            (!value.is_empty()).then_some((name, value))
        };
        let is = |name, word| given(name).is_some_and(|(_, value)| value.eq_ignore_ascii_case(word));
        if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
            return Ok(None);
        }
        // By the specification, the general endpoint gets `/v1/traces` appended, and the traces endpoint is used as is.
        let (name, url, path) = match given("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            Some((name, url)) => (name, url, ""),
            None => match given("OTEL_EXPORTER_OTLP_ENDPOINT") {
                Some((name, url)) => (name, url.trim_end_matches('/').to_owned(), "/v1/traces"),
                None => return Ok(None),
            },
        };
        if let Some((name, value)) = given("OTEL_SDK_DISABLED").filter(|_| !is("OTEL_SDK_DISABLED", "false")) {
            return Err(ConfigError::bad(name, &value, "true or false"));
        }
        if url.split('/').take(3).any(|part| part.contains('@')) {
            let expected = "a URL without credentials; put them in OTEL_EXPORTER_OTLP_HEADERS";
            return Err(ConfigError::bad(name, "(hidden)", expected));
        }
        let protocol = given("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL").or_else(|| given("OTEL_EXPORTER_OTLP_PROTOCOL"));
        if let Some((name, value)) = protocol.filter(|(_, value)| value != "http/protobuf") {
            return Err(ConfigError::bad(name, &value, "http/protobuf, which collectors take on port 4318"));
        }
        let wrong =
            || ConfigError::bad(name, &url, "http://host:port of a collector; for TLS, run one beside the node");
        let rest = url.strip_prefix("http://").ok_or_else(wrong)?;
        let (authority, below) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let collector = Address::parse_or(authority, Some(80)).map_err(|_| wrong())?;
        let path = Some(format!("{below}{path}")).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
        let service = given("OTEL_SERVICE_NAME").map_or_else(|| "katomic".to_owned(), |(_, name)| name);
        Ok(share(given)?.map(|share| Self { collector, path, service, share }))
    }
}

/// Returns the fraction that the sampler variables select, or `None` if sampling is off.
fn share(given: impl Fn(&'static str) -> Option<(&'static str, String)>) -> Result<Option<f64>, ConfigError> {
    if let Some((name, sampler)) = given("OTEL_TRACES_SAMPLER") {
        match sampler.strip_prefix("parentbased_").unwrap_or(&sampler) {
            "always_on" => return Ok(Some(1.0)),
            "always_off" => return Ok(None),
            "traceidratio" => {}
            _ => return Err(ConfigError::bad(name, &sampler, "always_on, always_off or traceidratio")),
        }
    }
    let Some((name, value)) = given("OTEL_TRACES_SAMPLER_ARG") else { return Ok(Some(SHARE)) };
    let share = value.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.map(Some).ok_or_else(|| ConfigError::bad(name, &value, "a share from 0 to 1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(variables: &[(&str, &str)]) -> Result<Option<TraceSettings>, ConfigError> {
        TraceSettings::of(|name| {
            variables.iter().find(|(given, _)| *given == name).map(|(_, value)| (*value).to_owned())
        })
    }

    const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318/");

    #[test]
    fn nothing_is_traced_unless_an_endpoint_is_named() {
        assert_eq!(of(&[("OTEL_SERVICE_NAME", "orders")]), Ok(None));
        assert_eq!(of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "")]), Ok(None));
        for off in
            [("OTEL_SDK_DISABLED", "true"), ("OTEL_TRACES_EXPORTER", "none"), ("OTEL_TRACES_SAMPLER", "always_off")]
        {
            assert_eq!(of(&[ENDPOINT, off]), Ok(None), "{off:?}");
        }
    }

    #[test]
    fn the_generic_otlp_endpoint_gets_the_traces_path_and_the_traces_endpoint_is_used_as_given() {
        let settings = of(&[ENDPOINT]).expect("fine").expect("on");
        let collector = Address { host: "collector".into(), port: 4318 };
        assert_eq!(
            settings,
            TraceSettings { collector, path: "/v1/traces".into(), service: "katomic".into(), share: SHARE }
        );
        for (url, port, path) in [("http://a/in", 80, "/in"), ("http://a:1", 1, "/"), ("http://[::1]:2/x/y", 2, "/x/y")]
        {
            let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url);
            let settings = of(&[ENDPOINT, own, ("OTEL_SERVICE_NAME", "b")]).expect("fine").expect("on");
            assert_eq!((settings.collector.port, &*settings.path, &*settings.service), (port, path, "b"), "{url}");
        }
    }

    #[test]
    fn otel_sampler_variables_set_the_trace_sampling_ratio() {
        let share = |more: &[_]| of(&[&[ENDPOINT], more].concat()).expect("fine").expect("on").share;
        assert_eq!(share(&[("OTEL_TRACES_SAMPLER_ARG", "0.25")]), 0.25);
        assert_eq!(share(&[("OTEL_TRACES_SAMPLER", "parentbased_traceidratio")]), SHARE);
        assert_eq!(share(&[("OTEL_TRACES_SAMPLER", "parentbased_always_on")]), 1.0);
    }

    #[test]
    fn credentials_in_the_otlp_endpoint_are_refused_without_being_echoed() {
        let error = of(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://user:secret@collector:4318")]).unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[test]
    fn an_unsupported_otel_value_is_refused_with_the_valid_choices() {
        for (name, value) in [
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://collector:4318"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://:4318"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_SDK_DISABLED", "ture"),
            ("OTEL_TRACES_SAMPLER", "jaeger_remote"),
            ("OTEL_TRACES_SAMPLER_ARG", "1.5"),
            ("OTEL_TRACES_SAMPLER_ARG", "NaN"),
        ] {
            let error = of(&[ENDPOINT, (name, value)]).expect_err(value).to_string();
            assert!(error.starts_with(&format!("{name}={value}: must be ")), "{error}");
        }
    }
}
