"""The parts of `benches/figures`: its steps, their results, and the pages and the chart that show them."""
