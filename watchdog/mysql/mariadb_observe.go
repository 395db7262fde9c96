package mysql

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// mariadbIdentity derives a substitute for server_uuid, which MariaDB lacks, from a server_id. It is empty for 0.
//
// A server_id is unique within a cluster. A source and its replica report each other's server_id, so it shows which
// server replicates from which. Unlike a UUID it can be changed at run time, and it comes from the option file, so a
// clone does not get a new one.
func mariadbIdentity(serverID int) string {
	if serverID == 0 {
		return ""
	}
	return "server-id:" + strconv.Itoa(serverID)
}

// observers returns the steps of a probe, in order. They read the server's own state, its sources, and the replicas
// that are connected to it.
func (d mariaDB) observers() []observer {
	return []observer{d.observeServer, d.observeSources, d.observeAttached}
}

// mariadbServerQuery returns the query that reads a probe's global variables and status values in one row. byStatement
// is the SQL expression for whether a statement has set read_only. wsrep_on is read from a table because not every
// build has it. The status values are cut to 32 characters, because wider columns would make the server store the
// subquery's result on disk.
func mariadbServerQuery(byStatement string) string {
	return `SELECT @@GLOBAL.server_id AS server_id, @@GLOBAL.datadir AS datadir,
		@@GLOBAL.report_host AS report_host, @@GLOBAL.report_port AS report_port,
		@@GLOBAL.bind_address AS bind_address, @@GLOBAL.hostname AS hostname, @@GLOBAL.port AS port,
		@@GLOBAL.read_only AS read_only, @@GLOBAL.log_bin AS log_bin, @@GLOBAL.binlog_format AS log_format,
		@@GLOBAL.log_slave_updates AS log_updates, ` + mariadbPositions + `,
		@@GLOBAL.rpl_semi_sync_master_enabled AS semi_sync, @@GLOBAL.gtid_domain_id AS own_domain,
		@@GLOBAL.rpl_semi_sync_master_wait_no_slave AS waits_alone, @@GLOBAL.rpl_semi_sync_slave_enabled AS replica_side,
		(SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_VARIABLES WHERE VARIABLE_NAME = 'WSREP_ON') AS galera,
		` + byStatement + ` AS by_statement,
		@@GLOBAL.max_connections AS most, clients, waits, waiting, through, unacknowledged, acknowledges, uptime, connected, load_status, load_incomplete
		FROM (SELECT MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_MASTER_CLIENTS', LEFT(VARIABLE_VALUE, 32), NULL)) AS clients,
			MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_MASTER_STATUS', LEFT(VARIABLE_VALUE, 32), NULL)) AS waits,
			MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_MASTER_WAIT_SESSIONS', LEFT(VARIABLE_VALUE, 32), NULL)) AS waiting,
			MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_MASTER_YES_TX', LEFT(VARIABLE_VALUE, 32), NULL)) AS through,
			MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_MASTER_NO_TX', LEFT(VARIABLE_VALUE, 32), NULL)) AS unacknowledged,
			MAX(IF(VARIABLE_NAME = 'RPL_SEMI_SYNC_SLAVE_STATUS', LEFT(VARIABLE_VALUE, 32), NULL)) AS acknowledges,
			MAX(IF(VARIABLE_NAME = 'INNODB_BUFFER_POOL_LOAD_STATUS', LEFT(VARIABLE_VALUE, 32), NULL)) AS load_status,
			MAX(IF(VARIABLE_NAME = 'INNODB_BUFFER_POOL_LOAD_INCOMPLETE', LEFT(VARIABLE_VALUE, 32), NULL)) AS load_incomplete,
			MAX(IF(VARIABLE_NAME = 'UPTIME', LEFT(VARIABLE_VALUE, 32), NULL)) AS uptime,
			MAX(IF(VARIABLE_NAME = 'THREADS_CONNECTED', LEFT(VARIABLE_VALUE, 32), NULL)) AS connected FROM information_schema.GLOBAL_STATUS
			WHERE VARIABLE_NAME IN ('RPL_SEMI_SYNC_MASTER_CLIENTS', 'RPL_SEMI_SYNC_MASTER_STATUS', 'RPL_SEMI_SYNC_MASTER_WAIT_SESSIONS', 'RPL_SEMI_SYNC_MASTER_YES_TX',
				'RPL_SEMI_SYNC_MASTER_NO_TX', 'RPL_SEMI_SYNC_SLAVE_STATUS', 'UPTIME', 'THREADS_CONNECTED',
				'INNODB_BUFFER_POOL_LOAD_STATUS', 'INNODB_BUFFER_POOL_LOAD_INCOMPLETE')) AS status`
}

