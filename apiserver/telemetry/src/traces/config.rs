//! The TracingConfiguration file. Upstream: `ReadTracingConfiguration` and `ValidateTracingConfiguration`.

use std::path::Path;

use anyhow::{Context, bail};
use http::Uri;
use http::uri::Authority;
use kuorum_schema::configuration;
use serde::Deserialize;

const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
/// The variables that name the collector if the file does not, in their order of precedence.
const ENDPOINT_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];
const DEFAULT_ENDPOINT: &str = "localhost:4317";
/// The port that gRPC uses for a target without one.
const DEFAULT_PORT: u16 = 443;
const MILLION: i32 = 1_000_000;

#[derive(Debug, PartialEq)]
pub struct TracingConfig {
    pub collector: Collector,
    /// The share of requests that are sampled, among those that do not continue a client's trace.
    pub sampling_ratio: f64,
}

/// The address of an OTLP/gRPC collector.
#[derive(Debug, PartialEq)]
pub enum Collector {
    Tcp(Uri),
    /// A path, or `@name` for an abstract socket.
    Unix(String),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TracingConfiguration {
    api_version: String,
    kind: String,
    endpoint: Option<String>,
    sampling_rate_per_million: i32,
}

impl TracingConfig {
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let variable = ENDPOINT_VARIABLES
            .iter()
            .find_map(|name| std::env::var(name).ok().filter(|url| !url.is_empty()));
        let default_endpoint = variable
            .as_deref()
            .map_or(DEFAULT_ENDPOINT, |url| url.trim_start_matches("http://"));
        Self::parse(&text, default_endpoint)
    }

    fn parse(text: &[u8], default_endpoint: &str) -> anyhow::Result<Self> {
        let file: TracingConfiguration = configuration::File::parse(text)?.decode_strictly()?;
        if !VERSIONS.contains(&file.api_version.as_str()) || !matches!(file.kind.as_str(), "" | "TracingConfiguration")
        {
            bail!("is not a TracingConfiguration of {}", VERSIONS[0]);
        }
        if !(0..=MILLION).contains(&file.sampling_rate_per_million) {
            bail!("samplingRatePerMillion must be from 0 to {MILLION}");
        }

        let collector = Collector::parse(file.endpoint.as_deref().unwrap_or(default_endpoint))
            .context("endpoint must be host:port, dns:///host:port, unix:///path or unix-abstract:name")?;

        Ok(TracingConfig {
            collector,
            sampling_ratio: f64::from(file.sampling_rate_per_million) / f64::from(MILLION),
        })
    }
}

impl Collector {
    /// Parses a gRPC target name.
    fn parse(target: &str) -> Option<Self> {
        let rest_after = |scheme: &str| target.strip_prefix(scheme).map(|rest| rest.trim_start_matches("//"));
        if let Some(path) = rest_after("unix:") {
            return Some(Collector::Unix(path.to_owned()));
        }
        if let Some(name) = rest_after("unix-abstract:") {
            return Some(Collector::Unix(format!("@{name}")));
        }

        let address: Authority = target.trim_prefix("dns://").trim_matches('/').parse().ok()?;
        let port = if address.as_str() == address.host() {
            DEFAULT_PORT
        } else {
            address.port_u16()?
        };
        format!("http://{}:{port}", address.host()).parse().ok().map(Collector::Tcp)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    fn parse(fields: &str) -> anyhow::Result<TracingConfig> {
        let text = format!("apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\n{fields}");
        TracingConfig::parse(text.as_bytes(), DEFAULT_ENDPOINT)
    }

    #[test]
    fn the_endpoint_is_a_grpc_target() {
        let tcp = |url| Collector::Tcp(Uri::from_static(url));
        for (fields, collector) in [
            ("", tcp("http://localhost:4317")),
            ("endpoint: '[::1]:1'", tcp("http://[::1]:1")),
            ("endpoint: dns:///otel.test:1", tcp("http://otel.test:1")),
            ("endpoint: otel.test", tcp("http://otel.test:443")),
            ("endpoint: unix:///run/otel.sock", Collector::Unix("/run/otel.sock".to_owned())),
            ("endpoint: unix-abstract:otel", Collector::Unix("@otel".to_owned())),
        ] {
            assert_eq!(parse(fields).unwrap(), TracingConfig { collector, sampling_ratio: 0.0 }, "{fields}");
        }
    }

    #[test]
    fn invalid_files_are_rejected() {
        assert_eq!(parse("samplingRatePerMillion: 250000").unwrap().sampling_ratio, 0.25);
        for (fields, error) in [
            ("samplingRatePerMillion: -1", "from 0 to 1000000"),
            ("samplingRatePerMillion: 1000001", "from 0 to 1000000"),
            ("endpoint: https://otel.test:1", "endpoint must be"),
            ("endpoint: otel.test:grpc", "endpoint must be"),
            ("endpoint: ''", "endpoint must be"),
            ("endpont: otel.test:1", "unknown field"),
        ] {
            assert!(parse(fields).unwrap_err().to_string().contains(error), "{fields}");
        }

        assert!(
            TracingConfig::parse(b"kind: Other", DEFAULT_ENDPOINT)
                .unwrap_err()
                .to_string()
                .contains("is not a")
        );
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "{apiVersion: apiserver.config.k8s.io/v1, kind: TracingConfiguration, endpoint: 'a:1', samplingRatePerMillion: 1}";
        let mut shape = shape::<TracingConfiguration>();
        // The kind is no setting, and may be left out.
        shape.as_object_mut().unwrap().remove("kind");
        assert!(TracingConfig::parse(example.replace("TracingConfiguration", "").as_bytes(), "").is_ok());
        assert_fields_have_effects(&shape, &[example], |document| {
            Some(format!("{:?}", TracingConfig::parse(document.to_string().as_bytes(), DEFAULT_ENDPOINT).ok()?))
        });
    }
}
