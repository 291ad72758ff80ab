//! The buckets of the histograms.

/// Buckets for request durations, in seconds.
const DURATIONS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0,
    45.0, 60.0,
];
/// Buckets for in-process and store operations, which are too fast for [`DURATIONS`].
const SHORT_DURATIONS: &[f64] = &[0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 5.0];
/// Buckets for response sizes, from 1 KB to 1 GB.
const SIZES: &[f64] = &[1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Buckets for watch events, in bytes. The cache counts events in the same classes.
const EVENT_SIZES: &[f64] = &[1024.0, 2048.0, 4096.0, 8192.0, 16384.0, 32768.0, 65536.0, 131_072.0];
/// Buckets for streamed lists, in seconds.
const STREAMED_LIST_DURATIONS: &[f64] = &[
    0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
    90.0, 120.0, 180.0, 300.0,
];
/// Buckets for the delay of watch events, and for the loads of the watch cache, in seconds.
const DISPATCH_DURATIONS: &[f64] = &[0.000_1, 0.000_5, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];
const LOAD_DURATIONS: &[f64] = &[0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 180.0, 600.0];
/// Buckets for the wait for a fresh cache, in seconds.
const READ_WAITS: &[f64] = &[0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0];
/// Buckets for authentication and authorization, in seconds: 1 ms to 16 s, doubling.
const AUTH_DURATIONS: &[f64] =
    &[0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384];
/// Buckets for admission plugins, in seconds.
const ADMISSION_DURATIONS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
/// Buckets for admission webhooks, in seconds: upstream's, and [`DURATIONS`], so that they compare with requests.
const WEBHOOK_DURATIONS: &[f64] = &[
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.5, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 2.5, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 25.0, 30.0, 45.0, 60.0,
];
/// Buckets for the remaining lifetime of client certificates, in seconds: half an hour to a year.
const CERTIFICATE_LIFETIMES: &[f64] = &[
    0.0, 1800.0, 3600.0, 7200.0, 21600.0, 43200.0, 86400.0, 172800.0, 345600.0, 604800.0, 2592e3, 7776e3, 15552e3,
    31104e3,
];
/// Buckets for admission policies, in seconds.
const POLICY_DURATIONS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];
/// Buckets for authorization webhooks and for their match conditions, in seconds.
const AUTHORIZER_DURATIONS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const MATCH_DURATIONS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
/// Buckets for calls to the external signer, in seconds.
const SIGNER_DURATIONS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];
/// Buckets for the time in a work queue, in seconds.
const QUEUE_DURATIONS: &[f64] = &[1e-8, 1e-7, 1e-6, 1e-5, 1e-4, 0.001, 0.01, 0.1, 1.0, 10.0];

/// Returns the upper bounds of a histogram's buckets, in ascending order.
pub fn for_metric(name: &str) -> &'static [f64] {
    match name {
        "apiserver_response_sizes" => SIZES,
        "apiserver_watch_events_sizes" => EVENT_SIZES,
        "apiserver_watch_list_duration_seconds" => STREAMED_LIST_DURATIONS,
        "apiserver_watch_events_dispatch_duration_seconds" => DISPATCH_DURATIONS,
        "apiserver_watch_cache_initialization_duration_seconds" => LOAD_DURATIONS,
        "apiserver_watch_cache_read_wait_seconds" => READ_WAITS,
        "authentication_duration_seconds" | "authorization_duration_seconds" => AUTH_DURATIONS,
        "apiserver_authorization_webhook_duration_seconds" => AUTHORIZER_DURATIONS,
        "apiserver_authorization_match_condition_evaluation_seconds" => MATCH_DURATIONS,
        "apiserver_externaljwt_request_duration_seconds" => SIGNER_DURATIONS,
        "workqueue_queue_duration_seconds" | "workqueue_work_duration_seconds" => QUEUE_DURATIONS,
        "apiserver_client_certificate_expiration_seconds" => CERTIFICATE_LIFETIMES,
        "apiserver_admission_webhook_admission_duration_seconds" => WEBHOOK_DURATIONS,
        "apiserver_admission_step_admission_duration_seconds"
        | "apiserver_admission_controller_admission_duration_seconds" => ADMISSION_DURATIONS,
        // The store's metrics are recorded here when it runs in the same process.
        _ if name.starts_with("kuorum_") || name.starts_with("etcd_disk_") => SHORT_DURATIONS,
        _ if name.ends_with("_policy_check_duration_seconds") => POLICY_DURATIONS,
        _ => DURATIONS,
    }
}
