#!/usr/bin/env bash
# Creates the three Secrets of the cluster NAME, whose Service is at ADDRESS, unless they exist.
#
# The coordinators' Secret is created first, with all files. That one write decides between concurrent runs, and lets
# a later run complete an interrupted run. The other Secrets' files are removed from it last.
set -euo pipefail
account=/var/run/secrets/kubernetes.io/serviceaccount
host=$KUBERNETES_SERVICE_HOST
[[ $host != *:* ]] || host="[$host]"
secrets=https://$host:$KUBERNETES_SERVICE_PORT/api/v1/namespaces/$(<$account/namespace)/secrets
cd "$(mktemp -d)"
echo "Authorization: Bearer $(<$account/token)" >authorization

die() { echo "cannot create the keys: $*" >&2; exit 1; }

# Calls Kubernetes, and fills the file `answer`. Returns 1 at the tolerated status, and exits at any other failure.
call() { # TOLERATED_STATUS CURL_ARGUMENT...
  local status
  status=$(curl -sS --max-time 30 --cacert $account/ca.crt -H @authorization -o answer -w '%{http_code}' "${@:2}") ||
    die "Kubernetes does not answer; check the network policies"
  [ "$status" != "$1" ] || return 1
  [[ $status == 2* ]] || die "Kubernetes answers $(<answer)"
}

fetch() { call 404 "$secrets/$NAME-$1?pretty=true"; }
field() { sed -n "s/^ *\"$1\": \"\(.*\)\",\?\$/\1/p" answer | base64 -d; }

# Creates a Secret unless it exists, and fetches it.
create() { # ROLE FILE...
  local file data=
  for file in "${@:2}"; do data+=",\"$file\":\"$(base64 -w 0 "keys/$file")\""; done
  echo "{\"metadata\":{\"name\":\"$NAME-$1\",\"labels\":{\"tidemill/cluster\":\"$NAME\"}},\"data\":{${data#,}}}" >request
  if call 409 -H 'Content-Type: application/json' -d @request "$secrets"; then echo "created the Secret $NAME-$1"; fi
  fetch "$1" || die "the Secret $NAME-$1 has vanished"
}

remedy="restore it, or delete this cluster's other Secrets and volumes to start anew"
if { fetch taskmanager || fetch admin; } && ! fetch coordinator; then
  die "the Secret $NAME-coordinator is missing; $remedy"
fi

tidemill security prepare keys --coordinators "$ADDRESS" >/dev/null
create coordinator coordinator.join taskmanager.join admin.token ca.pem
for file in taskmanager.join admin.token ca.pem; do field $file >keys/$file; done
if [ -s keys/admin.token ]; then
  create taskmanager taskmanager.join
  create admin admin.token ca.pem
  call none -X PATCH -H 'Content-Type: application/merge-patch+json' \
    -d '{"data":{"taskmanager.join":null,"admin.token":null,"ca.pem":null}}' "$secrets/$NAME-coordinator"
fi
for role in taskmanager admin; do fetch $role || die "the Secret $NAME-$role is missing; $remedy"; done
echo "the keys exist"
