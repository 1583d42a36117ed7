# A secured cluster on one machine: three zones, each with a coordinator and a task manager. See docs/install.md.
name: tidemill

x-container: &container
  image: ${TIDEMILL_IMAGE:-tidemill:0.6.0}
  # You build the image yourself. A registry's image of that name is a stranger's.
  pull_policy: never
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  # By default, Docker never rotates a log.
  logging:
    driver: json-file
    options: { max-size: 20m, max-file: "5" }

x-health: &health
  interval: 5s
  timeout: 5s
  start_period: 2m

x-coordinator: &coordinator
  <<: *container
  # A replaced coordinator has a join token in its volume.
  command:
    - sh
    - -ec
    - |
      [ -s join.token ] && join=$$PWD/join.token || join=/etc/tidemill/keys
      exec tidemill-coordinator --config /etc/tidemill/tidemill.toml -D security.join-file=$$join -D coordinator.zone=$$ZONE
  restart: unless-stopped
  stop_grace_period: 1m
  depends_on:
    keys: { condition: service_completed_successfully }
  healthcheck:
    <<: *health
    test: [CMD, curl, -fsS, "http://127.0.0.1:8081/ready"]

x-taskmanager: &taskmanager
  <<: *container
  # Jobs run as the task manager's user.
  command:
    - sh
    - -ec
    - exec tidemill-taskmanager --config /etc/tidemill/tidemill.toml -D security.trust-own-user=false -D taskmanager.zone=$$ZONE
  restart: unless-stopped
  stop_grace_period: 11m
  depends_on:
    init: { condition: service_completed_successfully }
  healthcheck:
    <<: *health
    # The certificate does not name the loopback address.
    test: [CMD, curl, -fsS, --insecure, "https://127.0.0.1:8082/ready"]

x-mounts:
  - &options ./tidemill.toml:/etc/tidemill/tidemill.toml:ro,z
  - &shared shared:/srv/tidemill
  - &all-keys keys:/etc/tidemill/keys:ro
  - &join-token join-token:/etc/tidemill/keys:ro

services:
  # Creates the keys once, and gives the task managers only their join token.
  keys:
    <<: *container
    network_mode: none
    command:
      - sh
      - -ec
      - |
        if [ -s /srv/tidemill/taskmanager.join ]; then exit; fi
        tidemill security prepare /etc/tidemill/keys --coordinators c1:6123,c2:6123,c3:6123
        cp /etc/tidemill/keys/taskmanager.join /srv/tidemill
    volumes: ["keys:/etc/tidemill/keys", "join-token:/srv/tidemill"]

  c1:
    <<: *coordinator
    hostname: c1
    environment: { ZONE: a }
    ports: ["127.0.0.1:6123:6123", "127.0.0.1:8081:8081"]
    volumes: ["c1:/var/lib/tidemill", *options, *shared, *all-keys]
  c2:
    <<: *coordinator
    hostname: c2
    environment: { ZONE: b }
    ports: ["127.0.0.1:6223:6123", "127.0.0.1:8181:8081"]
    volumes: ["c2:/var/lib/tidemill", *options, *shared, *all-keys]
  c3:
    <<: *coordinator
    hostname: c3
    environment: { ZONE: c }
    ports: ["127.0.0.1:6323:6123", "127.0.0.1:8281:8081"]
    volumes: ["c3:/var/lib/tidemill", *options, *shared, *all-keys]

  # Forms the cluster once, and logs the client in.
  init:
    <<: *container
    depends_on: [c1, c2, c3]
    command:
      - sh
      - -ec
      - |
        if [ -e initialized ]; then exit; fi
        token=/etc/tidemill/keys/admin.token
        has_leader() { for host in c1 c2 c3; do curl -fsk -m 5 -o /dev/null https://$$host:8081/ready && return; done; }
        until has_leader || TIDEMILL_TOKEN=$$(cat $$token) timeout 30 tidemill cluster init >/dev/null; do sleep 2; done
        # The task managers must start even if that token was reset.
        if tidemill login $$token; then touch initialized; fi
    volumes: ["client:/var/lib/tidemill", *all-keys]

  w1:
    <<: *taskmanager
    hostname: w1
    environment: { ZONE: a }
    volumes: ["w1:/var/lib/tidemill", *options, *shared, *join-token]
  w2:
    <<: *taskmanager
    hostname: w2
    environment: { ZONE: b }
    volumes: ["w2:/var/lib/tidemill", *options, *shared, *join-token]
  w3:
    <<: *taskmanager
    hostname: w3
    environment: { ZONE: c }
    volumes: ["w3:/var/lib/tidemill", *options, *shared, *join-token]

  # For `docker compose run`: the command line, as the administrator.
  client:
    <<: *container
    profiles: [client]
    volumes: ["client:/var/lib/tidemill", *shared]

volumes:
  keys:
  join-token:
  c1:
  c2:
  c3:
  w1:
  w2:
  w3:
  client:
  shared:
