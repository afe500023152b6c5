# Three stores on one machine. In this folder:
#
#   docker compose run --rm store-1 init    # once: founds the cluster
#   docker compose up --detach
#   docker compose exec store-1 pinion cluster --timeout 60s status --wait --stores 3
#
# No start founds a cluster by itself: a store that has lost its volume would found a second one.

name: pinion

x-store: &store
  build:
    context: ../..
    dockerfile: packaging/docker/Dockerfile
  environment:
    # The stores have no certificates, so their ports are published to this machine alone.
    PINION_INSECURE: "true"
    PINION_JOIN: store-1:20160,store-2:20160,store-3:20160
    PINION_CORES: "1"
    PINION_CPUS: none
    PINION_MEMORY: 512M
  restart: unless-stopped
  stop_grace_period: 1m
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # Docker's default profile refuses io_uring. Without this line the stores use portable I/O.
    - seccomp=./seccomp.json
  # There is no `ulimits`: an engine without root may not raise `memlock`, and would start nothing.
  # The usual 8 MiB are enough for io_uring. Below 512 KiB the stores use portable I/O.

services:
  store-1:
    <<: *store
    command: server --advertise store-1
    ports: ["127.0.0.1:20160:20160"]
    volumes: ["store-1:/var/lib/pinion"]
  store-2:
    <<: *store
    command: server --advertise store-2
    ports: ["127.0.0.1:20161:20160"]
    volumes: ["store-2:/var/lib/pinion"]
  store-3:
    <<: *store
    command: server --advertise store-3
    ports: ["127.0.0.1:20162:20160"]
    volumes: ["store-3:/var/lib/pinion"]

volumes:
  store-1:
  store-2:
  store-3:
