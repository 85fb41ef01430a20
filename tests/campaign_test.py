"""Tests scripts/campaign with a mock of `datacake sim`, whose seeds cost virtual CPU time."""
# ctest: no-asan no-tsan: the test starts no program of the build
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

SCRIPT = pathlib.Path(__file__).resolve().parent.parent / "scripts/campaign"

# A seed costs one second, and has 90 successful and 10 excused requests. `fates` says which seeds fail, and how.
SERVER = r"""
import os, signal, sys
flags = dict(zip(sys.argv[2::2], sys.argv[3::2]))
fates = dict(word.split("=") for word in os.environ["FATES"].split())
if flags["--workload"] != "sharded":
    print('datacake sim: --workload must be sharded, not "%s"' % flags["--workload"], file=sys.stderr)
    sys.exit(2)
def die(text, number=signal.SIGKILL):
    print(text, file=sys.stderr, flush=True)
    os.kill(os.getpid(), number)
first, count, failed, has_leak = int(flags["--from"]), int(flags["--seeds"]), 0, False
for seed in range(first, first + count):
    with open("ran", "a") as ran:
        print(sys.argv[0].split("/")[-3], seed, flags["--faults"], flags["--jobs"], file=ran)
    fate = fates.get(str(seed))
    if fate == "checker":
        print(f"seed {seed} failed: history, at 1.5 s: a write was lost\n  drew: crash", flush=True)
        failed += 1
        if failed == int(flags["--failures"]):
            count = seed + 1 - first
            break
    if fate == "sanitizer":
        named = f"\ndatacake sim: an assertion failed in the run of seed {seed}"
        die("SUMMARY: AddressSanitizer: use-after-free" + named * ("abort_on_error=1" in os.environ["ASAN_OPTIONS"]))
    if fate == "endless":
        print(f"datacake sim: the CPU time limit (--limit-s) was exceeded by seed {seed}", file=sys.stderr)
        sys.exit(5)
    if fate == "crash" or (fate == "flaky" and count > 1):
        die("")
    if fate == "rebuilt":
        os.utime(sys.argv[0], (0, 0))
    if fate == "hangup":  # A terminal sends the signal to both processes.
        os.kill(os.getppid(), signal.SIGHUP)
        os.kill(os.getpid(), signal.SIGHUP)
    if fate in ("SIGINT", "SIGTERM"):
        os.kill(os.getppid(), getattr(signal, fate))
        signal.pause()
    has_leak |= fate == "leak"
print(f"waivers: {10 * count} error-after-host, {count} unchecked-episode")
if "old" not in fates:
    print(f"requests: {90 * count} succeeded, {10 * count} failed with an excuse (10.0%)")
print(f"{count} seeds from {first}, {failed} failed, in 0.1 s", flush=True)
if has_leak:
    die("SUMMARY: AddressSanitizer: 8 byte(s) leaked\ndatacake sim: an assertion failed in the run of seed 0")
sys.exit(5 if failed else 0)
"""

