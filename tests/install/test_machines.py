"""Follows the manual on three containers with systemd: two get the package, and the third gets the archive."""

import json
import os
import re
import shutil
import sys

from support import blocks, run, until
from walkthrough import Walkthrough, manual

MACHINES = ["m1", "m2", "m3"]
ZONES = {machine: (machine, machine) for machine in MACHINES}
UNITS = "tidemill-coordinator tidemill-taskmanager"


def on(machine: str, commands: str) -> str:
    return run("podman", "exec", "--workdir=/root", machine, "bash", "-euo", "pipefail", "-c", commands)


def unit_values(machine: str, name: str) -> list[str]:
    return on(machine, f"systemctl show --value --property={name} {UNITS}").split()


def await_boot(machine: str) -> None:
    until(f"{machine} has booted", lambda: on(machine, "systemctl is-active multi-user.target || true") == "active\n")


def install_on(machine: str) -> str:
    package, archive = manual("Install the programs")
    return on(machine, archive if machine == "m3" else package)


def without_machines(output: str) -> list[str]:
    return re.sub(r"\bm[123]\b", "m", output).splitlines()


class Machines(Walkthrough):
    # The machine of the command line.
    client = "m1"

    def tidemill(self, arguments: str) -> str:
        return on(self.client, f"tidemill {arguments}")

    def test_the_manual_leads_from_empty_machines_to_removal(self) -> None:
        self.boot()
        try:
            for step in [
                self.install,
                self.start_cluster,
                self.run_jobs,
                self.check_zones,
                self.check_rights_of_jobs,
                self.lose_machine,
                self.upgrade,
                self.restart_coordinators,
                self.restart_machines,
                self.reboot,
                self.kill_servers,
                self.deploy_new_version,
                self.end_job,
                self.remove,
            ]:
                print(step.__name__, file=sys.stderr)
                step()
        except Exception:
            for machine in run("podman", "ps", "--format={{.Names}}").split():
                print(on(machine, "journalctl --lines=30 -u 'tidemill-*' -u my-job"), file=sys.stderr)
            raise

    def boot(self) -> None:
        shutil.copytree(os.environ["TIDEMILL_DIST"], self.folder, dirs_exist_ok=True)
        (self.folder / "shared").mkdir()
        run("podman", "import", os.environ["TIDEMILL_MACHINE_BASE"], "localhost/machine")
        run("podman", "network", "create", "--internal", "--disable-dns", "--subnet=192.0.2.0/24", "machines")
        addresses = {machine: f"192.0.2.1{index}" for index, machine in enumerate(MACHINES)}
        for index, machine in enumerate(MACHINES):
            run(
                *["podman", "run", "--detach", "--systemd=always", f"--name={machine}", f"--hostname={machine}"],
                # For sshd, and for needrestart.
                "--cap-add=SYS_CHROOT,NET_BIND_SERVICE,SYS_PTRACE",
                *["--network=machines", f"--ip={addresses[machine]}"],
                *(f"--add-host={name}:{address}" for name, address in addresses.items()),
                *[f"--volume={self.folder}:/mnt:ro", f"--volume={self.folder}/shared:/srv/tidemill"],
                # Podman would keep the journal in memory, where a reboot loses it.
                "--volume=/var/log/journal",
                *["localhost/machine", "/sbin/init"],
            )
            await_boot(machine)
            on(machine, "ln -s /mnt/tidemill* /mnt/word_count . && install /mnt/my-job /usr/local/bin")
            # The users get different numbers on each machine.
            for number in range(3 * index):
                on(machine, f"useradd --system other{number}")
        key = on("m1", "mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
        on("m1", "ssh-keyscan -T 100 m1 m2 m3 > .ssh/known_hosts")
        for machine in MACHINES:
            on(machine, f"mkdir -p .ssh; echo '{key}' > .ssh/authorized_keys")

    def install(self) -> None:
        for machine in MACHINES:
            on(machine, "install -d -m 700 -o bin /var/lib/tidemill")
            install_on(machine)
            # A server that was installed by hand keeps its folder.
            self.assertEqual(on(machine, "find /var/lib/tidemill -printf '%u %m'"), "bin 700")
            self.assertEqual(unit_values(machine, "ActiveState"), ["inactive"] * 2)
            self.assertEqual(unit_values(machine, "UnitFileState"), ["disabled"] * 2)
            self.assertLessEqual({"cpu", "memory", "pids"}, set(unit_values(machine, "DelegateControllers")))
            on(machine, *manual("Share a folder"))
            on(machine, *manual("Configure"))
            on(machine, "echo AWS_REGION=test-region >> /etc/tidemill/environment")
        self.assertEqual(len({on(machine, "id -u tidemill-job") for machine in MACHINES}), 3)
        with self.assertRaisesRegex(AssertionError, "would hide the package"):
            on("m2", manual("Install the programs")[1])
        with self.assertRaisesRegex(AssertionError, "would hide the package's file"):
            on("m3", manual("Install the programs")[0])

    def start_cluster(self) -> None:
        hand_out_keys, start, form = manual("Start the cluster")
        on("m1", hand_out_keys)
        for machine in MACHINES:
            on(machine, start)
        on("m1", form)
        self.await_task_managers(3)
        self.assertEqual(json.loads(self.tidemill("security status --json"))["executors_share_user"], [])
        on("m1", "for machine in m2 m3; do ssh $machine tidemill login < keys/admin.token; done")

    def run_jobs(self) -> None:
        self.check_word_count(on("m1", *manual("Run a job")))
        on("m1", *manual("Deploy a job with a unit"))
        self.await_checkpoint()

    def check_zones(self) -> None:
        """Compares the output with the manual's, in which the job may be on other machines."""
        self.await_zones(ZONES)
        self.await_protection()
        [shown] = blocks("install.md", "Check the zones", "text")
        output = on("m1", *manual("Check the zones"))
        self.assertCountEqual(without_machines(output[output.index("ZONE ") :]), without_machines(shown))

    def check_rights_of_jobs(self) -> None:
        as_job = "runuser -u tidemill-job --"
        for machine in self.await_protection():
            for executor in on(machine, "pgrep -u tidemill-job").split():
                self.assertRegex(on(machine, f"cat /proc/{executor}/status"), r"CapPrm:\s0+\n")
                self.assertIn("AWS_REGION=test-region", on(machine, f"cat /proc/{executor}/environ"))
        for machine in MACHINES:
            on(machine, "chmod 644 /etc/tidemill/keys/taskmanager.join")
            for path in [
                "/etc/tidemill/keys/taskmanager.join",
                "/etc/tidemill/environment",
                "/var/lib/tidemill-coordinator/cluster.key",
                "/var/lib/tidemill-taskmanager/credentials",
            ]:
                on(machine, f"test -s {path} && {as_job} test ! -r {path}")
            with self.assertRaisesRegex(AssertionError, "access denied"):
                on(machine, f"{as_job} tidemill list")

    def lose_machine(self) -> None:
        """Kills all processes of the job's machine, and lets the machine return."""
        self.await_zones(ZONES)
        lost, self.client = self.await_protection()
        run("podman", "kill", lost)
        run("podman", "wait", lost)
        self.check_move(lost, self.client)
        self.assertIn("would lose their quorum", self.tidemill("cluster status"))
        run("podman", "start", lost)
        await_boot(lost)
        self.await_zones(ZONES)
        self.client = "m1"

    def upgrade(self) -> None:
        """Installs a higher version, in which only the template of the options differs."""
        tree = self.folder / "next"
        [package] = self.folder.glob("*.deb")
        run("dpkg-deb", "--raw-extract", package, tree)
        run("sed", "-i", "/^Version:/s/$/+next/", tree / "DEBIAN/control")
        run("sed", "-i", "1i# A new comment.", tree / "usr/share/tidemill/tidemill.toml")
        run("dpkg-deb", "-Znone", "--build", tree, package)
        state = f"systemctl show --property=InvocationID,ActiveState {UNITS}; cat /etc/tidemill/{{*.toml,environment}}"
        for machine in MACHINES:
            before = on(machine, state)
            self.assertIn("tidemill-coordinator still runs the previous program", install_on(machine))
            self.assertRegex(on(machine, "needrestart -l -r a 2>&1"), r"(?s)deferred.*tidemill-coordinator")
            self.assertEqual(on(machine, state), before)
        # Task managers start executors although their own program was replaced.
        self.check_word_count(on("m1", "rm -r /srv/tidemill/counts\n" + manual("Run a job")[0]))

    def restart_coordinators(self) -> None:
        before = self.restarts()
        for machine in MACHINES:
            on(machine, f"tidemill cluster may-stop {machine}:6124 --wait; systemctl restart tidemill-coordinator")
        self.await_checkpoint()
        self.assertEqual(self.restarts(), before)

    def failures(self) -> list[str]:
        """Returns the causes of the job's restarts, except for drains."""
        causes = re.findall(r"RESTARTING +(\w+)", self.tidemill("status counting"))
        return [cause for cause in causes if cause != "drained"]

    def restart_machines(self) -> None:
        failures = self.failures()
        for machine in MACHINES:
            before = set(unit_values(machine, "InvocationID"))
            on(machine, *manual("Restart the servers"))
            self.assertFalse(before & set(unit_values(machine, "InvocationID")))
            self.check_order_of_stops(machine)
        self.await_checkpoint()
        self.assertEqual(self.failures(), failures)
        self.assertRegex(self.tidemill("status counting"), r"drain of .*COMPLETED")
        for machine in MACHINES:
            self.assertNotIn("Failed with result", on(machine, "journalctl -u 'tidemill-*'"))

    def check_order_of_stops(self, machine: str) -> None:
        stops = on(machine, "journalctl --output=cat | grep -Eo '^Stopp(ing|ed) tidemill-[a-z]+'").splitlines()
        self.assertEqual(stops[-3:-1], ["Stopped tidemill-taskmanager", "Stopping tidemill-coordinator"])

    def reboot(self) -> None:
        self.tidemill("cluster may-stop m1 --wait")
        run("podman", "stop", "--time=200", "m1")
        run("podman", "start", "m1")
        await_boot("m1")
        self.check_order_of_stops("m1")
        until("all units run", lambda: on("m1", f"systemctl is-active {UNITS} my-job || true") == "active\n" * 3)
        self.await_checkpoint()

    def kill_servers(self) -> None:
        """Kills the servers of the machine that the reboot has drained.

        In a container on cgroup v1, systemd can miss the end of an orphaned executor, and wait for TimeoutStopSec.
        """
        self.tidemill("cluster may-stop m1 --wait")
        on("m1", f"systemctl kill --kill-whom=main --signal=KILL {UNITS}")
        until("systemd restarts both servers", lambda: unit_values("m1", "NRestarts") == ["1", "1"])
        self.await_checkpoint()
        self.await_task_managers(3)

    def deploy_new_version(self) -> None:
        # A further byte makes another version of the program.
        on("m1", "echo >> /usr/local/bin/my-job\n" + manual("Deploy a new version")[0])
        self.tidemill("stop counting /srv/tidemill/savepoint-1")
        on("m1", "systemctl restart my-job")
        self.await_checkpoint()
        on("m1", "rm -r /srv/tidemill/savepoint-1; systemctl restart my-job")
        versions = json.loads(self.tidemill("status counting --json"))["record"]["versions"]
        self.assertEqual([version["action"] for version in versions], ["resume", "upgrade", "create"])

    def end_job(self) -> None:
        checkpoints = self.folder / "shared/checkpoints"
        checkpoints /= json.loads(self.tidemill("status counting --json"))["id"]
        self.assertTrue(any(checkpoints.glob("[0-9]*/*")))
        self.check_exactly_once(self.folder / "shared/my-job")
        until("the leader has deleted the checkpoints", lambda: not any(checkpoints.glob("[0-9]*/*")))
        on("m1", "systemctl restart my-job")
        jobs = json.loads(self.tidemill("list --json"))["jobs"]
        self.assertCountEqual([job["status"] for job in jobs if job["name"] == "counting"], ["CANCELED", "FINISHED"])

    def remove(self) -> None:
        on("m2", *manual("Remove"))
        self.assertNotIn("tidemill", on("m2", "ps -eo user:30"))
        self.assertEqual(on("m2", "find /etc /usr -name '*tidemill*' ! -name '*.service.d'"), "")
        self.assertEqual(on("m2", "stat -c %U /var/lib/tidemill-coordinator/cluster.key"), "tidemill-coordinator\n")
