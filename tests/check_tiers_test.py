"""Checks how scripts/check selects the steps of each tier, and when it reuses a pass. The steps are invented.

ctest: no-asan no-tsan: the test starts no program of the build"""
import dataclasses
import os
import pathlib
import sys
import tempfile
import unittest
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "scripts"))
from checks import ctests, mutants, passes, report, tiers, tree
from checks.builds import RELEASES
from checks.graph import Inputs, Result, Step, only


def step(name, *labels):
    return Step(name, ["true"], labels=frozenset(labels))


PROCESS_TESTS = [f"asan/test-p{number}" for number in range(80)]
LAST = f"upgrade/{RELEASES[-1]}"
STEPS = [step("gcc/base-list", "unit"), step("gcc/store-sync", "unit", "long"), step("gcc/test-redis", "integration"),
         step("gcc/test-page", "integration"), step("gcc/test-soak", "soak"), step("asan/base-list", "unit"),
         step("asan/store-sync", "unit", "long"), step("asan/test-soak", "soak"), step("tsan/rpc-work", "unit"),
         step("tsan/test-redis", "integration"), *(step(name, "integration") for name in PROCESS_TESTS),
         *map(step, ["sim/sharded", "sim/sharded-asan", "sim/sharded-more", "new-seeds/sharded", "fuzz/rdb",
                     "debian/build", f"{LAST}-soak", "upgrade/0.1.0-soak", "upgrade/0.1.0-samples", "unknown/step"])]


def gate(*changed, turn=0):
    return {step.name for step in tiers.gate(STEPS, frozenset(changed), turn, lambda _: ["src/store/store.c"])}


class Tiers(unittest.TestCase):
    def test_make_check_runs_the_short_tests_of_one_build(self):
        self.assertEqual([step.name for step in STEPS if tiers.is_quick(step)], ["gcc/base-list", "gcc/test-redis"])

    def test_the_gate_without_a_change(self):
        self.assertEqual(gate() - {*PROCESS_TESTS}, {
            "gcc/base-list", "gcc/test-redis", "gcc/test-page", "asan/base-list", "sim/sharded", "sim/sharded-asan",
            f"{LAST}-soak", "upgrade/0.1.0-samples"})

    def test_a_changed_file_adds_only_its_steps(self):
        for path, added in {"src/store/store.c": {"gcc/store-sync"}, "src/store/store.h": {"gcc/store-sync"},
                            "src/store/other_test.c": set(), "src/rpc/rpc.c": {"tsan/rpc-work"}, "README.md": set(),
                            "packaging/debian/rules": {"debian/build"},
                            "tests/soak/soak.py": {"gcc/test-soak"}}.items():
            self.assertEqual(gate(path) - gate(), added, path)

    def test_the_long_tier_has_every_step_that_the_gate_may_omit(self):
        always = set.intersection(*(gate(turn=turn) for turn in range(tiers.ASAN_PARTS)))
        long = {step.name for step in STEPS if tiers.is_long(step)}
        self.assertEqual(always & long, set())
        self.assertEqual({step.name for step in STEPS} - always - long, {"sim/sharded-more", "asan/store-sync"})

    def test_four_turns_run_each_process_test_once_under_asan(self):
        selected = [name for turn in range(7, 11) for name in gate(turn=turn) & {*PROCESS_TESTS}]
        self.assertCountEqual(selected, PROCESS_TESTS)

    def test_changed_process_tests_run_under_asan_up_to_a_limit(self):
        files = {name: f"tests/http/{name.removeprefix('asan/test-')}_test.py" for name in PROCESS_TESTS}
        waiting = min({*PROCESS_TESTS} - gate())
        self.assertEqual(gate(files[waiting]) - gate(), {waiting})
        self.assertEqual(len(gate(*files.values()) - gate()), tiers.MAX_CHANGED_ASAN_TESTS)

    def test_turns_reach_every_name(self):
        self.assertEqual(["".join(tiers.take_turn("edcba", 2, turn)) for turn in range(3)], ["ab", "cd", "ea"])
        self.assertEqual(tiers.take_turn("ab", 0, 3) + tiers.take_turn([], 0, 3), [])

    def test_edited_mutants_come_before_those_of_changed_files(self):
        earlier = "# why\na @ a.c @ s/// @ why @ x-a\nb @ b.c @ s/// @ why @ x-b ONLY=1\ns @ b.c @ s/// @ why\n"
        listed = mutants.parse(earlier + "new @ c.c @ s/// @ why @ x-c\n")
        self.assertEqual(mutants.select_changed(listed, earlier, frozenset({"b.c"}), 0), ["new", "b"])
        with mock.patch.object(mutants, "MAX_CHANGED_MUTANTS", 1):
            self.assertEqual(mutants.select_changed(listed, earlier, frozenset({"b.c"}), 0), ["new"])

    def test_overlapping_steps_count_once_in_the_elapsed_time(self):
        spans = [(10, 20), (12, 15), (18, 25), (40, 41)]
        self.assertEqual(report.busy_seconds([Result("", "ok", end - begin, 0, end) for begin, end in spans]), 16)


