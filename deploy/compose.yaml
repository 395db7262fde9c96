# Three databases that replicate, each with its sidecar: see docs/containers.md.
#   make image BASE=mariadb:11.8       # the image; the first time also .env, and the two secrets below
#   docker compose --file deploy/compose.yaml up --detach
x-node: &node
  image: ${RESILVER_IMAGE:-resilver-database}
  restart: unless-stopped
  stop_grace_period: 1m          # a server with much to write down needs more than 10 s
  read_only: true
  tmpfs: [/run]
  secrets: [cluster, root]
  ports: ["127.0.0.1::7376"]     # the status page, for this machine alone, at a free port: `port db1 7376` says which
  environment:
    RESILVER_CLUSTER_NAME: orders
    RESILVER_CLUSTER_JOIN: db1:7373,db2:7373,db3:7373
    RESILVER_POLICY_FAILOVER:                     # as .env has it: an image from before there was this key ends on it
    RESILVER_PAGE_PORT: 7376
    RESILVER_SECRET_FILE: /run/secrets/cluster
    MYSQL_ROOT_PASSWORD_FILE: /run/secrets/root   # of the first start, as all that the image knows

# What the image itself has in the datadir is left there: each node would have it for its own.
x-data: &data {type: volume, target: /var/lib/mysql, volume: {nocopy: true}}

# /tmp is on disk, as large sorts go there.
services:
  db1:
    <<: *node
    hostname: db1                # the node's name, and where the others reach it
    volumes: [{<<: *data, source: db1}, db1-state:/var/lib/resilver, /tmp]
  db2:
    <<: *node
    hostname: db2
    volumes: [{<<: *data, source: db2}, db2-state:/var/lib/resilver, /tmp]
  db3:
    <<: *node
    hostname: db3
    volumes: [{<<: *data, source: db3}, db3-state:/var/lib/resilver, /tmp]
  # primary:3306 is whichever node takes writes. It runs where it is named: `up --detach primary`.
  primary:
    profiles: [primary]
    image: ${HAPROXY_IMAGE:-haproxy:lts}
    command: [haproxy, -f, /etc/primary.cfg]
    restart: unless-stopped
    volumes: ["./container/haproxy.cfg:/etc/primary.cfg:ro"]

volumes: {db1: , db1-state: , db2: , db2-state: , db3: , db3-state: }

# Of mode 400: what mysqld can read, accounts with the right FILE can.
secrets:
  cluster: {file: secrets/cluster}
  root: {file: secrets/root}
