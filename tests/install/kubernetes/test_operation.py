"""One cluster's life by the manual, during one job whose output must be exactly once."""

import os
import subprocess
import sys
import time

from support import blocks, programs, run, until

from .api import SCRATCH, Object, Refusal, beside, call, is_ready
from .commands import CHART, INSTALL_PAGE, PAGE, attempt, get, refusal, secret, shell
from .node import images, volumes
from .release import (
    ReleaseTest,
    addresses,
    ask,
    await_servers,
    follow,
    install_without_zones,
    kill,
    log_in,
    pods,
)

UPGRADE = f"helm upgrade tidemill {CHART} --reset-then-reuse-values"
ENROL = CHART / "enrol-coordinator.sh"


def voters() -> dict[str, int]:
    return {m["name"]: m["node"] for m in ask("cluster members")["members"] if m["role"] != "learner"}


def evict(pod: Object) -> bool:
    """Returns whether the disruption budget has allowed the eviction."""
    name = pod["metadata"]["name"]
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    try:
        call("POST", beside(pod, "pods", f"{name}/eviction"), eviction)
    except Refusal as refused:
        assert "disruption budget" in str(refused), refused
        return False
    return True


class Operation(ReleaseTest):
    def test_a_job_is_exactly_once_through_all_of_the_manual(self) -> None:
        for step in (
            self.install,
            self.deploy_twice,
            self.scrape,
            self.upgrade_coordinators,
            self.upgrade_task_managers,
            self.change_an_option,
            self.roll_back_a_wrong_option,
            self.evict_coordinators,
            self.scale_task_managers,
            self.lose_a_volume,
            self.rotate_the_ca,
            self.lose_a_volume,
            self.scale_coordinators,
            self.kill_all_pods,
            self.reinstall,
            self.deploy_new_version,
            self.check_output,
            self.uninstall,
        ):
            start = time.monotonic()
            print(f"\n  {step.__name__}", end=" ", file=sys.stderr, flush=True)
            step()
            print(f"{time.monotonic() - start:.0f} s", end=" ", file=sys.stderr, flush=True)

    def progress(self) -> Object:
        """Waits until the job completes further checkpoints, and returns its status."""
        goal = ask(f"status {self.job}")["checkpoints_completed"] + 2
        until("the job takes checkpoints", lambda: ask(f"status {self.job}")["checkpoints_completed"] >= goal)
        return ask(f"status {self.job}")

    def attempts(self) -> list[object]:
        """Returns values that change with any restart or move of the job."""
        status = self.progress()
        return [status["restarts"], status["restored_checkpoint"], [each["attempt"] for each in status["attempts"]]]

    def failures(self) -> list[Object]:
        """Returns the causes of the job's restarts, except for moves from a draining task manager."""
        status = self.progress()
        print(f"({status['restarts']} restarts so far)", end=" ", file=sys.stderr)
        causes = [entry["cause"] for entry in status["history"] if entry["cause"]]
        return [cause for cause in causes if cause["kind"] != "drained"]

    def install(self) -> None:
        [example, *_] = [*programs().glob("word_count"), *programs().glob("examples/word_count")]
        run("strip", "-o", SCRATCH / "word_count", example)
        install_without_zones()
        self.assertEqual([is_ready(pod) for pod in pods()], [True] * 5)
        self.assertEqual(len({pod["spec"]["nodeName"] for pod in pods("coordinator")}), 3)
        self.admin = secret("tidemill-admin")
        self.shared = volumes.folder(get("pvc tidemill-shared"))
        (SCRATCH / "ca.pem").write_text(self.admin["ca.pem"])
        with subprocess.Popen(blocks(INSTALL_PAGE, "Kubernetes")[1].split(), stdout=subprocess.DEVNULL) as forwarder:
            try:
                curl = "curl -fsSL --cacert ca.pem https://localhost:8081"
                until("the dashboard answers", lambda: "<html" in attempt(curl).stdout)
                self.assertIn("401", refusal(f"{curl}/metrics"))
                self.assertIn("access denied", refusal("tidemill list --coordinators localhost:6123"))
                follow("Kubernetes", 2, INSTALL_PAGE)
            finally:
                forwarder.terminate()
        self.assertIn("license", run("grep", "-rh", "license", self.shared / "counts"))
        log_in(self.admin["admin.token"])

    def deploy_twice(self) -> None:
        self.image = pods()[0]["spec"]["containers"][0]["image"]
        orders = images.folder("orders:1")
        run("cp", "-al", images.folder(self.image), orders)
        run("strip", "-o", orders / "root/usr/local/bin/orders", programs() / "tidemill-test-job")
        [declaration] = blocks(PAGE, "Deploy jobs", "yaml")
        declaration = declaration.replace("/shared/orders", "counting, 200, /shared/orders").replace("1 min", "10 s")
        (SCRATCH / "orders.yaml").write_text(declaration)
        follow("Deploy jobs", 0)
        for action in ("create", "nothing to do"):
            self.assertIn(f"orders: {action}", self.deploy())
        [job] = [job for job in ask("list")["jobs"] if job["name"] == "orders"]
        self.job: str = job["id"]

    def deploy(self, old: str = "", new: str = "") -> str:
        """Edits the declaration, deploys it, and returns the hook's log."""
        file = SCRATCH / "orders.yaml"
        file.write_text(file.read_text().replace(old, new))
        follow("Deploy jobs", 1)
        return shell("kubectl logs job/orders-apply")

    def scrape(self) -> None:
        before = addresses()
        follow("Scrape")
        monitor = get("podmonitor tidemill")["spec"]
        [endpoint] = monitor["podMetricsEndpoints"]
        token, ca = endpoint["authorization"]["credentials"], endpoint["tlsConfig"]["ca"]["secret"]
        (SCRATCH / "ca.pem").write_text(secret(ca["name"])[ca["key"]])
        curl = f"curl -fsS --cacert ca.pem --oauth2-bearer {secret(token['name'])[token['key']].strip()}"
        labels = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
        targets = [
            f"{endpoint['scheme']}://{pod['status']['podIP']}:{port['containerPort']}{endpoint['path']}"
            for pod in get(f"pods -l {labels}")["items"]
            for port in pod["spec"]["containers"][0].get("ports", [])
            if port["name"] == endpoint["port"]
        ]
        self.assertEqual(len(targets), 5)
        until("all servers have metrics", lambda: all("# TYPE" in attempt(f"{curl} {url}").stdout for url in targets))
        self.assertEqual(addresses(), before)

    def upgrade_coordinators(self) -> None:
        images.folder("tidemill:next").symlink_to(images.folder(self.image))
        os.environ.update(OLD=self.image.split(":")[-1], NEW="next")
        before, workers, members, attempts = addresses(), addresses("taskmanager"), voters(), self.attempts()
        follow("Upgrade", 0)
        self.assertEqual(addresses() & before, workers)
        self.assertEqual((voters(), self.attempts()), (members, attempts))

    def upgrade_task_managers(self) -> None:
        before, coordinators, attempts = addresses(), addresses("coordinator"), self.attempts()
        follow("Upgrade", 1)
        await_servers(5)
        self.assertEqual(addresses() & before, coordinators)
        self.assertNotEqual(self.attempts(), attempts)
        self.assertEqual(self.failures(), [])

    def change_an_option(self) -> None:
        before = addresses()
        shell(rf"{UPGRADE} --wait --set 'options.rpc\.max-message-size=33554432'")
        await_servers(5)
        self.assertEqual(addresses() & before, set())
        self.assertEqual(self.failures(), [])

    def roll_back_a_wrong_option(self) -> None:
        before, attempts = addresses(), self.attempts()
        shell(f"{UPGRADE} --set options.misspelt=1")
        until("a log names the option", lambda: "misspelt" in attempt("kubectl logs tidemill-coordinator-2").stdout)
        self.progress()
        shell("helm rollback tidemill")
        await_servers(5)
        self.assertEqual((len(addresses() & before), self.attempts()), (4, attempts))

    def evict_coordinators(self) -> None:
        attempts = self.attempts()
        first, second, _ = pods("coordinator")
        shell("kubectl cordon -l kubernetes.io/os")
        until("one eviction is allowed", lambda: evict(first))
        until("the new pod waits for a node", lambda: "nodeName" not in pods("coordinator")[0]["spec"])
        self.assertFalse(evict(second))
        shell("kubectl uncordon -l kubernetes.io/os")
        until("the next eviction is allowed", lambda: evict(second))
        await_servers(5)
        self.assertEqual(self.attempts(), attempts)

    def scale_task_managers(self) -> None:
        follow("Scale the task managers")
        workers = ask("taskmanager list")["task_managers"]
        self.assertEqual(len(workers), 3)
        busy = next(worker["name"] for worker in workers if worker["job_ids"])
        shell(f"kubectl annotate pod {busy} controller.kubernetes.io/pod-deletion-cost=-1")
        shell(f"{UPGRADE} --wait --set taskmanager.replicas=2")
        await_servers(5)
        self.assertIn("NotFound", refusal(f"kubectl get pod {busy}"))
        self.assertEqual(self.failures(), [])

    def lose_a_volume(self) -> None:
        name, before, attempts = "tidemill-coordinator-0", voters(), self.attempts()
        self.assertIn("its volume is intact", refusal(f"{ENROL} {name} --namespace tidemill"))
        shell(f"kubectl delete pvc data-{name} --wait=false; kubectl delete pod {name}")
        readiness = f"kubectl exec {name} -- curl -sk https://localhost:8081/ready"
        until("the empty coordinator waits", lambda: "waiting to join" in attempt(readiness).stdout)
        follow("Replace a coordinator")
        await_servers(5)
        after = voters()
        self.assertNotEqual(after.pop(name), before.pop(name))
        self.assertEqual((after, self.attempts()), (before, attempts))

    def rotate_the_ca(self) -> None:
        shell("tidemill security rotate-ca; tidemill security join-token taskmanager --rotate")
        until("the first CA is retired", lambda: self.admin["ca.pem"] not in shell("tidemill security ca"))
        follow("Keys", 1)

    def scale_coordinators(self) -> None:
        for block, count in enumerate((5, 3)):
            follow("Scale the coordinators", block)
            shell("kubectl rollout status deployment tidemill-taskmanager")
            await_servers(count + 2)
            self.assertEqual(len(voters()), count)
        self.assertEqual(self.failures(), [])

    def kill_all_pods(self) -> None:
        before, members = addresses(), voters()
        shell("kubectl cordon -l kubernetes.io/os")
        kill(get("pods")["items"])
        until("new pods wait for nodes", lambda: len(pods()) == 5)
        self.assertIn("restore the quorum first", refusal(f"{ENROL} tidemill-coordinator-1"))
        shell("kubectl uncordon -l kubernetes.io/os")
        await_servers(5)
        self.assertEqual((addresses() & before, voters()), (set(), members))
        self.assertNotEqual(self.failures(), [])

    def reinstall(self) -> None:
        members = voters()
        shell("helm get values tidemill -o yaml > values.yaml")
        follow("Uninstall", 0)
        await_servers(0)
        shell(f"helm install tidemill {CHART} -f values.yaml --wait --wait-for-jobs")
        self.assertEqual(secret("tidemill-admin"), self.admin)
        log_in(self.admin["admin.token"])
        self.assertEqual(voters(), members)
        self.progress()

    def deploy_new_version(self) -> None:
        self.assertIn("orders: upgrade", self.deploy("interval: 2 s", "interval: 3 s"))
        shell("helm rollback orders")
        self.assertIn("orders: upgrade", shell("kubectl logs job/orders-apply"))
        with self.assertRaises(AssertionError):
            self.deploy("[counting,", "[faulty,")
        self.assertIn("orders: suspend", self.deploy("arguments: [faulty,", "state: suspended\narguments: [counting,"))
        self.assertIn("orders: resume", self.deploy("suspended", "running"))
        shell("helm uninstall orders; kubectl delete job orders-apply")
        [self.job] = [job["id"] for job in ask("list --active")["jobs"]]
        self.progress()

    def check_output(self) -> None:
        shell(f"tidemill stop --drain {self.job}")
        records = int(run("tidemill-test-job", "check-counting", self.shared / "orders", "2"))
        print(f"({records} records)", end=" ", file=sys.stderr)
        self.assertGreater(records, 10_000)

    def uninstall(self) -> None:
        follow("Uninstall", 0)
        follow("Uninstall", 1)
        left = {each["metadata"]["name"] for each in get("secrets,pvc,services,roles")["items"]}
        self.assertEqual(left, {"deployer", "tidemill-metrics"})
