"""Prints the coverage of the validation code, and each rule that no request broke.

The validation code is every function in apiserver/kinds that handles field errors. A rule is a line that creates one.
"""

import argparse
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[2] / "apiserver/kinds/src"
# rustfmt puts a function's closing brace at the indentation of its first line.
FUNCTION = re.compile(r"^( *)(?:pub\S* )?fn [^;{]*(?:; \w+\][^;{]*)*\{\n.*?^\1\}$", re.MULTILINE | re.DOTALL)
HANDLES_ERRORS = re.compile(r"\b(Errors|FieldError)\b")
RULE = re.compile(r"\bFieldError::\w+\(")


def validation_lines(source: str) -> Iterator[tuple[int, str]]:
    """Yields the number and the text of each line of the validation code in a file."""
    for function in FUNCTION.finditer(source):
        if HANDLES_ERRORS.search(function[0]):
            yield from enumerate(function[0].split("\n"), start=source.count("\n", 0, function.start()) + 1)


def executions(binary: Path, profiles: Path) -> Iterator[tuple[Path, dict[int, int]]]:
    """Yields each source file, and how often each of its lines ran."""
    # The format of the counters changes with LLVM's version.
    llvm = Path(subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip()).with_name("bin")
    merged = profiles / "merged.profdata"
    subprocess.check_call([llvm / "llvm-profdata", "merge", "-o", merged, *profiles.glob("*.profraw")])
    export = [str(llvm / "llvm-cov"), "export", "--format=lcov", f"--instr-profile={merged}", str(binary), str(SOURCES)]
    for record in subprocess.check_output(export, text=True).split("SF:")[1:]:
        counts = {int(line): int(count) for line, count in re.findall(r"\nDA:(\d+),(\d+)", record)}
        yield Path(record.partition("\n")[0]), counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the instrumented kuorum")
    parser.add_argument("profiles", type=Path, help="the directory to which it wrote its counters")
    args = parser.parse_args()
    lines, rules = [], []
    for file, counts in executions(args.binary, args.profiles):
        for number, text in validation_lines(file.read_text()):
            if number not in counts:
                continue
            lines.append(reached := counts[number] > 0)
            if RULE.search(text):
                rules.append(reached)
                if not reached:
                    print(f"{file.relative_to(SOURCES)}:{number}: {text.strip()}")
    for name, each in (("lines", lines), ("rules", rules)):
        print(f"{sum(each)} of {len(each)} {name} were reached ({100 * sum(each) / len(each):.1f} %).")


if __name__ == "__main__":
    main()
