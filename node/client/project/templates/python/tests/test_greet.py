import unittest

import whisp_state  # The in-memory client in this directory.
from actions.greet import main


class GreetTest(unittest.TestCase):
    def setUp(self) -> None:
        whisp_state.reset()

    def test_greets_the_caller_by_name(self) -> None:
        result = main({"salutation": "Hello", "name": "Ada"})
        self.assertEqual(result["body"], {"greeting": "Hello, Ada!"})
