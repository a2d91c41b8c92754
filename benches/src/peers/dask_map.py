"""Prints Dask's version, and the seconds of a map of no-ops on a warm cluster. Arguments: workers, items."""

import sys
import time

import distributed

# Each item is still a task of its own. The scheduler is slower with one large graph.
SUBMITTED_AT_ONCE = 100


def echo(item: dict[str, int]) -> dict[str, int]:
    return item


def main() -> None:
    workers, count = map(int, sys.argv[1:])
    inputs = [{"n": n} for n in range(count)]
    with distributed.Client(n_workers=workers, threads_per_worker=1, dashboard_address=None) as client:
        client.gather(client.map(echo, inputs[:200], pure=False))
        began = time.monotonic()
        futures = client.map(echo, inputs, pure=False, batch_size=SUBMITTED_AT_ONCE)
        results = client.gather(futures)
        seconds = time.monotonic() - began
    if results != inputs:
        sys.exit("the results are wrong")
    print(distributed.__version__, seconds)


if __name__ == "__main__":
    main()
