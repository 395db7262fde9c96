# resilver: every key with its default. Only cluster.name and cluster.join have
# none and must be given. Whatever is left out keeps its default; an unknown
# key is an error. Check a file with: resilver check-config FILE
#
# Durations are written as 90s, 2m or 168h; sizes as 10GiB, 500MB or 4096 (bytes).
# Passwords and keys stand in files of mode 0600, never in here.

node:
  name: ""                      # this node's name in the cluster and in its certificate; empty: the host's name
  zone: ""                      # where it stands; donors of the same zone are preferred
  donor: true                   # others may copy from this node
  rebuild: true                 # this node may be rebuilt at all
  candidate: auto               # a switch or a failover may make this node the primary | never
  priority: 0                   # among equally safe replicas, the highest is promoted
  on_role: []                   # a program and its arguments, run when this node becomes the primary or ceases to be, with primary or replica as its last one: docs/failover.md
  on_role_timeout: 30s          # after which it is killed, and run again later

cluster:
  name: orders                  # required; the same on every node
  join: [db1:7373, db2:7373, db3:7373]  # required; gossip addresses, host:port, at which this sidecar looks for the others when it starts; a new cluster waits for all that are named
  bind: 0.0.0.0                 # IP address to listen on for gossip and peers
  advertise: ""                 # IP address that the others dial; empty: bind, or node.name where bind is 0.0.0.0
  gossip_port: 7373             # tcp and udp port: who is there, and how every node is
  peer_port: 7374               # tcp port, TLS 1.3: raft, and copying from a donor
  gossip_key_file: ""           # secret keyring of the gossip, from `resilver certs init`; needed off loopback
  tls:                          # all three from `resilver certs init` and `certs issue`; always needed
    ca: ""                      # PEM file of the cluster's certificate authority
    cert: ""                    # PEM file of this node's certificate; it names node.name
    key: ""                     # PEM file of its private key; secret

lease:
  ttl: 2m                       # how long the right to rebuild outlives its holder while it copies; at least 4s
  critical_max: 15m             # how long a rebuild may be between stopping the old server and a working new one, until an operator is called

mysql:
  socket: /run/mysqld/mysqld.sock  # unix socket of the server that this sidecar cares for
  user: resilver                # its account there, as `resilver grants` makes it
  password_file: ""             # secret; empty: auth_socket lets the sidecar's system user in without a password
  service:                      # how mysqld is stopped and started
    kind: systemd               # systemd: the unit below | supervise: `resilver supervise -- mysqld ...` runs it | command: the three below
    unit: mysql.service         # systemd: the server's unit, by its name or an alias; mariadb.service and mysqld.service are usual, too
    start: []                   # command: program and arguments, no shell; returns when mysqld was started; not called while status says that it runs
    stop: []                    # command: returns when mysqld has ended
    status: []                  # command: exit code 0 where mysqld runs, 3 where it does not
  replication:                  # the account for replicating, where the server has none stored, is a dead MySQL, or is empty (`rebuild --provision`)
    user: ""                    # empty: the one that is stored
    password_file: ""           # secret

probe:
  interval: 1s                  # how often the server is looked at
  timeout: 900ms                # after which one look counts as unanswered; shorter than interval

policy:
  mode: heal                    # heal | observe: say what would be done, and do nothing
  broken_for: 60s               # how long a fault that only a rebuild cures must last
  cooldown: 10m                 # after a rebuild of this node; doubles with each failure
  budget:
    node_per_day: 2             # attempts to heal one node in 24 hours; what the system has ended is none
    cluster_per_hour: 3         # the same for all nodes, in one hour
  keep_serving: 1               # healthy nodes, the primary included, that must remain
  max_bytes: ""                 # size of data above which an operator has to ask; empty: no limit
  systemic_window: 10m          # the same kind of fault on several nodes within this time is a cause upstream: nothing is rebuilt
  errant: refuse                # refuse: transactions that only the broken node has are left to an operator | archive: they are kept beside the old datadir, ready to be replayed
  errant_confirm: 10s           # how long a difference in GTIDs must last until it counts; at most 1m
  former_primary: leave         # leave: one that comes back and accepts writes beside the present primary is only named | close: it is closed to writers, unless it is being promoted again; `resilver setup` writes close
  follow: auto                  # a former primary that is closed, or a replica whose source is gone, follows the present primary after broken_for | never: `status` names the command
  open_primary: never           # auto: a primary that was started read-only is opened once a majority has confirmed it | never: only one that `resilver switch` has made; `resilver setup` writes auto
  failover: never               # auto: a replica takes a dead primary's place, and a primary without a majority of the sidecars is closed: docs/failover.md | never: that is yours, or another tool's
  failover_after: 10s           # from the primary's last sign of life to the opening of the next; at least 5s
  drill: ""                     # when a rebuild is rehearsed without touching the replica, as CRON_TZ=Europe/Berlin 30 3 * * 0 (cron; UTC without a zone); empty: never
  errors: {}                    # other cures for replication errors by number, as {3100: wait, 1950: rebuild}: wait | restart-threads | refetch | rebuild; docs/errors.md lists all

