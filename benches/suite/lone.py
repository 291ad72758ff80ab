"""Divides the result of `benches/lone` between the manual and benches/README.md.

An operator needs the comparison with the peer. The floor and the context switches guide whoever tunes the servers.
"""

from suite.results import Table


def comparison(tables: list[Table]) -> list[Table]:
    cpu, *latencies, _processes = tables
    floor_column = cpu[0].index("floor")
    return [[row[:floor_column] for row in cpu], *latencies]


def floor(tables: list[Table]) -> list[Table]:
    cpu, *_latencies, processes = tables
    floor_column = cpu[0].index("floor")
    return [[[row[0], *row[floor_column:]] for row in cpu if row[floor_column]], processes]
