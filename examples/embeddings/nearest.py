"""Reads embedded rows from standard input, and prints the most similar pairs."""

import heapq
import itertools
import json
import sys
from typing import Any

Row = dict[str, Any]


def similarity(pair: tuple[Row, Row]) -> float:
    return float(sum(a * b for a, b in zip(pair[0]["embedding"], pair[1]["embedding"], strict=True)))


rows: list[Row] = [json.loads(line) for line in sys.stdin]
for first, second in heapq.nlargest(3, itertools.combinations(rows, 2), key=similarity):
    print(first["text"], "~", second["text"])
