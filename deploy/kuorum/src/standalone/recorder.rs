//! Keeps the metrics of a front-end and a member apart within one process, which can have only one global recorder.
//! Each `/metrics` then has the series of a separate server, and the same alerts and dashboards apply.

use anyhow::{Result, anyhow};
use kuorum_apiserver_telemetry::monitoring;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// The beginnings of the names of the member's crates. A metric's name would not do, because both servers have some.
const MEMBER_CRATES: [&str; 2] = ["kuorum_storage", "kuorum_raft"];

struct Router {
    front_end: &'static (dyn Recorder + Sync),
    member: &'static (dyn Recorder + Sync),
}

/// Installs the global recorder. Must be called before either server starts.
pub fn install() -> Result<()> {
    let router = Router {
        front_end: monitoring::recorder(),
        member: kuorum_storage::metrics_recorder(),
    };
    metrics::set_global_recorder(router).map_err(|error| anyhow!("{error}"))
}

impl Router {
    fn route(&self, metadata: &Metadata<'_>) -> &(dyn Recorder + Sync) {
        let is_of_member = MEMBER_CRATES.iter().any(|name| metadata.target().starts_with(name));
        if is_of_member { self.member } else { self.front_end }
    }
}

/// Only the member registers descriptions. The front-end adds its own at each scrape.
impl Recorder for Router {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.member.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.member.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.member.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.route(metadata).register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.route(metadata).register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.route(metadata).register_histogram(key, metadata)
    }
}
