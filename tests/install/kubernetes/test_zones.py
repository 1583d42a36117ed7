"""Zones with running pods: a new release, the loss of a zone, and a running release that turns zones on."""

import json

from support import programs, run, until

from .api import SCRATCH, ZONE_LABEL, ZONES, Object, call, is_ready
from .commands import CHART, INSTALL_PAGE, attempt, enter_namespace, get, secret, shell
from .node import volumes
from .release import (
    ReleaseTest,
    ask,
    await_servers,
    follow,
    install_without_zones,
    kill,
    log_in,
    pods,
)


def zone_of(pod: Object) -> str | None:
    """Returns `None` for a pod without a node."""
    node = pod["spec"].get("nodeName")
    return str(call("GET", f"/api/v1/nodes/{node}")["metadata"]["labels"][ZONE_LABEL]) if node else None


def waiting(components: str) -> list[str]:
    """Returns the names of the pods for which the scheduler has found no node."""
    return [pod["metadata"]["name"] for pod in pods(components) if "Unschedulable" in json.dumps(pod["status"])]


def await_true_zones() -> None:
    """Waits until the leader reports each server in its node's zone, reaches it, and can do without any zone."""

    def agrees() -> bool:
        zones = [zone for zone in ask("cluster status")["zones"] if not zone["loses_quorum"]]
        reported = {name: z["name"] for z in zones for name in z["coordinators"] + z["task_managers"]}
        real = {pod["metadata"]["name"]: zone_of(pod) for pod in pods()}
        return reported == real and not any(zone["unreached"] for zone in zones)

    until("the servers report their nodes' zones", agrees)


def await_protection() -> tuple[str, str]:
    """Returns the job's zone and its copy's zone."""

    def protected() -> Object | None:
        zones = ask("status counting")["zones"]
        return zones if zones and zones["is_protected"] else None

    zones = until("the job is protected", protected)
    [running], [copy] = zones["running"], zones["copies"]
    return running, copy


def await_checkpoint() -> None:
    before = ask("status counting")["checkpoints_completed"]
    until("the job takes a checkpoint", lambda: ask("status counting")["checkpoints_completed"] > before)


def start_job() -> None:
    log_in(secret("tidemill-admin")["admin.token"])
    run("strip", "-o", SCRATCH / "counting", programs() / "tidemill-test-job")
    options = "-D state.mirror=true -D execution.checkpointing.interval=2s"
    shell(f"tidemill run -d -p 2 {options} ./counting -- counting 200 /shared/counts")
    await_checkpoint()


def bind_volume_to_zone(pod: Object) -> None:
    """Makes a coordinator's volume behave as a cloud's disk does."""
    term = {"matchExpressions": [{"key": ZONE_LABEL, "operator": "In", "values": [zone_of(pod)]}]}
    volume = get(f"pvc data-{pod['metadata']['name']}")["spec"]["volumeName"]
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    call("PATCH", f"/api/v1/persistentvolumes/{volume}", {"spec": {"nodeAffinity": affinity}})


