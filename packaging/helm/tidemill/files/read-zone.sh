#!/usr/bin/env bash
# Writes the value of the label LABEL of the node NODE to /tmp/zone. The downward API does not offer a node's labels.
set -euo pipefail
# A pod never changes its node. So after a reboot, the coordinator starts even if Kubernetes does not answer.
[ ! -s /tmp/zone ] || exit 0

die() { echo "cannot read the zone of the node $NODE: $*" >&2; exit 1; }

account=/var/run/secrets/kubernetes.io/serviceaccount
host=$KUBERNETES_SERVICE_HOST
[[ $host != *:* ]] || host="[$host]"
answer=$(curl -sS --max-time 30 --cacert $account/ca.crt -H @- -w '\n%{http_code}' \
  "https://$host:$KUBERNETES_SERVICE_PORT/api/v1/nodes/$NODE?pretty=true" <<<"Authorization: Bearer $(<$account/token)") ||
  die "Kubernetes does not answer; check the network policies"
status=${answer##*$'\n'}
[ "$status" != 403 ] || die "access is denied; let the servers' account get nodes, or set zones.createClusterRole"
[ "$status" = 200 ] || die "Kubernetes answers $answer"

# An annotation may have the label's name.
zone=$(sed -n '/^    "labels": {$/,/^    }/p' <<<"$answer" | grep -F "\"$LABEL\": " | cut -d '"' -f 4) || true
[ -n "$zone" ] || die "the label $LABEL is missing; label the node"
echo "$zone" >/tmp/zone
echo "the node $NODE is in the zone $zone"