WITH_VIRTUAL_CPU_TIME = """
import resource, runpy, sys, types
resource.getrusage = lambda who: types.SimpleNamespace(ru_utime=open("ran").read().count("\\n"), ru_stime=0)
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


class CampaignTest(unittest.TestCase):
    def setUp(self):
        self.root = pathlib.Path(tempfile.mkdtemp()).resolve()
        self.addCleanup(shutil.rmtree, self.root)
        self.install("scripts/campaign", SCRIPT.read_text())
        for preset in ("gcc", "asan"):
            self.install(f"build/{preset}/bin/datacake", f"#!{sys.executable} -S\n{SERVER}")

    def install(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run_script(self, *arguments, fates=""):
        (self.root / "ran").write_text("")
        environment = os.environ | {"FATES": fates, "PATH": f"{self.root}/tools:{os.environ['PATH']}"}
        return subprocess.run([sys.executable, "-c", WITH_VIRTUAL_CPU_TIME, "scripts/campaign", *arguments],
                              cwd=self.root, env=environment, capture_output=True, text=True, check=False)

    def campaign(self, fates=""):
        return self.run_script("sharded", "--no-build", "--cpu-seconds", "50", "--from", "1", "--jobs", "2",
                               fates=fates)

    def ran(self):
        return [line.split() for line in (self.root / "ran").read_text().splitlines()]

    def assert_one_death(self, done, seed, reason, replay):
        """Every seed except the one that died is counted exactly once."""
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(f"\nseed {seed} failed: {reason}", done.stdout)
        self.assertIn(f"\n  replay: {replay} --workload sharded --faults all,alloc\nfailed seeds: 1\n", done.stdout)
        seeds, succeeded = map(int, re.search(r"total: (\d+) seeds .*, (\d+) operations", done.stdout).groups())
        self.assertEqual(seeds, len({row[1] for row in self.ran()}))
        self.assertEqual(succeeded, 90 * (seeds - 1))
        self.assertGreater(seeds, 25)

    def test_a_tenth_of_the_time_runs_under_the_sanitizers(self):
        done = self.campaign()
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.ran(), [["asan" if n <= 5 else "gcc", str(n), "all,alloc", "2"] for n in range(1, 51)])
        self.assertEqual(done.stdout.splitlines(), [
            "workload sharded, faults all,alloc",
            "asan: 5 seeds (1 to 5) in 5.0 CPU seconds, 450 operations succeeded (90 per CPU second)",
            "gcc: 45 seeds (6 to 50) in 45.0 CPU seconds, 4050 operations succeeded (90 per CPU second)",
            "total: 50 seeds in 50.0 CPU seconds, 4500 operations succeeded (90 per CPU second)",
            "excused: 500 of 5000 requests (10.0%)",
            "waivers: 500 error-after-host, 50 unchecked-episode",
            "failed seeds: none"])

    def test_two_campaigns_use_different_seeds(self):
        seeds = []
        for _ in range(2):
            self.run_script("sharded", "--no-build", "--cpu-seconds", "1", "--jobs", "1", "--faults", "crash")
            seeds += [row[1] for row in self.ran() if row[2] == "crash"]
        self.assertEqual(len(set(seeds)), 4)

    def test_a_campaign_continues_after_a_checker_fails(self):
        done = self.campaign("3=checker 10=checker 11=checker")
        self.assertEqual(done.returncode, 1)
        self.assertIn("total: 50 seeds in 50.0 CPU seconds, 4500 operations", done.stdout)
        for preset, seed in (("asan", 3), ("gcc", 10), ("gcc", 11)):
            self.assertIn(f"seed {seed} failed: history, at 1.5 s: a write was lost\n  replay: build/{preset}/bin/"
                          f"datacake sim --seed {seed} --workload sharded --faults all,alloc\n", done.stdout)

    def test_a_sanitizer_report_is_a_failed_seed(self):
        self.assert_one_death(self.campaign("4=sanitizer"), 4, "SUMMARY: AddressSanitizer: use-after-free",
                              "build/asan/bin/datacake sim --seed 4")

    def test_a_leak_after_the_summary_is_a_failed_seed(self):
        self.assert_one_death(self.campaign("4=leak"), 4, "SUMMARY: AddressSanitizer: 8 byte(s) leaked",
                              "build/asan/bin/datacake sim --seed 4")

    def test_a_crash_that_names_no_seed_is_found(self):
        self.assert_one_death(self.campaign("12=crash"), 12, "the process was killed by signal 9",
                              "build/gcc/bin/datacake sim --seed 12")

    def test_an_endless_seed_runs_only_once(self):
        self.assert_one_death(self.campaign("12=endless"), 12, "datacake sim: the CPU time limit",
                              "build/gcc/bin/datacake sim --from 12 --seeds 1")
        self.assertEqual([row[1] for row in self.ran()].count("12"), 1)

    def test_a_crash_that_does_not_repeat_is_a_failure(self):
        done = self.campaign("7=flaky")
        self.assertEqual(done.returncode, 1)
        self.assertIn("one of the seeds 6 to 7 failed: the process was killed", done.stdout)
        self.assertIn("datacake sim --from 6 --seeds 2 --workload", done.stdout)

    def test_an_interrupted_campaign_prints_its_results(self):
        for name in ("SIGINT", "SIGTERM"):
            done = self.campaign(f"12={name}")
            self.assertEqual(done.returncode, 130, done.stderr)
            self.assertIn("interrupted\nasan: 5 seeds (1 to 5)", done.stdout)
            self.assertIn("gcc: 2 seeds (6 to 7)", done.stdout)
            self.assertIn("failed seeds: none", done.stdout)

    def test_an_interrupted_batch_keeps_its_failures(self):
        done = self.campaign("11=checker 12=SIGINT")
        self.assertEqual(done.returncode, 1)
        self.assertIn("seed 11 failed: history", done.stdout)

    def test_a_hangup_interrupts_the_campaign_except_under_nohup(self):
        self.addCleanup(signal.signal, signal.SIGHUP, signal.getsignal(signal.SIGHUP))
        for inherited, text in (signal.SIG_DFL, "interrupted"), (signal.SIG_IGN, "total: 50 seeds"):
            signal.signal(signal.SIGHUP, inherited)
            done = self.campaign("11=checker 12=hangup")
            self.assertEqual(done.returncode, 1)
            for expected in text, "seed 11 failed: history", "failed seeds: 1":
                self.assertIn(expected, done.stdout)

    def test_a_campaign_does_not_mix_two_builds(self):
        done = self.campaign("6=checker 7=rebuilt")
        self.assertEqual(done.returncode, 2)
        self.assertIn("build/gcc/bin/datacake was rebuilt", done.stderr)
        self.assertIn("gcc: 2 seeds (6 to 7)", done.stdout)
        self.assertIn("seed 6 failed: history", done.stdout)

    def test_both_servers_are_built_first(self):
        self.install("tools/cmake", '#!/bin/sh\necho "$*" >>built\n')
        self.assertEqual(self.run_script("sharded", "--cpu-seconds", "1", "--jobs", "1").returncode, 0)
        self.assertEqual((self.root / "built").read_text().splitlines(), [
            "--preset asan", "--build build/asan -j 1 -t datacake-command",
            "--preset gcc", "--build build/gcc -j 1 -t datacake-command"])

    def assert_refused(self, done, message):
        self.assertEqual((done.returncode, done.stdout), (2, ""))
        self.assertIn(message, done.stderr)
        self.assertNotIn("Traceback", done.stderr)

    def test_bad_input_gets_an_error(self):
        self.assert_refused(self.run_script("shredded", "--no-build"), 'must be sharded, not "shredded"')
        for flag, value in (("--cpu-seconds", "0"), ("--cpu-seconds", "1h"), ("--jobs", "0"), ("--from", "-1")):
            self.assert_refused(self.run_script("sharded", flag, value), f"{flag}: must be an integer from")

    def test_a_bad_build_gets_an_error(self):
        self.assert_refused(self.campaign("old=yes"), "does not print its requests and waivers; rebuild it")
        self.install("tools/cmake", "#!/bin/sh\necho no compiler\nexit 1\n")
        self.assert_refused(self.run_script("sharded"), "cmake --preset asan failed:\nno compiler")
        (self.root / "build/gcc/bin/datacake").unlink()
        self.assert_refused(self.campaign(), "build/gcc/bin/datacake does not exist; run without --no-build")


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]])
