"""Each module or package here is a suite of that name, and exports its subclass of `Suite` as `SUITE`."""
