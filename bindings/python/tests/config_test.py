"""The error for a bad argument of Node names that argument and its value."""
import logging
import unittest

import datacake
from datacake import Node


class BadSettings(unittest.TestCase):
    def test_the_error_names_the_argument_and_its_value(self):
        self.addCleanup(logging.getLogger("datacake").removeHandler, silence := logging.NullHandler())
        logging.getLogger("datacake").addHandler(silence)
        taken = self.enterContext(Node(2)).address
        for arguments, words in [({"listen": "nowhere"}, 'listen "nowhere" must be an IP address'),
                                 ({"listen": taken}, f'listen "{taken}" is in use'),
                                 ({"advertise": "0.0.0.0:1"}, 'advertise "0.0.0.0:1" is a wildcard.*set advertise'),
                                 ({"seeds": ["portless"]}, r'seeds\[0\] "portless"'),
                                 ({"seeds": [taken] * 65}, "seeds has 65 items"),
                                 ({"cluster": ""}, 'cluster "" must have'),
                                 ({"data_center": "a\0"}, r"data_center .*'a\\x00'"),
                                 ({"keys": [b"secret"]}, "^each of the keys must have 32 bytes, not 6$"),
                                 ({"tls": datacake.TLS("no.crt", "no.key", "no.ca")}, "read no.crt.*cert_file no.crt"),
                                 ({"timeout": -1}, "timeout must .* not -1"),
                                 ({"replace_after": 0}, "replace_after must .* not 0")]:
            with self.subTest(words):
                self.assertRaisesRegex(datacake.Error, words, Node, 1, **arguments)
