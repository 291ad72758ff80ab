"""The parts of `benches/memory-limit`."""
