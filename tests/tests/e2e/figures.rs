//! The manual's figures and the command that measures them. See `tests/figures/`.

use anyhow::Result;
use kuorum_tests::{paths, script};

#[test]
fn the_manual_shows_the_recorded_results() -> Result<()> {
    script::run("figures", &mut script::python("figures/test_figures.py")).map(drop)
}

#[test]
fn the_fault_benchmark_measures_and_compares_correctly() -> Result<()> {
    script::run("faults", &mut script::python("figures/test_faults.py")).map(drop)
}

#[test]
fn the_soak_benchmark_tells_growth_from_noise() -> Result<()> {
    script::run("soak", &mut script::python("figures/test_soak.py")).map(drop)
}

#[test]
fn a_lone_request_is_charged_only_with_its_own_cost() -> Result<()> {
    script::run("lone", &mut script::python("figures/test_lone.py")).map(drop)
}

#[test]
fn the_load_test_cleans_up() -> Result<()> {
    script::run("load-test", &mut script::python("figures/test_load_test.py")).map(drop)
}

#[test]
fn a_step_of_the_large_cluster_is_charged_with_what_its_client_saw() -> Result<()> {
    script::run("size", &mut script::python("figures/test_size.py")).map(drop)
}

#[test]
fn the_growth_matrix_covers_each_operation() -> Result<()> {
    let mut test = script::python("figures/test_growth.py");
    script::run("growth", test.env("KUORUM_BIN", paths::kuorum())).map(drop)
}
