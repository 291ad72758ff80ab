"""The parts of `benches/faults`."""