// observeServer reads the server's variables, status and GTID sets into obs.
func (d mariaDB) observeServer(ctx context.Context, ss *session, obs *state.Observation) error {
	const what = "read variables and status"
	// The query also reads the origin of read_only: a statement or an option file. That part needs the disk, so the
	// query may have to be repeated without it.
	origin := ss.server.origin
	r, originErr := origin.query(ctx, ss, what, mariadbServerQuery(mariadbSyntax.readOnlySetBySQL))
	err := originErr
	if shouldRetryWithoutDiskAccess(originErr) {
		r, err = ss.queryRow(ctx, what, mariadbServerQuery("FALSE"))
	}
	if err != nil {
		return err
	}

	fillMariaDBObservation(obs, r)
	logged, replicated := r.mariadbGTIDs("state"), r.mariadbGTIDs("pos")
	if r.isNull("uptime") {
		r.fail(errors.New("no uptime in the result"))
	}
	if r.err() != nil {
		return r.err()
	}

	// Determine whether read_only was set by a statement or comes from the option files.
	byStatement := r.yes("by_statement")
	if originErr != nil {
		var known bool
		byStatement, known = origin.recall(obs)
		if err := tolerateRefusal(obs, state.ValueReadOnlyOrigin, originErr); err != nil && !known {
			return err
		}
	}
	// If neither the server nor an earlier probe can tell, byStatement is stored as false. A later change of read_only
	// is still noticed.
	origin.remember(obs, byStatement)
	obs.MadeWritable = byStatement && !obs.ReadOnly
	obs.MadeReadOnly = byStatement && obs.ReadOnly

	obs.Executed = logged.Union(replicated).String()
	obs.Replicated = replicated.String()
	obs.Purged, err = d.computePurged(ctx, ss, logged, replicated, obs.LogBin)
	if log := ss.server.oldestLog.Load(); log != nil && err == nil && obs.LogBin {
		obs.OldestUsableLog = *log
	}
	return tolerateRefusal(obs, state.ValuePurged, err)
}

// fillMariaDBObservation copies the settings and counters from r, the result of mariadbServerQuery, to obs. The caller
// fills in the GTID sets and how read_only was set.
func fillMariaDBObservation(obs *state.Observation, r *row) {
	serverID := r.int("server_id")
	obs.ServerID = uint32(serverID)
	obs.ServerUUID = mariadbIdentity(serverID)
	obs.Datadir = r.text("datadir")
	obs.Address = advertisedAddress(r)
	obs.GroupMember = r.yes("galera")
	obs.Domain = r.text("own_domain")
	obs.BindAddress = r.text("bind_address")
	obs.Connections = r.int("connected")
	obs.MaxConnections = r.int("most")

	obs.LogBin = r.yes("log_bin")
	obs.LogUpdates = r.yes("log_updates")
	obs.LogFormat = r.text("log_format")
	obs.ReadOnly = r.readOnly("read_only")
	obs.SuperReadOnly = r.readOnly("read_only") // MariaDB has no super_read_only

	semiSyncOn := r.yes("semi_sync")
	obs.SemiSync = state.SemiSync{
		On:              semiSyncOn,
		FellBackToAsync: semiSyncOn && !r.yes("waits"),
		Clients:         r.int("clients"),
		RequiredAcks:    1, // MariaDB never waits for more than one acknowledgement
		Waiting:         r.int("waiting"),
		Acknowledged:    r.int("through"),
		Replica:         r.yes("acknowledges"),
		SkipsWait:       !r.yes("waits_alone"),
		ReplicaEnabled:  r.yes("replica_side"),
		SourceVariable:  "rpl_semi_sync_master_enabled",
		ReplicaVariable: "rpl_semi_sync_slave_enabled",
		Unacknowledged:  r.int("unacknowledged"),
	}

	obs.StartedAt = obs.At.Add(-r.uptime("uptime")).Truncate(time.Second)
	obs.LoadingBufferPool = isLoadingBufferPool(r.text("load_status"), r.yes("load_incomplete"))
}

