import os
import unittest
from unittest.mock import patch

import whisp_state  # The in-memory client in this directory.
from main import greet


class GreetTest(unittest.TestCase):
    def setUp(self) -> None:
        whisp_state.reset()

    def test_greets_the_caller_by_name(self) -> None:
        with patch.dict(os.environ, SALUTATION="Hello"):
            self.assertEqual(greet("Ada"), {"greeting": "Hello, Ada!"})
