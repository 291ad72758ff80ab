"""Compares what an operator sees: flags, configuration files, bootstrap objects, metrics, warnings and Events."""
