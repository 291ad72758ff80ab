"""The parts of benches/lone."""
