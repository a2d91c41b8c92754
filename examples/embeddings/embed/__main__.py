"""Adds a sentence embedding to each row of a batch. A container loads the model once."""

from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
from tokenizers import Tokenizer

MODEL = Path(__file__).parent / "model"

tokenizer = Tokenizer.from_file(str(MODEL / "tokenizer.json")).compile()
options = onnxruntime.SessionOptions()
# The map fills the cores with containers, so more threads would only compete.
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession(MODEL / "onnx/model.onnx", options)


def embed(texts: list[str]) -> list[list[float]]:
    """Returns the mean of each text's token vectors, scaled to length 1."""
    encodings = tokenizer.encode_batch(texts)
    ids = np.array([encoding.ids for encoding in encodings], dtype=np.int64)
    mask = np.array([encoding.attention_mask for encoding in encodings], dtype=np.int64)
    tokens = session.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)})[0]
    sums = (tokens * mask[:, :, np.newaxis]).sum(axis=1)
    return [(vector / np.linalg.norm(vector)).round(6).tolist() for vector in sums]


def main(args: dict[str, Any]) -> dict[str, Any]:
    rows = args["items"]
    vectors = embed([row["text"] for row in rows])
    return {"results": [{**row, "embedding": vector} for row, vector in zip(rows, vectors, strict=True)]}
