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

// mariadbIdentity stands in for the server_uuid that MariaDB does not have. Within a
// cluster server_id must be unique in any case, a replica knows that of its
// source and a source those of its replicas, so that it serves to find one by
// the other. But an operator can change it at run time, and a copy has none of its
// own: it comes from the option file.
func mariadbIdentity(serverID int) string {
	if serverID == 0 {
		return ""
	}
	return "server-id:" + strconv.Itoa(serverID)
}

func (d mariaDB) observers() []observer {
	return []observer{d.observeServer, d.observeSources, d.observeAttached}
}

// mariadbServerQuery reads variables and status at once. wsrep_on is not there in every build. The values are
// shortened because wide ones would put the derived table on disk.
func mariadbServerQuery(byStatement string) string {
	return `SELECT @@GLOBAL.server_id AS server_id, @@GLOBAL.datadir AS datadir,
		@@GLOBAL.report_host AS report_host, @@GLOBAL.report_port AS report_port,
		@@GLOBAL.bind_address AS bind_address, @@GLOBAL.hostname AS hostname, @@GLOBAL.port AS port,
		@@GLOBAL.read_only AS read_only, @@GLOBAL.log_bin AS log_bin, @@GLOBAL.binlog_format AS log_format,
		@@GLOBAL.log_slave_updates AS log_updates, @@GLOBAL.gtid_binlog_state AS state, @@GLOBAL.gtid_slave_pos AS pos,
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

func (d mariaDB) observeServer(ctx context.Context, ss *session, obs *state.Observation) error {
	const what = "read variables and status"
	origin := ss.s.origin
	r, originErr := origin.query(ctx, ss, what, mariadbServerQuery(mariadbSyntax.readOnlySetBySQL))
	err := originErr
	if canProbeWithoutOrigin(originErr) {
		r, err = ss.one(ctx, what, mariadbServerQuery("FALSE"))
	}
	if err != nil {
		return err
	}

	id := r.int("server_id")
	obs.ServerID, obs.ServerUUID, obs.Datadir = uint32(id), mariadbIdentity(id), r.text("datadir")
	obs.Address, obs.GroupMember, obs.Domain = address(r), r.yes("galera"), r.text("own_domain")
	obs.BindAddress = r.text("bind_address")
	obs.Connections, obs.MaxConnections = int(r.int("connected")), int(r.int("most"))
	obs.LogBin, obs.LogUpdates, obs.LogFormat = r.yes("log_bin"), r.yes("log_updates"), r.text("log_format")
	obs.ReadOnly, obs.SuperReadOnly = r.readOnly("read_only"), r.readOnly("read_only")
	// One acknowledgement is all that a source here ever waits for.
	on := r.yes("semi_sync")
	obs.SemiSync = state.SemiSync{On: on, FellBackToAsync: on && !r.yes("waits"), Clients: r.int("clients"), RequiredAcks: 1, Waiting: r.int("waiting"), Acknowledged: r.int("through"),
		Replica: r.yes("acknowledges"), SkipsWait: !r.yes("waits_alone"), ReplicaEnabled: r.yes("replica_side"),
		SourceVariable: "rpl_semi_sync_master_enabled", ReplicaVariable: "rpl_semi_sync_slave_enabled"}
	obs.SemiSync.Unacknowledged = r.int("unacknowledged")
	obs.StartedAt = obs.At.Add(-time.Duration(r.int("uptime")) * time.Second).Truncate(time.Second)
	obs.LoadingBufferPool = isLoadingBufferPool(r.text("load_status"), r.yes("load_incomplete"))
	logged, replicated := r.mariadbGTIDs("state"), r.mariadbGTIDs("pos")
	if r.null("uptime") {
		r.fail(errors.New("no uptime in the result"))
	}
	if r.err() != nil {
		return r.err()
	}

	byStatement, known := r.yes("by_statement"), originErr == nil
	if !known {
		byStatement, known = origin.recall(obs)
		if err := optional(obs, state.ValueReadOnlyOrigin, originErr); err != nil && !known {
			return err
		}
	}
	origin.remember(obs, byStatement) // if it is unknown, the option files are assumed; later changes are still noticed
	obs.MadeWritable = byStatement && !obs.ReadOnly
	obs.MadeReadOnly = byStatement && obs.ReadOnly

	obs.Executed, obs.Replicated = logged.Union(replicated).String(), replicated.String()
	obs.Purged, err = d.computePurged(ctx, ss, logged, replicated, obs.LogBin)
	if log := ss.s.oldestLog.Load(); log != nil && err == nil && obs.LogBin {
		obs.OldestUsableLog = *log
	}
	return optional(obs, state.ValuePurged, err)
}

// observeSources reads every connection. It is refused without SLAVE MONITOR,
// so an empty answer means that there is none.
func (d mariaDB) observeSources(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.status(ctx)
	if err != nil {
		return err
	}
	for _, r := range rows {
		src := sourceStatus(r)
		src.AutoPosition, src.Filters = r.text("Using_Gtid") != "No", mariadbFilterLine(r)
		src.UUID = ss.s.proven.identity(src.Channel+"|"+src.Address(), r.int("Source_Server_Id"), hasContactedSource(&src, r.text("Source_Log_File")))
		received, applied := r.mariadbGTIDs("Gtid_IO_Pos"), r.mariadbGTIDs("Gtid_Replica_Pos")
		src.Retrieved = received.String()
		if src.Applier.Errno != 0 {
			src.Applier.GTID = nextGTIDToApply(applied, received)
		}
		obs.Sources = append(obs.Sources, src)
	}
	return errors.Join(d.observeFailedStart(ctx, ss, obs, rows), rows.err())
}

// hasContactedSource says that the receiver has spoken with its present source: it
// reads from it, or was told by it why not. "Yes" comes after it has asked the
// source for its server_id. An error outlives CHANGE MASTER, and so proves
// something only where that cannot have been since: it needs both threads
// stopped, and takes the name of the source's log away.
func hasContactedSource(src *state.SourceStatus, log string) bool {
	switch src.Receiver.Errno {
	case 1236, 1593, 1595, 1597:
		return log != "" || src.Applier.Running == state.ThreadRunning
	}
	return src.Receiver.Running == state.ThreadRunning
}

// verifiedSource remembers which server answered at a source's address. MariaDB
// goes on showing the server_id of the last source that it was connected to
// after it was told to use another (tried on 10.11), so that the number counts
// only once the receiver has been connected since.
type verifiedSource struct {
	mu       sync.Mutex
	source   string // connection and address
	serverID int    // server_id
}

// identity is that of the source, empty where that is not proven.
func (p *verifiedSource) identity(source string, id int, connected bool) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if connected {
		p.source, p.serverID = source, id
	}
	if p.source != source || p.serverID != id {
		return ""
	}
	return mariadbIdentity(id)
}

// nextGTIDToApply is the transaction that the applier stands at, which MariaDB does not
// name: the one after what it has applied, where only one domain has more and
// the same server wrote on. Empty where that is not so.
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

// mariadbFilterLine is all that keeps a part of the source's data out, in one
// line. Replicate_Rewrite_DB is not there before 10.11: such a replica seems unfiltered.
func mariadbFilterLine(r *row) string {
	if _, ok := r.cells["Replicate_Rewrite_DB"]; ok {
		return filterLine(r, append([]string{"Replicate_Rewrite_DB"}, idColumns...)...)
	}
	return filterLine(r, idColumns...)
}

// observeAttached is refused without REPLICATION MASTER ADMIN; it never
// answers an unprivileged account with an empty list.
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