rebuild:
  methods: [auto]               # auto | clone | mariabackup | xtrabackup, in order of preference; auto: whichever fits
  staging_dir: ""               # where the copy is made, on the datadir's file system; empty: beside it, DATADIR.resilver, or DATADIR/.resilver where it is a mount point, which has no other place
  min_free: 5%                  # share or size of the file system that stays free while copying
  old_server: kill              # kill | shutdown: how the old server ends, once the copy is rehearsed; kill is shorter and its datadir is kept
  server_uuid: keep             # keep: the rebuilt server has the one that this node had, unless transactions under it were archived | new: always another; MariaDB has none
  preserve: [mysqld-auto.cnf, mysql_upgrade_info, mariadb_upgrade_info, "debian-*.flag", "*.pem"]  # files in the old datadir that the new one gets: plain ones of at most 1 MiB; none that hold data or logs
  deadlines: {}                 # longest time of a step by its name, as {rehearse: 5m}; a step that is not named keeps its own; swap and settle have none; start at least 30s, stop, attach and verify 10s
  stall_timeout: 2m             # how long a copy may make no progress; at least 10s
  mariabackup:                  # MariaDB: how mariadb-backup is run here, as the donor and to prepare a copy
    parallel: 2                 # threads; a recipient may ask for fewer
    use_memory: 1GiB            # size that a preparation may use
    args: []                    # long options added last, as --throttle=100; none that change what the backup is
  xtrabackup:                   # MySQL and Percona Server: the same for Percona XtraBackup
    parallel: 2                 # threads; a recipient may ask for fewer
    use_memory: 1GiB            # size that a preparation may use
    args: []                    # long options added last, as --throttle=100; none that change what the backup is

repair:                         # where a replica has stopped at a row that is missing, or there already, an automatic rebuild by `methods: [auto]` first replaces the rows that differ, and copies nothing if that is enough
  max_rows: 100000              # how many rows may be removed, or written, before all is copied; 0: always copy

scan:                           # running replicas are compared with the primary, row by row, and rows that one of them alone has otherwise are repaired
  every: 168h                   # in which each table is compared once; 0s: only by `resilver scan`
  max_rate: ""                  # size per second, as 100MiB, of the tables that the primary reads for it; empty: no limit

verify:
  checksum: "off"               # off | sample | full: how much of a copy is compared with the primary before it goes live; it needs SELECT on all tables (resilver grants)
  sample: 1m                    # how long sample looks into other tables than that of the fault
  max_lag: 10s                  # a replica further behind is lagging, not healthy; a rebuilt one has caught up below it; a comparison waits for others
  stall: 5m                     # how long a rebuilt replica may make no progress; at least 10s, shorter than lease.critical_max
  census: 15m                   # how often a running replica is asked whether it has all tables, indexes and routines of the primary; 0s: never
  primary_only: []              # schemas and tables (shop.scratch) that the primary has for itself alone, on purpose: no replica need have them
  exclude: [percona]            # schemas and tables whose rows differ on purpose, as those of pt-table-checksum: they are not compared, nor repaired for it; with * and ?, as reports.tmp_*

donor:
  primary: last-resort          # never | last-resort | allowed: whether to copy from the primary; last-resort: only where no replica is fit
  max_lag: 30s                  # a replica further behind is no donor
  max_rate: ""                  # size per second, as 100MiB, that this node sends as a donor; empty: no limit
  os_user: resilver-donor       # system user that dials mysqld's socket for a copy; it has one account with BACKUP_ADMIN only

quarantine:
  keep: 168h                    # how long an old datadir is kept after a rebuild; the newest, to which `resilver rollback` goes back, stays, however old
  keep_last: true               # false: the newest goes, too, once the node has been healthy for a whole day, unless it may be the only place of some data
  min_free: 10%                 # share or size of the file system below which the oldest go earlier; the newest stays

backup:
  dirs: []                      # directories that `resilver backup --to` may leave copies in, and below; empty: nowhere

admin:
  socket: /run/resilver/resilver.sock  # unix socket of the command line
  readers: []                   # users, and groups as %group, that may look; writers and the sidecar's own user may anyway
  writers: [root]               # users, and groups as %group, that may act; root and the sidecar's own user may anyway

http:
  listen: 127.0.0.1:7375        # host:port of metrics, health checks and the status page; empty: none
  web_config: ""                # TLS and passwords for it, a web configuration of the Prometheus exporter toolkit; the page needs one off loopback

log:
  level: info                   # debug | info | warn | error
  format: text                  # text | json, to stderr

state_dir: /var/lib/resilver    # raft's log, the journal of a rebuild, the last known role
