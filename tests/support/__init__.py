"""The code that the process tests, the soak tests and the benchmarks share.

  servers.py       free ports, waiting, and one server process with its log, CPU time and memory
  cluster.py       clusters of `datacake serve`, and requests to their HTTP API
  consistent.py    clusters with consistent Redis databases
  redis_client.py  a Redis client
  redis_server.py  Redis or Valkey, as a reference or as the source of a migration

The other modules serve a few tests each. tests/processes.py runs the functions of a test file, each on a new cluster.

A script outside tests/ itself appends tests/ to sys.path. The folders tests/redis and tests/http must not get an
__init__.py, because they would then hide the Python packages of the same names.
"""
