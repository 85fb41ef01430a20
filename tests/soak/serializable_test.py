"""Tests that serializable.py accepts correct histories, and rejects each kind of anomaly."""
import unittest

from serializable import Append, Outcome, Read, Transaction, find_anomalies


def during(began, ended, *operations, outcome=Outcome.DONE):
    return Transaction(list(operations), began, ended, outcome)


def concurrent(*operations, outcome=Outcome.DONE):
    return during(0, 10, *operations, outcome=outcome)


def final(**lists):
    return during(20, 21, *(Read(key, tuple(values)) for key, values in lists.items()))


class SerializableTest(unittest.TestCase):
    def assert_rejected(self, text, *history):
        self.assertIn(text, "\n".join(find_anomalies(history)))

    def test_concurrent_transactions_may_run_in_any_order(self):
        self.assertEqual([], find_anomalies([
            during(0, 5, Append("x", 1, 2), Read("x", (2, 1)), Read("y", (3,))),
            during(1, 6, Append("x", 2, 1), Append("y", 3, 1)), during(4, 7, Read("x")), final(x=[2, 1], y=[3])]))

    def test_an_uncertain_transaction_may_run_late_or_never(self):
        for values in ([], [1]):
            self.assertEqual([], find_anomalies([during(0, 1, Append("x", 1), outcome=Outcome.UNCERTAIN),
                                                 during(2, 3, Read("x")), final(x=values)]))

    def test_stale_read(self):
        self.assert_rejected("cycle", during(0, 1, Append("x", 1, 1)), during(2, 3, Read("y")),
                             during(4, 5, Read("x")), final(x=[1]))

    def test_read_from_the_future(self):
        self.assert_rejected("cycle", during(0, 1, Read("x", (1,))),
                             during(2, 3, Append("x", 1), outcome=Outcome.UNCERTAIN), final(x=[1]))

    def test_write_skew(self):
        self.assert_rejected("cycle", concurrent(Read("x"), Append("y", 1, 1)),
                             concurrent(Read("y"), Append("x", 2, 1)), final(x=[2], y=[1]))

    def test_fractured_read(self):
        self.assert_rejected("cycle", concurrent(Append("x", 1, 1), Append("y", 2, 1)),
                             concurrent(Read("x", (1,)), Read("y")), final(x=[1], y=[2]))

    def test_interleaved_writes(self):
        self.assert_rejected("cycle", concurrent(Append("x", 1, 1), Append("y", 2, 2)),
                             concurrent(Append("x", 3, 2), Append("y", 4, 1)), final(x=[1, 3], y=[4, 2]))

    def test_lost_write(self):
        self.assert_rejected("is lost", concurrent(Append("x", 1, 1)), final(x=[]))

    def test_duplicate_write(self):
        self.assert_rejected("more than once", concurrent(Append("x", 1, 1)), final(x=[1, 1]))

    def test_invented_value(self):
        self.assert_rejected("no client", final(x=[1]))

    def test_failed_write_that_has_run(self):
        self.assert_rejected("failed", concurrent(Append("x", 1), outcome=Outcome.FAILED), final(x=[1]))

    def test_partial_transaction(self):
        self.assert_rejected("a part", concurrent(Append("x", 1), Append("y", 2), outcome=Outcome.UNCERTAIN),
                             final(x=[1], y=[]))

    def test_read_of_a_write_that_is_later_undone(self):
        self.assert_rejected("prefix", concurrent(Append("x", 1), outcome=Outcome.UNCERTAIN),
                             concurrent(Read("x", (1,))), concurrent(Append("x", 2, 1)), final(x=[2]))

    def test_transaction_that_misses_its_own_write(self):
        self.assert_rejected("during", concurrent(Append("x", 1, 1), Read("x")), final(x=[1]))


if __name__ == "__main__":
    unittest.main()