// observeSources adds the status of every replication connection to obs.Sources. An empty list can be trusted: if the
// account lacked SLAVE MONITOR, the query would fail instead.
func (d mariaDB) observeSources(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}

	for _, r := range rows {
		source := parseSourceStatus(r)
		source.AutoPosition = r.text("Using_Gtid") != "No"
		source.Filters = mariadbFilterLine(r)

		serverID := r.int("Source_Server_Id")
		contacted := hasContactedSource(&source, r.text("Source_Log_File"))
		source.UUID = ss.server.verified.identity(source.Channel+"|"+source.Address(), serverID, contacted)

		received, applied := r.mariadbGTIDs("Gtid_IO_Pos"), r.mariadbGTIDs("Gtid_Replica_Pos")
		source.Retrieved = received.String()
		if source.Applier.Errno != 0 {
			source.Applier.GTID = nextGTIDToApply(applied, received)
		}
		obs.Sources = append(obs.Sources, source)
	}
	return errors.Join(d.observeFailedStart(ctx, ss, obs, rows), rows.err())
}

// hasContactedSource reports whether MariaDB's I/O thread has talked to the source that is configured now. That is so
// if the thread is running, because it reports "Yes" only after asking for the source's server_id. It is also so if the
// thread has failed with an error that occurs only after connecting.
//
// Such an error survives CHANGE MASTER, so it could come from a previous source. The error therefore counts only if
// CHANGE MASTER cannot have run since. CHANGE MASTER needs a stopped SQL thread and clears sourceLogFile. So the SQL
// thread must be running, or sourceLogFile must be set.
func hasContactedSource(source *state.SourceStatus, sourceLogFile string) bool {
	switch source.Receiver.Errno {
	case 1236, 1593, 1595, 1597: // errors that occur after connecting
		return sourceLogFile != "" || source.Applier.Running == state.ThreadRunning
	}
	return source.Receiver.Running == state.ThreadRunning
}

// verifiedSource remembers which server answered at a source's address. After CHANGE MASTER, MariaDB keeps showing the
// server_id of the previous source (tested on 10.11). The id is therefore trusted only once the receiver has contacted
// the new one.
type verifiedSource struct {
	mu       sync.Mutex
	source   string // the connection's name and the source's address
	serverID int
}

// identity returns a substitute for the server_uuid of a MariaDB source, derived from serverID. serverID comes from the
// replica status, where it may be left over from a previous source. The result is therefore "" until one call for the
// same source and serverID has passed contacted = true. That value means that the I/O thread has talked to the source.
func (v *verifiedSource) identity(source string, serverID int, contacted bool) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if contacted {
		v.source, v.serverID = source, serverID
	}
	if v.source != source || v.serverID != serverID {
		return ""
	}
	return mariadbIdentity(serverID)
}

// nextGTIDToApply infers the GTID of the transaction on which the applier has stopped, which MariaDB does not report.
// The received set must be ahead of the applied set for exactly one pair of domain and server_id. The result is then
// that pair's last applied GTID plus one. It is "" if the sets differ in another way, or if the pair has no applied
// GTID.
func nextGTIDToApply(applied, received gtidset.Set) string {
	ahead := received.Subtract(applied).MariaDB()
	if len(ahead) != 1 {
		return ""
	}

	gtid := ahead[0]
	last, found := applied.LastOf(gtid.Domain, gtid.ServerID)
	if !found {
		return ""
	}
	gtid.Sequence = last + 1
	return gtid.String()
}

// mariadbFilterLine returns one line of text that lists all replication filters in a row of MariaDB's replica status.
// Before 10.11 the status lacks Replicate_Rewrite_DB, so a replica with only that filter seems unfiltered.
func mariadbFilterLine(r *row) string {
	if _, ok := r.cells["Replicate_Rewrite_DB"]; ok {
		return formatFilters(r, append([]string{"Replicate_Rewrite_DB"}, idColumns...)...)
	}
	return formatFilters(r, idColumns...)
}

// observeAttached adds the replicas that are connected to this server to obs. An empty list can be trusted: if the
// account lacked REPLICATION MASTER ADMIN, the query would fail instead.
func (mariaDB) observeAttached(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.query(ctx, "read attached replicas", "SHOW SLAVE HOSTS")
	if err != nil {
		return err
	}
	for _, r := range rows {
		id := r.int("Server_id")
		addAttached(obs, mariadbIdentity(id), id, r.text("Host"))
	}
	return rows.err()
}
