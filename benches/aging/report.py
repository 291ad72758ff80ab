"""Prints the verdict on a run as Markdown."""

from servers import duration, row, table

from aging.records import CURVES, Curve, Run
from aging.trend import IDLE_GROWTH_MAX, SAMPLES_MIN, Trend, idle_growth, is_restart_slower, trend

# The clients' work is constant. If its cost has risen too, then the machine has become slower.
CONTROL = Curve("clients_cpu_ms_per_pod", "the clients' CPU time per Pod, ms", 0)
RESTART_FIGURES = {"seconds": "until ready", "cpu_seconds": "CPU time"}


def cells(found: Trend) -> list[str]:
    digits = 2 if found.level < 100 else 0
    return [f"{figure:,.{digits}f}" for figure in found]


def report_curves(run: Run) -> bool:
    trends = {curve: trend(curve, run.points(curve.key)) for curve in CURVES}
    table("second half", "median", "rise", "noise", "verdict")
    for curve, found in trends.items():
        row(curve.title, *cells(found), "**rises**" if found.rises() else "passed")
    row(CONTROL.title, *cells(trend(CONTROL, run.points(CONTROL.key))), "not judged")
    return not any(found.rises() for found in trends.values())


def report_idle_growth(run: Run) -> bool:
    growth = idle_growth(run.baseline, run.samples)
    has_passed = growth <= IDLE_GROWTH_MAX
    verdict = "passed" if has_passed else "**grown**"
    print(f"\nRelative to the front-end, an idle member costs {growth:.2f} × as much as before the load: {verdict}")
    return has_passed


def report_restarts(run: Run) -> bool:
    if not run.restarts:
        print("\nThe run has not reached the comparison of restarts.")
        return True

    early, final = run.restarts
    slower = {key for key in RESTART_FIGURES if is_restart_slower(early[key], final[key])}
    table("restart of all servers", "after the first sixth", "at the end", "verdict")
    for key, title in RESTART_FIGURES.items():
        row(title, duration(early[key]), duration(final[key]), "**slower**" if key in slower else "passed")
    return not slower


def report(run: Run) -> bool:
    """Returns whether the run has passed."""
    last = run.samples[-1]
    print(f"\n{run.system}: {last['pods']:,.0f} Pods in {last['seconds'] / 60:.0f} minutes")

    if len(run.samples) < SAMPLES_MIN:
        print(f"\nA verdict needs {SAMPLES_MIN} samples, and there are {len(run.samples)}.")
        return False

    verdicts = [report_curves(run), report_idle_growth(run), report_restarts(run)]
    return all(verdicts)
