"""Sends a CSV file of any length without holding it in memory."""

from collections.abc import Iterator

ROWS_PER_CHUNK = 1000


def main(args: dict[str, str]) -> dict[str, object]:
    return {"headers": {"Content-Type": "text/csv"}, "body": squares(int(args.get("rows", "10")))}


def squares(rows: int) -> Iterator[str]:
    yield "n,square\n"
    # Every chunk costs a system call, so it holds many rows.
    for start in range(0, rows, ROWS_PER_CHUNK):
        yield "".join(f"{n},{n * n}\n" for n in range(start, min(rows, start + ROWS_PER_CHUNK)))
