package cli

// The long descriptions that --help and the man pages show, wrapped at 80 columns.

const rootHelp = `resilver is a sidecar that runs beside every mysqld of a MySQL or MariaDB
primary/replica cluster. It heals replicas whose replication is broken, and
performs switchover and automatic failover.

It repairs rows in place if it can, and otherwise rebuilds the replica from a
healthy node. It rebuilds one node at a time, never the primary, and keeps the
old data until the rebuilt node replicates.

Start with "resilver setup" to create a cluster, or "resilver status" to check
one. Most commands talk to the sidecar on the local host.

Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 refused by a
safety check, 4 sidecar unreachable.`

const configHelp = `Show the policy, donor, verify, repair and scan settings: the value on this
node, where it comes from, and which nodes have a different value.

"resilver config set" can set all of them cluster-wide, except donor.os_user. A
value in a node's configuration file overrides the cluster-wide value, unless
"resilver setup" generated that line.`

const modeHelp = `Set policy.mode on all nodes. In heal mode, resilver fixes broken replicas
automatically. In observe mode, it only reports what it would do. Automatic
failover (policy.failover: auto) is active only in heal mode. Managed semi-sync
(policy.semi_sync) continues in both.

Observe mode takes effect immediately. Heal mode takes effect on each node as
soon as "resilver doctor" finds no blocking problem on it.

The setting is stored in the cluster, and resilver.yaml is not rewritten. Run
"resilver config policy.mode" to see the mode in effect.`

const doctorHelp = `Check this node's configuration, certificates, sidecar and state_dir, and mysqld
with its accounts and systemd unit. Check the ports, clocks and server options
of all nodes, and whether the safety checks would allow this node to be healed
if it broke now. Nothing is changed.

The exit code is 1 if a problem prevents healing this node. It is 0 if there is
no such problem, or if it will clear without your help.`

const eventsHelp = `Show the state changes, decisions and actions of all nodes, oldest first, one
event per line. With -o json, print one JSON object per line.`

const finishHelp = `Complete or undo a datadir swap that was interrupted, for example by a reboot.
Run it before mysqld starts, as resilver-finish.service does.

Exit code 0 means that no swap is pending; "resilver start-guard" then decides
whether mysqld may start. Exit code 1 means that the swap cannot be finished, or
that a running sidecar is about to finish it.`

const installHelp = `Install the sidecar for the mysqld on this host, from the bundle that
"resilver setup" created for this node. Without a bundle, upgrade an existing
installation to this binary. Run it as root.

The command inspects the running server and prints each change that it makes. It
is safe to run again, and never overrides a server option that you have set. On
an installed node, it refuses a bundle from another CA.

A bundle from "resilver setup --primary" also sets up replication. Install such
bundles in any order: the command never waits for another node. It restarts an
empty server, and the sidecar provisions it once the primary is writable. An
arbiter's bundle needs no mysqld.

Any other new cluster starts in observe mode and only reports what it would do.
Run "resilver mode heal" on any node to turn on healing for all nodes.`

const waitHelp = `Wait until the sidecars have a quorum, the primary is writable, and this node is
the primary, a healthy replica or an arbiter. The command prints what it is
waiting for to stderr, and changes nothing.

Use it after "resilver install" has run on all nodes of a new cluster.`

const nodeRemoveHelp = `Remove a node from Raft, gossip and the status output. Run this on any other
node. resilver revokes the node's certificates and rotates the gossip key. The
node's data is not touched. In containers, you must also rotate the cluster
secret to revoke access: see "resilver secret --help".

Removing a node requires quorum (a majority of the sidecars). If quorum is
permanently lost, run the command on one surviving node with --majority-lost and
list all lost nodes. The other survivors join it automatically.`

const nodeKeyHelp = `Print the path of the file that contains the current gossip key.

Sidecars distribute a new key automatically. You need this file only to start a
sidecar of an older release after a rotation: use it as that sidecar's
cluster.gossip_key_file.`

