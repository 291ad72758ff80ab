"""The code of `benches/growth`."""
