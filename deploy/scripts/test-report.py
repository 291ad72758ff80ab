"""Prints the slowest, the failed and the skipped tests of a nextest JUnit report.

A test that cannot run on this machine prints a line with SKIPPED and the reason, and passes. The exit status is
SKIPPED_STATUS if there is such a test.
"""

import re
import sys
from xml.etree import ElementTree

SKIPPED_STATUS = 3
SLOWEST_COUNT = 15
# A test can print thousands of lines before it fails, so the beginning and the end of its error are repeated.
ERROR_LINES = 6


def seconds(test: ElementTree.Element) -> float:
    return float(test.get("time", "0"))


def skip_reasons(test: ElementTree.Element) -> list[str]:
    output = test.findtext("system-out", "") + test.findtext("system-err", "")
    return sorted(set(re.findall("SKIPPED.*", output)))


def error_lines(test: ElementTree.Element) -> list[str]:
    error = re.split("(?i)stack backtrace:", test.findtext("system-err", ""))[0]
    lines = [line[:300] for line in error.splitlines() if line.strip()]
    return lines if len(lines) <= 2 * ERROR_LINES else [*lines[:ERROR_LINES], "…", *lines[-ERROR_LINES:]]


def main(report: str) -> int:
    tests = sorted(ElementTree.parse(report).iter("testcase"), key=seconds, reverse=True)
    if len(tests) > SLOWEST_COUNT:
        print("slowest tests:")
        for test in tests[:SLOWEST_COUNT]:
            print(f"{seconds(test):8.1f} s  {test.get('classname')} {test.get('name')}")
    for test in tests:
        if test.find("failure") is not None:
            print(f"failed: {test.get('name')}", *error_lines(test), sep="\n  ")
    skips = [f"  {test.get('name')}: {reason}" for test in tests for reason in skip_reasons(test)]
    if not skips:
        return 0
    print("skipped on this machine:", *skips, sep="\n")
    return SKIPPED_STATUS


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