const planHelp = `Show this node's diagnosis, the recovery action that resilver would take, the
result of each safety check, and the possible donors. Nothing is changed.

Use it to find out why a replica is not being healed. Each failed check is
followed by a "Fix:" line.`

const rebuildHelp = `Clone a healthy node (the donor), test-start the clone, and swap it with this
node's datadir. The old datadir is kept for "resilver rollback". The command
returns once the rebuild has started or a safety check has refused it. Use
--follow to wait for the result.

With --wipe-first, resilver deletes this node's data before cloning, so no
rollback is possible. This requires two other healthy nodes, a working donor, no
data that exists only on this node, and no data outside the datadir. Check with
"resilver plan --wipe-first". mysqld stays stopped until a clone is in place.
After a failure, resilver retries automatically if policy.mode is heal;
otherwise run "resilver rebuild" again.

With --provision, an empty server becomes a replica of the current primary. It
uses the account in mysql.replication, or that of another replica. The server
must be running and freshly initialized, apart from the accounts from
"resilver grants". It must have no source, no replicas and no errant
transactions, so create the accounts with sql_log_bin=0 or reset the binary log
afterwards. Check with "resilver plan --provision".`

const rejoinHelp = `Make this node a replica of the current primary, using the least disruptive
method. "resilver plan --rejoin" shows which method applies.

If the node has no errant transactions (transactions that the primary lacks),
resilver repoints it, which takes seconds. Otherwise resilver saves them in an
archive and rolls them back first. If they cannot be rolled back, or the primary
has purged binary logs that the node needs, resilver rebuilds the node from a
clone.

resilver does not apply the archived transactions to the primary. Review them,
and replay them with the commands in the archive's manifest.json. With --follow,
the command prints the archive's path; "resilver history ID" also shows it.`

const drillHelp = `Run a test rebuild: clone a healthy node, test-start the clone, and discard it.
This shows whether a rebuild of this replica would work and how long it would
take. The live server keeps running with its data unchanged.

A drill cannot run on the primary, and a real rebuild cancels it. Use
policy.drill to run drills on a schedule.`

const backupHelp = `Clone a healthy node and test-start the clone, as "resilver drill" does, then
save it in backup.store. Run this on a replica. Unlike the backups of
backup.schedule, this one never expires.

With --to, the backup is an uncompressed subdirectory of that directory instead.`

const rollbackHelp = `Swap this node's datadir with the old datadir kept by its last rebuild or
rollback, and start mysqld. The replaced datadir is kept, so a second rollback
undoes the first.

The rollback is refused if it would lose errant transactions or objects that
exist only on this node, or if the primary has purged binary logs that the old
datadir needs.

A rollback opens the circuit breaker: no rebuild starts until you run
"resilver ack".`

const acceptHelp = `Declare NODE the primary and its data authoritative.

A primary can lose transactions: its binary logs are reset, it is restored from
a backup, or a lagging replica is promoted. resilver then stops automatic
rebuilds, because the other nodes may have the only copy of those transactions.

"resilver accept NODE" lists and discards the transactions that other nodes have
at that moment and NODE lacks, including errant ones. Those nodes cannot be
promoted, and are rebuilt one at a time unless they are paused or delayed.
Old datadirs are kept as after any rebuild. To keep another node's data
instead, make that node the primary first and accept it. The command also marks
a primary as trusted if it was promoted in the middle of a row repair.

With --role-only, it only records NODE as the primary. Use this if the sidecars
still consider another node the primary. NODE must already be writable and must
not be replicating.`

const runHelp = `Run the sidecar in the foreground, as resilver.service does. The sidecar
monitors the local mysqld, exchanges status with the other sidecars, and serves
the admin socket that the other commands use. Send SIGHUP to reload the
configuration.`

