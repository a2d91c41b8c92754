# Three Whisp nodes on one machine; see docs/operate/run-in-docker.md. In this directory:
#
#   (umask 077 && echo "WHISP_TOKEN=$(openssl rand -hex 32)" >.env)
#   docker compose up --wait

name: whisp

x-environment: &environment
  WHISP_TOKEN: ${WHISP_TOKEN:?put a random secret of at least 16 characters in .env, as shown in compose.yaml}
  WHISP_CLUSTER_ADDR: 0.0.0.0:7233
  WHISP_JOIN: node1:7233,node2:7233,node3:7233
  WHISP_BOOTSTRAP_EXPECT: "3"

x-node: &node
  image: ${WHISP_IMAGE:-whisp}
  pull_policy: never
  restart: unless-stopped
  # Longer than drain_timeout, so that running activations finish.
  stop_grace_period: 6m
  healthcheck:
    test: [CMD, whisp, status, --json]
    interval: 5s
    timeout: 10s
    start_period: 2m
  # Actions' memory is only polled, so the container needs a limit above containers.memory plus builds.memory.
  mem_limit: 4g
  pids_limit: 8192
  # The node runs as the image's user, without any capability.
  cap_drop: [ALL]
  read_only: true
  tmpfs: [/tmp]
  security_opt:
    - no-new-privileges:true
    # Docker's defaults forbid the user namespaces and /proc mounts that sandboxes consist of.
    - seccomp=unconfined
    # Ubuntu 24.04 and later need the profile `whisp`; see docs/operate/run-in-docker.md.
    - apparmor=${WHISP_APPARMOR_PROFILE:-unconfined}
    - systempaths=unconfined
  # For the sandboxes' network.
  devices: [/dev/net/tun]

services:
  node1:
    <<: *node
    environment: { <<: *environment, WHISP_NODE_NAME: node1, WHISP_ADVERTISE_ADDR: "node1:7233" }
    ports: ["127.0.0.1:3233:3233", "127.0.0.1:3280:3280"]
    volumes: ["node1:/var/lib/whisp", "./whisp.toml:/etc/whisp.toml:ro"]
  node2:
    <<: *node
    environment: { <<: *environment, WHISP_NODE_NAME: node2, WHISP_ADVERTISE_ADDR: "node2:7233" }
    ports: ["127.0.0.1:3234:3233"]
    volumes: ["node2:/var/lib/whisp", "./whisp.toml:/etc/whisp.toml:ro"]
  node3:
    <<: *node
    environment: { <<: *environment, WHISP_NODE_NAME: node3, WHISP_ADVERTISE_ADDR: "node3:7233" }
    ports: ["127.0.0.1:3235:3233"]
    volumes: ["node3:/var/lib/whisp", "./whisp.toml:/etc/whisp.toml:ro"]

volumes:
  node1:
  node2:
  node3:
