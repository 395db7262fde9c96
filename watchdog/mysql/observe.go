package mysql

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// Observe probes the server with a few read-only statements in one session. If an essential value cannot be read, the
// observation reports the server as unreachable, with the error. Optional values that cannot be read are listed in
// [state.Observation.Unread].
//
// A replication channel from a server outside the cluster is reported in the field External instead of Sources, because
// it does not make this server a replica within the cluster.
func (s *Server) Observe(ctx context.Context) state.Observation {
	obs := state.Observation{At: time.Now()}
	err := s.observe(ctx, &obs)
	if err != nil {
		return state.Observation{
			At:      obs.At,
			Err:     strings.Join(strings.Fields(err.Error()), " "),
			Failure: probeFailureOf(err),
			Partial: state.PartialObservation{ReadOnly: obs.ReadOnly, SocketCreatedAt: s.socketCreatedAt()},
		}
	}

	obs.Reachable = true
	obs.SocketDeleted = s.socket.deleted()
	if src := obs.Source(); src != nil && s.opts.IsExternal != nil && s.opts.IsExternal(src) {
		obs.External = src
		obs.Sources = nil
	}
	return obs
}

// tolerateRefusal returns nil for an error that concerns only one value of a probe, such as a missing privilege, and
// records that error in obs.Unread. It returns a lost connection, a timeout or a cancellation unchanged, because those
// must fail the whole probe.
func tolerateRefusal(obs *state.Observation, value state.ProbeValue, err error) error {
	if err == nil || errors.Is(err, ErrDown) || errors.Is(err, ErrStatementTimeout) || errors.Is(err, context.Canceled) {
		return err
	}

	if obs.Unread == nil {
		obs.Unread = map[state.ProbeValue]string{}
	}
	obs.Unread[value] = state.OneLine(err.Error())
	return nil
}

// socketCreatedAt returns when mysqld created its socket file, or the zero time if there is no such file.
func (s *Server) socketCreatedAt() time.Time {
	info, err := os.Stat(s.opts.Socket)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// observe runs the steps of a probe in one session, until one fails.
func (s *Server) observe(ctx context.Context, obs *state.Observation) error {
	ss, err := s.urgent().session(ctx)
	if err != nil {
		return err
	}
	defer ss.release()

	obs.RunID = ss.runID
	obs.Flavor = ss.version.flavor
	obs.Version = ss.version.text
	obs.VersionNumber = ss.version.number

	for _, step := range ss.version.observers() {
		if err := step(ctx, ss, obs); err != nil {
			return err
		}
	}
	return nil
}

// observers returns the steps of a probe of MySQL, in order.
func (d mySQL) observers() []observer {
	return []observer{d.observeVariables, d.observeSources, d.observeAttached, d.observeStatus, d.observePending}
}

// observeVariables fills in obs from MySQL's global variables: the server's identity and address, its read-only and
// binary log settings, and its GTID sets. Reading them needs no privilege.
func (mySQL) observeVariables(ctx context.Context, ss *session, obs *state.Observation) error {
	r, err := ss.queryRow(ctx, "read variables", `SELECT @@GLOBAL.server_id AS server_id,
		@@GLOBAL.server_uuid AS server_uuid, @@GLOBAL.datadir AS datadir,
		@@GLOBAL.report_host AS report_host, @@GLOBAL.report_port AS report_port,
		@@GLOBAL.bind_address AS bind_address, @@GLOBAL.hostname AS hostname, @@GLOBAL.port AS port,
		@@GLOBAL.read_only AS read_only, @@GLOBAL.super_read_only AS super_read_only,
		@@GLOBAL.offline_mode AS offline_mode, @@GLOBAL.skip_replica_start AS skips, @@GLOBAL.log_bin AS log_bin, @@GLOBAL.binlog_format AS log_format,
		@@GLOBAL.log_replica_updates AS log_updates, @@GLOBAL.gtid_executed AS gtid_executed, @@GLOBAL.gtid_purged AS gtid_purged,
		@@GLOBAL.gtid_owned AS gtid_owned,
		`+mysqlSyntax.readOnlySetBySQL+` AS by_statement`)
	if err != nil {
		return err
	}

	obs.ServerID = uint32(r.int("server_id"))
	obs.ServerUUID = r.text("server_uuid")
	obs.Datadir = r.text("datadir")
	obs.Address = advertisedAddress(r)
	obs.BindAddress = r.text("bind_address")

	obs.ReadOnly = r.yes("read_only")
	// MySQL shows super_read_only=ON, but not read_only=ON, while the statement that sets it still waits for its
	// locks. Commits in progress can then complete, and the server is writable again if the statement is killed.
	obs.SuperReadOnly = r.yes("super_read_only") && obs.ReadOnly
	setBySQL := r.yes("by_statement")
	obs.MadeWritable = setBySQL && !obs.ReadOnly && !obs.SuperReadOnly
	obs.MadeReadOnly = setBySQL && obs.ReadOnly
	obs.OfflineMode = r.yes("offline_mode")

	obs.StartsReplica = !r.yes("skips")
	obs.LogBin = r.yes("log_bin")
	obs.LogUpdates = r.yes("log_updates")
	obs.LogFormat = r.text("log_format")

	obs.Executed = r.gtids("gtid_executed")
	obs.Purged = r.gtids("gtid_purged")
	obs.Owned = ownerThread.ReplaceAllString(separateUUIDs(r.text("gtid_owned")), "")
	return r.err()
}

// advertisedAddress returns the host:port at which other servers can reach this one, given a row of its variables. The
// host is report_host if that is set, or else the single address that the server binds to, or else its host name.
func advertisedAddress(variables *row) string {
	host := variables.text("report_host")
	port := variables.int("report_port")

	if host == "" {
		host = variables.text("bind_address")
		isWildcard := host == "" || host == "*" || host == "0.0.0.0" || host == "::"
		if isWildcard || strings.ContainsAny(host, ",/") {
			host = variables.text("hostname")
		}
	}
	if port == 0 {
		port = variables.int("port")
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// observeAttached adds the replicas that are connected to this server to obs.Attached. A missing privilege cannot hide
// them: without REPLICATION SLAVE, SHOW REPLICAS fails rather than return no rows.
func (mySQL) observeAttached(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.query(ctx, "read attached replicas", "SHOW REPLICAS")
	if err != nil {
		return err
	}
	for _, r := range rows {
		addAttached(obs, r.text("Replica_UUID"), r.int("Server_Id"), r.text("Host"))
	}
	return rows.err()
}

// addAttached adds a replica that is connected to this server to obs.Attached. It also stores a name for the replica in
// obs.AttachedNames, for use in messages. On MySQL, host is empty unless the replica has set report_host.
func addAttached(obs *state.Observation, uuid string, serverID int, host string) {
	name := "server_id " + strconv.Itoa(serverID)
	if host != "" {
		name += " at " + state.OneLine(host)
	}

	if obs.AttachedNames == nil {
		obs.AttachedNames = map[string]string{}
	}
	obs.AttachedNames[uuid] = name
	obs.Attached = append(obs.Attached, uuid)
}

// observeStatus fills in obs with the server's start time, number of connections, semi-sync status, and membership in
// Group Replication. If both replication threads are stopped, it also checks whether an operator may have stopped them.
func (d mySQL) observeStatus(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.query(ctx, "read status", `SELECT VARIABLE_NAME AS name, VARIABLE_VALUE AS value
			FROM performance_schema.global_variables WHERE VARIABLE_NAME LIKE 'rpl\\_semi\\_sync\\_%'
		UNION ALL SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_status
			WHERE VARIABLE_NAME LIKE 'Rpl\\_semi\\_sync\\_%' OR VARIABLE_NAME IN ('Uptime', 'Threads_connected', 'Innodb_buffer_pool_load_status')
		UNION ALL SELECT 'most', @@GLOBAL.max_connections
		UNION ALL SELECT 'members', COUNT(*) FROM performance_schema.replication_group_members
			WHERE MEMBER_STATE NOT IN ('OFFLINE', '')`)
	if err != nil {
		return err
	}

	// MySQL 8.0.26 renamed the semi-sync plugins and their variables. Both maps are keyed by the new names.
	values := map[string]string{}
	actualNames := map[string]string{}
	for _, r := range rows {
		name := modernName(r.text("name"))
		values[name] = r.text("value")
		actualNames[name] = r.text("name")
	}
	number := func(name string) int {
		n, _ := strconv.Atoi(values[name])
		return n
	}

	uptime, err := parseUptime(values["uptime"])
	if err != nil {
		return errors.Join(rows.err(), fmt.Errorf("read status: uptime %q is not a number", values["uptime"]))
	}
	obs.StartedAt = obs.At.Add(-uptime).Truncate(time.Second)
	obs.LoadingBufferPool = isLoadingBufferPool(values["innodb_buffer_pool_load_status"], false)
	obs.GroupMember = values["members"] != "0"
	obs.Connections = number("threads_connected")
	obs.MaxConnections = number("most")

	obs.SemiSync = state.SemiSync{
		On:              isYes(values["rpl_semi_sync_source_enabled"]),
		FellBackToAsync: isYes(values["rpl_semi_sync_source_enabled"]) && !isYes(values["rpl_semi_sync_source_status"]),
		Clients:         number("rpl_semi_sync_source_clients"),
		Waiting:         number("rpl_semi_sync_source_wait_sessions"),
		Acknowledged:    number("rpl_semi_sync_source_yes_tx"),
		RequiredAcks:    number("rpl_semi_sync_source_wait_for_replica_count"),
		Replica:         isYes(values["rpl_semi_sync_replica_status"]),

		SkipsWait:       values[sourceSide+"wait_no_replica"] == "OFF",
		SourceVariable:  actualNames[sourceSide+"enabled"],
		ReplicaVariable: actualNames[replicaSide+"enabled"],
		ReplicaEnabled:  isYes(values[replicaSide+"enabled"]),
	}

	if source := obs.Source(); obs.StartsReplica && source != nil && source.BothStopped() {
		return errors.Join(d.observeManualStop(ctx, ss, obs), rows.err())
	}
	return rows.err()
}

// observeManualStop sets obs.StartsReplica, which means that mysqld will start replication automatically. That field
// must be false if an operator may have stopped the threads. It is therefore true only if MySQL's statement counters
// show no STOP REPLICA and no CHANGE REPLICATION SOURCE since mysqld started.
func (mySQL) observeManualStop(ctx context.Context, ss *session, obs *state.Observation) error {
	nonZeroCounters, err := ss.query(ctx, "check whether replication was stopped manually", `SHOW GLOBAL STATUS
			WHERE Variable_name IN ('Com_replica_stop', 'Com_change_replication_source') AND Value <> '0'`)
	obs.StartsReplica = err == nil && len(nonZeroCounters) == 0
	return tolerateRefusal(obs, state.ValueManualStop, err)
}

// parseUptime parses the status variable Uptime. The server subtracts its start time from the wall clock, and prints the
// result without a sign. So it is close to 2^64 once the clock has been set back past the start.
func parseUptime(value string) (time.Duration, error) {
	seconds, err := strconv.ParseUint(value, 10, 64)
	return time.Duration(int64(seconds)) * time.Second, err
}

// uptime returns a column that holds the status variable Uptime.
func (r *row) uptime(name string) time.Duration { return parseNumberColumn(r, name, parseUptime) }
