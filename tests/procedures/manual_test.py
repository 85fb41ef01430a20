"""Tests that no block of the manual can reach an address or a path outside the test. No block is run."""
import pathlib
import unittest

from manual import adapt

URL, ROOT = "http://127.0.0.1:18001", pathlib.Path("/var/tmp/machine")


class AdaptTest(unittest.TestCase):
    def test_examples_are_replaced(self):
        self.assertEqual(adapt("datacake forget 4 --http http://10.0.0.3:8001; ls /var/lib ./a", 7, URL, ROOT),
                         f"datacake forget 7 --http {URL}; ls {ROOT}/var/lib ./a")

    def test_other_addresses_and_paths_are_refused(self):
        for text in "--seed 10.0.0.1:7001", "curl localhost:8001", "curl https://node", "ls /etc", "--data-dir=/var/a":
            with self.assertRaises(AssertionError):
                adapt(text, 1, URL, ROOT)


if __name__ == "__main__":
    unittest.main()