const scanHelp = `Compare the given tables, or all tables, with the primary by checksum, and show
the progress. Each sidecar also scans slowly in the background (scan.every).

Rows that are missing or different only on this replica are repaired from the
primary, unless policy.mode is observe. Their old values are saved in a file.
Extra rows are deleted only with --remove-surplus. Rows that differ on several
replicas are only reported.

The exit code is 1 if rows still differ or a table could not be compared. Ctrl-C
stops the command but not the scan; use --stop for that.`

const secretEndHelp = `Revoke the old cluster secret. Run this on one node after adding the new secret
to every running node. It returns when the old secret no longer grants access,
after about a minute. A node that is down needs the new secret to join again.`

const setupHelp = `Generate the certificates, keys, passwords and configuration for a cluster. Each
node gets one file, NODE.bundle (mode 0600), to pass to "resilver install" on
that node. Run this once, on any host.

With --primary, resilver also sets up replication on freshly installed servers.
The first primary may hold data. All other servers must be empty: their data is
never overwritten. With --ssh, the command then inspects all nodes, lists every
problem and planned restart before it changes anything, and returns when the
cluster replicates. After an interruption, run the same command again.

A cluster needs three votes. With two database servers, add an --arbiter.

With --virtual-ip, the writable primary holds an extra address for applications.
To add, change or remove it later, use the flag together with --renew.

With --webhook-file, all nodes post notifications to the URL in that file, also
nodes that are added later. Change or remove it with --renew too.

The --backup flags configure backups on all data nodes, also those that are
added later. With --renew, they change an existing cluster. A flag that you omit
leaves its setting unchanged.

The CA key is stored in the directory CLUSTER.ca. Keep it: you need it to add
nodes and to renew certificates. If it is lost, --replace-ca gives the running
cluster a new CA without downtime.`

const fenceHelp = `Prevent split brain if the primary's sidecar crashes or hangs: renew the primary
lease in its place, or fence the primary if the lease cannot be renewed. This
process is idle until the sidecar has acquired the primary lease.

Automatic failover (policy.failover: auto) requires this process on the primary.
resilver-fence.service runs it, and "resilver supervise" has it built in.`

const proxysqlHelp = `Keep one ProxySQL's hostgroups in line with the cluster. Run one process for
each ProxySQL and cluster, as resilver-proxysql.service does.

The command polls the sidecars' health checks and sets the status of this
cluster's servers through ProxySQL's admin interface. It keeps the primary in
the writer hostgroup and healthy replicas in the reader hostgroup. Before a
switchover it drains the primary, so that clients wait instead of failing.

It keeps no state, and changes nothing while it cannot reach any sidecar. See
docs/proxysql.md for the configuration and the ProxySQL settings.`

const switchHelp = `Perform a switchover: set the primary read-only, wait for NODE to catch up, make
NODE writable, and repoint the other nodes to it. Without NODE, resilver chooses
the best replica. Semi-sync settings and scheduled events move to the new
primary. Clients are disconnected once. No acknowledged write is lost.

Run it on any data node. If a step fails before the cluster has recorded NODE as
the primary, the old primary becomes writable again. After that point, resilver
completes the switchover automatically.

Use --force if the primary cannot be set read-only, as with a long write or a
full or hung disk. resilver then ends its client sessions, and kills mysqld if
that does not help within 5 s. It loses no acknowledged write without --lose.

With policy.failover: auto, this command also performs a manual failover if the
primary is dead and automatic failover is blocked. Without semi-sync, the new
primary then lacks any transactions that the dead primary had not sent.`

const openHelp = `Make the primary writable after it was set read-only manually. Run this on the
primary. It is not needed after a restart: the sidecar makes the primary
writable once a quorum of sidecars confirms its role.

Use --no-majority only if quorum cannot be restored. First make sure that no
other node was promoted, or both will accept writes (split brain).`

const uninstallHelp = `Remove the sidecar from this node. mysqld keeps running, and can be restarted at
any point. The command refuses to run during an unfinished rebuild, or on a
primary whose semi-sync is managed (policy.semi_sync).

If this node holds the virtual IP, the command warns you and removes the address.

Old datadirs, configuration and state are kept and listed, unless you use
--purge.`
