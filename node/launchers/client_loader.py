"""Is imported under a client's name, and replaces itself with the user's module of that name, or else with Whisp's.

A server finds this file through PYTHONPATH, which precedes the packages of its virtual environment. Must run on
Python 3.8.
"""

import os
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec

here = os.path.dirname(os.path.realpath(__file__))
others = [path for path in sys.path if os.path.realpath(path) != here]
client = os.path.join(os.path.dirname(here), "python-client")
spec = PathFinder.find_spec(__name__, others) or PathFinder.find_spec(__name__, [client])
if spec is None:
    raise ModuleNotFoundError(f"{__name__} is missing from {client}", name=__name__)
module = sys.modules[__name__] = module_from_spec(spec)
if spec.loader is not None:
    spec.loader.exec_module(module)