class Zones(ReleaseTest):
    def check_output(self) -> None:
        shell("tidemill stop --drain counting")
        output = volumes.folder(get("pvc tidemill-shared")) / "counts"
        self.assertGreater(int(run("tidemill-test-job", "check-counting", output, "2")), 0)

    def test_a_job_moves_to_its_mirror_when_its_zone_is_lost(self) -> None:
        shell(f"kubectl annotate nodes --all --overwrite {ZONE_LABEL}=not-the-label")
        follow("Kubernetes", 0, INSTALL_PAGE)
        for role in ("coordinator", "taskmanager"):
            self.assertCountEqual(map(zone_of, pods(role)), ZONES)
        start_job()
        await_true_zones()
        budget = get("pdb tidemill-taskmanager")["status"]
        self.assertEqual((budget["expectedPods"], budget["disruptionsAllowed"]), (3, 1))

        # A new leader waits only briefly for the copy's task manager, so on a busy machine the leader must survive.
        _, spared = await_protection()
        [leader] = [pod["metadata"]["name"] for pod in pods("coordinator") if zone_of(pod) == spared]
        shell(f"tidemill cluster transfer-leader {leader}")
        await_true_zones()
        lost, copy = await_protection()
        shell(f"kubectl cordon -l {ZONE_LABEL}={lost}")
        kill([pod for pod in pods() if zone_of(pod) == lost])
        until("the job leaves the lost zone", lambda: lost not in await_protection())
        self.assertEqual(await_protection()[0], copy)
        await_checkpoint()
        until("the zone's pods wait for it", lambda: len(waiting("coordinator,taskmanager")) == 2)
        shell(f"kubectl uncordon -l {ZONE_LABEL}={lost}")
        await_servers(6)
        await_true_zones()
        self.check_output()

    def test_a_running_release_turns_zones_on_without_a_failure(self) -> None:
        # Two coordinators thus have their volumes in one zone.
        shell(f"kubectl cordon -l {ZONE_LABEL}={ZONES[2]}")
        install_without_zones()
        for pod in pods("coordinator"):
            bind_volume_to_zone(pod)
        shell("kubectl uncordon -l kubernetes.io/os")
        start_job()

        follow("Turn zones on")
        [misplaced] = until("a coordinator waits for another zone", lambda: waiting("coordinator"))
        await_checkpoint()
        shell(f"{CHART}/enrol-coordinator.sh {misplaced}; kubectl rollout status statefulset tidemill-coordinator")
        await_servers(6)
        await_true_zones()
        self.assertLessEqual(set(await_protection()), set(ZONES))
        causes = {entry["cause"]["kind"] for entry in ask("status counting")["history"] if entry["cause"]}
        self.assertLessEqual(causes, {"drained"})
        self.check_output()

    def test_pods_return_to_their_zones_while_another_zone_is_lost(self) -> None:
        enter_namespace("five")
        # Without the image, the pods are only scheduled.
        values = "image.repository=missing,coordinator.replicas=5,coordinator.antiAffinity=preferred"
        shell(f'helm install tidemill {CHART} --set "zones.names={{$ZONES}}" --set {values},taskmanager.replicas=0')

        def placed() -> list[str]:
            return [zone for pod in pods("coordinator") if (zone := zone_of(pod))]

        until("all pods have a node", lambda: len(placed()) == 5)
        self.assertCountEqual(map(placed().count, ZONES), [2, 2, 1])
        shell(f"kubectl cordon -l {ZONE_LABEL}={ZONES[0]}; kubectl delete pods --all --force")
        until("only one pod waits", lambda: len(placed()) == 4 and len(waiting("coordinator")) == 1)
        self.assertCountEqual(placed(), ZONES[1:] * 2)

    def test_a_coordinator_waits_until_it_may_read_its_nodes_label(self) -> None:
        enter_namespace("racks")
        shell("kubectl label node node-1 example.org/rack=Rack_1")
        zones = "zones.names={Rack_1},zones.topologyKey=example.org/rack,zones.createClusterRole=false"
        replicas = "coordinator.replicas=1,taskmanager.replicas=1"
        shell(f"helm install tidemill {CHART} --set '{zones},{replicas}'")
        log = "kubectl logs tidemill-coordinator-0 -c read-zone"
        until("the log names the missing right", lambda: "access is denied" in attempt(log).stdout)
        self.assertFalse(is_ready(pods("coordinator")[0]))
        shell(f"helm upgrade tidemill {CHART} --reuse-values --wait --set zones.createClusterRole=true")
        log_in(secret("tidemill-admin")["admin.token"])
        [zone] = ask("cluster status")["zones"]
        self.assertEqual((zone["name"], len(zone["coordinators"]), len(zone["task_managers"])), ("rack_1", 1, 1))
