//! What a scrape of `/metrics` reads: the recorders of the flows, and gauges that are computed from the levels.

use std::collections::BTreeMap;

use metrics::{Label, gauge};

use crate::engine::Fairness;
use crate::flow_metrics::LevelMetrics;

/// Current counts of a FlowSchema's queued and executing requests.
#[derive(Default)]
struct FlowGauges {
    requests_waiting: u64,
    seats_waiting: u64,
    requests_executing: u64,
    seats_executing: u64,
}

/// Renders the counters and histograms of each current flow.
pub fn render_flows<D>(fairness: &Fairness<D>) -> Vec<String> {
    fairness.flows().iter().map(|flow| flow.metrics.recorder.render()).collect()
}

/// Sets all gauges in the current recorder.
pub fn record_gauges<D>(fairness: &Fairness<D>) {
    record_flow_gauges(fairness);
    record_level_gauges(fairness);
    gauge!("apiserver_flowcontrol_seat_fair_frac").set(fairness.fair_fraction());
}

fn record_flow_gauges<D>(fairness: &Fairness<D>) {
    let mut flows: BTreeMap<[Label; 2], FlowGauges> = BTreeMap::new();
    for flow in fairness.flows() {
        flows.entry(flow.metrics.labels.clone()).or_default();
    }

    for level in fairness.levels() {
        level.set.lock().for_each_request(|request| {
            let gauges = flows.entry(request.detail.flow.metrics.labels.clone()).or_default();
            let seats = u64::from(request.work.seats_max());
            if request.started.is_some() {
                gauges.requests_executing += 1;
                gauges.seats_executing += seats;
            } else {
                gauges.requests_waiting += 1;
                gauges.seats_waiting += seats;
            }
        });
    }

    for (labels, gauges) in &flows {
        for (name, value) in [
            ("apiserver_flowcontrol_current_inqueue_requests", gauges.requests_waiting),
            ("apiserver_flowcontrol_current_inqueue_seats", gauges.seats_waiting),
            ("apiserver_flowcontrol_current_executing_requests", gauges.requests_executing),
            ("apiserver_flowcontrol_current_executing_seats", gauges.seats_executing),
        ] {
            gauge!(name, labels.iter()).set(value as f64);
        }
    }
}

fn record_level_gauges<D>(fairness: &Fairness<D>) {
    for level in fairness.levels() {
        let (current_limit, current_r) = {
            let set = level.set.lock();
            (set.seats_max(), set.progress().as_f64())
        };

        let LevelMetrics { limits, demand, target } = level.metrics();
        for (name, value) in [
            ("apiserver_flowcontrol_nominal_limit_seats", f64::from(limits.nominal)),
            ("apiserver_flowcontrol_lower_limit_seats", limits.min.into()),
            ("apiserver_flowcontrol_upper_limit_seats", limits.max.into()),
            ("apiserver_flowcontrol_current_limit_seats", current_limit.into()),
            ("apiserver_flowcontrol_demand_seats_high_watermark", demand.high_watermark),
            ("apiserver_flowcontrol_demand_seats_average", demand.average),
            ("apiserver_flowcontrol_demand_seats_stdev", demand.deviation),
            ("apiserver_flowcontrol_demand_seats_smoothed", demand.smoothed),
            ("apiserver_flowcontrol_target_seats", target),
            ("apiserver_flowcontrol_current_r", current_r),
            ("apiserver_flowcontrol_request_concurrency_limit", limits.nominal.into()),
        ] {
            gauge!(name, "priority_level" => level.name.clone()).set(value);
        }
    }
}
