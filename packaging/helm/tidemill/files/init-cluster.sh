#!/usr/bin/env bash
# Initializes the coordinators in TIDEMILL_COORDINATORS, unless they form a cluster already.
set -euo pipefail

# Needs no token, so upgrades also work after the first administrator was removed.
has_leader() {
  local address
  for address in ${TIDEMILL_COORDINATORS//,/ }; do
    curl -fsk --max-time 5 -o /dev/null "https://${address%:*}:8081/ready" && return
  done
}

# The output has join tokens, which must stay out of the pod's log.
until has_leader || tidemill cluster init >/dev/null; do sleep 2; done
echo "the cluster is initialized"
