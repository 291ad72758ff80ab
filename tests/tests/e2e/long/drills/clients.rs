//! The incidents that a client causes.

use std::fs;

use anyhow::{Context, Result, ensure};
use kuorum_tests::wait;
use serde_json::Value;

use super::scene::{CONFIG_MAPS, Scene, USER, finish};
use super::verdict::{Verdict, contains_any};
use super::{Finding, problems};

const MERGE_PATCH: [&str; 4] = ["--request", "PATCH", "--header", "Content-Type: application/merge-patch+json"];

/// The incident has happened already. It harms nobody, so it is only a note.
fn expect_note(scene: &Scene, fault: &str) -> Result<()> {
    let summary = format!("user {USER:?} {fault}");
    let mut last = Vec::new();
    let noted = wait::until(&summary, || {
        last = vec![Verdict::of_page(&scene.cluster, 1)?, Verdict::of_command(&scene.cluster)?];
        let mut problems = last.iter().flat_map(|verdict| &verdict.problems);
        ensure!(problems.all(|problem| contains_any(problem, scene.tolerated)), "the verdict is not healthy");
        let has_note = |verdict: &Verdict| verdict.findings.iter().any(|finding| finding.summary == summary);
        Ok(last.iter().all(has_note).then_some(()))
    });
    noted.with_context(|| format!("{last:#?}"))?;
    scene.cluster.wait_for_log("apiserver-2", &summary).map(drop)
}

fn workload(top: &Value) -> Option<&Value> {
    top["clients"].as_array()?.iter().find(|client| client["user"] == USER)
}

pub fn list_loop(scene: &Scene) -> Result<()> {
    scene.create_config_maps(5, 10_000)?;
    finish(&mut scene.client(&format!("{CONFIG_MAPS}?n=[1-150]")))?;
    expect_note(scene, "is in a loop of lists (list configmaps)")?;

    wait::until("the workload's whole cost", || {
        let top = scene.cluster.ctl(&["top", "--sort-by=sent"])?;
        let heaviest = &top["clients"][0];
        let cost = |name: &str| heaviest["cost"][name].as_f64().unwrap_or_default();
        let is_complete = heaviest["user"] == USER && cost("requests") == 155.0;
        let has_costs =
            cost("sentBytes") > 150.0 * 50_000.0 && cost("writtenBytes") > 50_000.0 && cost("cpuSeconds") > 0.0;
        Ok((is_complete && has_costs && heaviest["byRequest"][0]["verb"] == "list").then_some(()))
    })
}

pub fn write_loop(scene: &Scene) -> Result<()> {
    for value in ["a", "b"] {
        let mut curl = scene.client(&format!("{CONFIG_MAPS}/state?n=[1-150]"));
        finish(
            curl.args(MERGE_PATCH)
                .args(["--data", &format!(r#"{{"data":{{"a":"{value}"}}}}"#)]),
        )?;
    }
    expect_note(scene, "is in a loop of writes (patch configmaps)")
}

pub fn leaked_watches(scene: &Scene) -> Result<()> {
    let mut curl = scene.client(&format!("{CONFIG_MAPS}?watch=true&n=[1-60]"));
    let mut curl = curl.args(["--parallel", "--parallel-max", "60"]).spawn()?;
    let result = expect_note(scene, "leaks watches (watch configmaps)");
    curl.kill()?;
    curl.wait()?;
    result?;

    wait::until("the end of the watches", || {
        let top = scene.cluster.ctl(&["top"])?;
        let has_none = workload(&top).is_some_and(|client| client["cost"]["openWatches"] == 0);
        Ok((has_none && !top["findings"].to_string().contains("leaks watches")).then_some(()))
    })
}

pub fn filling_namespace(scene: &Scene) -> Result<()> {
    scene.create_config_maps(80, 500_000)?;
    let logged = format!("user {USER:?} fills the store in namespace \"shop\"");
    let finding = Finding {
        words: &[&logged],
        log: "apiserver-2",
        logged: &logged,
        consequences: &["NOSPACE", "refuses growth in namespace \"shop\""],
    };
    scene.expect(&finding, || Ok(()))
}

/// A controller with much work, for several ticks.
pub fn ordinary_load(scene: &Scene) -> Result<()> {
    const REQUESTS: u64 = 4000;
    let apply = ["--request", "PATCH", "--header", "Content-Type: application/apply-patch+yaml"];
    let object = r#"{"apiVersion":"v1","kind":"ConfigMap","data":{"a":"b"}}"#;

    let mut round = 0;
    wait::until("the report of the load", || {
        round += 1;
        let objects = format!("{CONFIG_MAPS}/order-{round}-[1-100]");
        finish(
            scene
                .client(&format!("{objects}?fieldManager=shop"))
                .args(apply)
                .args(["--data", object]),
        )?;
        finish(
            scene
                .client(&objects)
                .args(MERGE_PATCH)
                .args(["--data", r#"{"data":{"a":"c"}}"#]),
        )?;
        finish(&mut scene.client(&objects))?;
        finish(scene.client(&objects).args(["--request", "DELETE"]))?;
        finish(&mut scene.client(CONFIG_MAPS))?;

        let [page, top] = scene.views()?;
        let found = [problems(&page), problems(&top)].concat();
        ensure!(found.is_empty(), "{found:#?}");
        let is_reported = workload(&top).is_some_and(|client| client["cost"]["requests"].as_u64() >= Some(REQUESTS));
        Ok((is_reported && top["windowSeconds"].as_f64() >= Some(15.0)).then_some(()))
    })?;

    for name in scene
        .cluster
        .store_names()
        .into_iter()
        .chain(["apiserver-1".into(), "apiserver-2".into()])
    {
        let log = fs::read_to_string(scene.cluster.log(&name))?;
        let alarming = log.lines().find(|line| line.contains("slow") || line.contains("short of"));
        ensure!(alarming.is_none(), "{name}: {alarming:?}");
    }
    Ok(())
}