class Resumption(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory.name)
        packages = mock.patch.object(passes, "installed_packages", return_value="libuv 1")
        self.packages = packages.start()
        self.addCleanup(packages.stop)
        for path in "build/program", "build/logs/s/other.log", "src/a.c", "notes.md":
            self.write(path, "first")
        self.step = Step("s/step", ["run"], inputs=Inputs(("build/program",), ignored=("*.md",)))

    def write(self, path, text):
        pathlib.Path(path).parent.mkdir(parents=True, exist_ok=True)
        pathlib.Path(path).write_text(text)

    def new_run(self):
        for function in tree.files, passes.files_matching, ctests.scripts_by_stem:
            function.cache_clear()
        return passes.Passes()

    def finish(self, status="ok"):
        self.new_run().record(self.step, Result(self.step.name, status))

    def is_reused(self, **changes):
        return self.new_run().find(dataclasses.replace(self.step, **changes)) is not None

    def test_only_a_pass_is_reused(self):
        for status in "FAILED", "skipped", "blocked", "ok":
            self.finish(status)
            self.assertEqual(self.is_reused(), status == "ok", status)

    def test_a_changed_input_repeats_the_step(self):
        for path, is_reused in ("notes.md", True), ("build/program", False), ("src/a.c", False), ("src/new.c", False):
            self.finish()
            self.write(path, "second")
            self.assertEqual(self.is_reused(), is_reused, path)

    def test_another_command_environment_or_package_repeats_the_step(self):
        self.finish()
        self.assertFalse(self.is_reused(command=["run", "more"]))
        self.assertFalse(self.is_reused(environment={"SIZE": "2"}))
        self.assertFalse(self.is_reused(inputs=dataclasses.replace(self.step.inputs, text="a commit")))
        with mock.patch.dict(os.environ, CAKE_TEST_ONLY="one case"):
            self.assertFalse(self.is_reused())
        with mock.patch.dict(os.environ, DATACAKE_CHECK_ALSO="more steps"):
            self.assertTrue(self.is_reused())
        self.packages.return_value = "libuv 2"
        self.assertFalse(self.is_reused())

    def test_a_unit_test_depends_only_on_its_program(self):
        self.step.inputs = only("build/program")
        self.finish()
        self.write("src/a.c", "second")
        self.assertTrue(self.is_reused())

    def test_a_process_test_depends_on_the_tests_that_it_imports_or_starts(self):
        for path, is_reused in (("tests/c_test.py", True), ("tests/b_test.py", False), ("tests/support.py", False),
                                ("build/gcc/resp-script", False), ("build/gcc/bin/datacake", False)):
            self.write("tests/a_test.py", "import b_test")
            self.write("tests/b_test.py", "start('resp-script')")
            self.new_run()
            self.step.inputs = ctests.inputs_of("gcc", "test-a", ["python3", "tests/a_test.py"],
                                                {"resp-script": "build/gcc/resp-script"})
            self.finish()
            self.write(path, "second")
            self.assertEqual(self.is_reused(), is_reused, path)

    def test_a_pass_is_dropped_if_a_source_is_edited_during_the_run(self):
        run = self.new_run()
        run.began_ns = os.stat("src/a.c").st_ctime_ns
        run.record(self.step, Result(self.step.name, "ok"))
        self.assertFalse(self.is_reused())

    def test_a_pass_is_dropped_if_the_program_is_rebuilt_during_the_step(self):
        self.new_run().record(self.step, Result(self.step.name, "ok", elapsed_s=3600))
        self.assertFalse(self.is_reused())

    def test_a_pass_belongs_to_the_latest_build_of_the_run(self):
        run = self.new_run()
        run.key(self.step)
        built_ns = os.stat("build/program").st_ctime_ns
        while os.stat("build/program").st_ctime_ns == built_ns:  # The clock of the file system has coarse ticks.
            self.write("build/program", "second")
        run.record(self.step, Result(self.step.name, "ok"))
        self.assertTrue(self.is_reused())


unittest.main(argv=sys.argv[:1])
