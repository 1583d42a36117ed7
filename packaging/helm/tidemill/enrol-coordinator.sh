#!/usr/bin/env bash
# Gives a coordinator an empty volume and makes it a voter, in place of any member of the same name.
# Refuses unless the coordinator is unready and the others have a leader. An interrupted run can be repeated.
#
# usage: enrol-coordinator.sh POD [KUBECTL_OPTION...]    (such as --namespace streams)
set -euo pipefail
if [[ ! ${1-} =~ -coordinator-[0-9]+$ ]]; then
  echo "usage: $0 COORDINATOR_POD [KUBECTL_OPTION...]" >&2
  exit 2
fi
pod=$1
shift

options=("$@")
kube() { kubectl ${options[@]+"${options[@]}"} "$@"; }
inside() { kube exec "$1" -c coordinator -- "${@:2}"; }
die() { echo "cannot enrol $pod: $*" >&2; exit 1; }
is_ready() { inside "$1" curl -fsk --max-time 10 https://127.0.0.1:8081/ready >/dev/null 2>&1; }

retry() {
  local deadline=$((SECONDS + 600)) output
  until output=$("$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || die "$output"
    sleep 2
  done
  echo "$output"
}

cluster=$(kube get pod "$pod" -o 'jsonpath={.metadata.labels.tidemill/cluster}')
! is_ready "$pod" || die "the coordinator is ready, so its volume is intact; check the name"
peer=
for other in $(kube get pods -l "tidemill/cluster=$cluster,app.kubernetes.io/component=coordinator" -o name); do
  if [ "$other" != "pod/$pod" ] && is_ready "$other"; then peer=${other#pod/}; fi
done
[ -n "$peer" ] || die "no other coordinator is ready; restore the quorum first"

# The keys in the Secret may be from before a rotation of the CA. With a token, the coordinator fetches current keys.
token=$(inside "$peer" tidemill security join-token coordinator)
members=$(inside "$peer" tidemill cluster members --json)

kube delete persistentvolumeclaim "data-$pod" --ignore-not-found --wait=false
kube delete pod "$pod"
echo "waiting for $pod to start with an empty volume"
# The coordinator must have stored the Secret's keys, since only a newer token overrides them.
retry inside "$pod" curl -fsSk --max-time 10 https://127.0.0.1:8081/health >/dev/null
host=$(inside "$pod" printenv POD_HOST)
kube exec -i "$pod" -c coordinator -- sh -c 'umask 077 && cat >/var/lib/tidemill/join.token' <<<"$token"
kube delete pod "$pod"

echo "waiting for $pod to become a voter"
if [[ $members == *"\"$pod\""* ]]; then
  retry inside "$peer" tidemill cluster replace "$pod" "$host:6124"
else
  retry inside "$peer" tidemill cluster add "$host:6124"
fi
