//! `kuorum-load`: generates load on any Kubernetes API server and reports the measurements.

use anyhow::{Context as _, Result};
use clap::Parser as _;
use kuorum_benches::load::{args::Args, kubeconfig, plot, scenario};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> Result<()> {
    let args = Args::parse();
    let target = kubeconfig::read(&args.kubeconfig)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let json = args.json.clone();
    let plot_path = args.plot.clone();
    let phases = args.phases;
    let report = runtime.block_on(scenario::run(args, target))?;
    if phases {
        return Ok(());
    }

    print!("{}", report.text());
    if let Some(path) = json {
        let text = serde_json::to_string_pretty(&report.json())?;
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    if let Some(path) = plot_path {
        plot::draw(&report, &path)?;
    }

    anyhow::ensure!(report.failed == 0, "{} requests failed", report.failed);
    Ok(())
}
