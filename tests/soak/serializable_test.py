"""Tests that serializable.py accepts correct histories, and rejects each kind of anomaly."""
import unittest

from serializable import UNKNOWN, UNKNOWN_KEY, Append, Outcome, Read, Transaction, find_anomalies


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

    def test_append_without_a_length(self) -> None:
        def history(*values: int) -> list[Transaction]:
            return [during(0, 1, Append("x", 1, UNKNOWN)), during(2, 3, Append("x", 2, UNKNOWN)), final(x=values)]
        self.assertEqual([], find_anomalies(history(1, 2)))
        self.assert_rejected("cycle", *history(2, 1))
        self.assert_rejected("is lost", *history(1))

    def test_two_moves_that_return_the_same_element(self) -> None:
        self.assert_rejected("two transactions", concurrent(Append("x", 1, UNKNOWN)),
                             concurrent(Append("x", 1, UNKNOWN)), final(x=[1]))

    def test_each_uncertain_move_explains_one_element(self) -> None:
        def history(outcome: Outcome, *values: int) -> list[Transaction]:
            return [during(4, 5, Append("x", UNKNOWN), outcome=outcome), during(2, 3, Append("x", 2, UNKNOWN)),
                    during(0, 1, Append("x", UNKNOWN), outcome=Outcome.UNCERTAIN), final(x=values)]
        for values in ([2], [1, 2], [2, 3], [1, 2, 3]):
            self.assertEqual([], find_anomalies(history(Outcome.UNCERTAIN, *values)))
        self.assert_rejected("cycle", *history(Outcome.UNCERTAIN, 1, 3, 2))
        self.assert_rejected("no client", *history(Outcome.UNCERTAIN, 1, 2, 3, 4))
        self.assert_rejected("no client", *history(Outcome.FAILED, 1, 2, 3))

    def test_uncertain_script_that_chooses_its_key(self) -> None:
        def script() -> Transaction:
            return Transaction([Append("x", 1), Append(UNKNOWN_KEY, 2)], 0, 1, Outcome.UNCERTAIN)
        self.assertEqual([], find_anomalies([script(), final(x=[1], y=[2])]))
        self.assertEqual([], find_anomalies([script(), final(x=[], y=[])]))
        self.assert_rejected("a part", script(), final(x=[1], y=[]))
        self.assert_rejected("no client", script(), final(x=[1], y=[2], z=[2]))


if __name__ == "__main__":
    unittest.main()
