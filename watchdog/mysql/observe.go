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
// observation is not reachable and says why. Other values are listed in [state.Observation.Unread].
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

// tolerateRefusal lets a probe go on without a value that the server has refused to give. A lost connection or a timeout still
// fails the probe, because it concerns the whole server.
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

// socketCreatedAt returns the zero time if there is no socket file.
func (s *Server) socketCreatedAt() time.Time {
	info, err := os.Stat(s.opts.Socket)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

func (s *Server) observe(ctx context.Context, obs *state.Observation) error {
	ss, err := s.urgent().session(ctx)
	if err != nil {
		return err
	}
	defer ss.release()
	obs.Flavor, obs.Version, obs.VersionNumber = ss.version.flavor, ss.version.text, ss.version.number
	for _, part := range ss.version.observers() {
		if err := part(ctx, ss, obs); err != nil {
			return err
		}
	}
	return nil
}

func (d mySQL) observers() []observer {
	return []observer{d.observeVariables, d.observeSources, d.observeAttached, d.observeStatus, d.observePending}
}

// observeVariables reads what needs no privilege.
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
	obs.ServerID, obs.ServerUUID, obs.Datadir = uint32(r.int("server_id")), r.text("server_uuid"), r.text("datadir")
	obs.Address = advertisedAddress(r)
	obs.BindAddress = r.text("bind_address")
	obs.ReadOnly = r.yes("read_only")
	// MySQL shows super_read_only=ON, but not read_only=ON, while the statement that sets it still waits for its
	// locks. Commits in progress can then complete, and the server is writable again if the statement is killed.
	obs.SuperReadOnly = r.yes("super_read_only") && obs.ReadOnly
	obs.MadeWritable, obs.MadeReadOnly = r.yes("by_statement") && !obs.ReadOnly && !obs.SuperReadOnly, r.yes("by_statement") && obs.ReadOnly
	obs.OfflineMode, obs.StartsReplica = r.yes("offline_mode"), !r.yes("skips")
	obs.LogBin, obs.LogUpdates, obs.LogFormat = r.yes("log_bin"), r.yes("log_updates"), r.text("log_format")
	obs.Executed, obs.Purged = r.gtids("gtid_executed"), r.gtids("gtid_purged")
	obs.Owned = ownerThread.ReplaceAllString(separateUUIDs(r.text("gtid_owned")), "")
	return r.err()
}

// advertisedAddress is where others find the server: report_host where it is set, or
// else the one address it binds to, or else the host's name.
func advertisedAddress(r *row) string {
	host, port := r.text("report_host"), r.int("report_port")
	if host == "" {
		host = r.text("bind_address")
		if host == "" || host == "*" || host == "0.0.0.0" || host == "::" || strings.ContainsAny(host, ",/") {
			host = r.text("hostname")
		}
	}
	if port == 0 {
		port = r.int("port")
	}
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// observeAttached lists the connected replicas. SHOW REPLICAS is
// refused without REPLICATION SLAVE; it never answers an unprivileged account
// with an empty list.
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

// addAttached adds a connected replica. On MySQL, host is empty unless the replica has set report_host.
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

// observeStatus reads semi-sync, group membership and the time of the start.
// The names of semi-sync's variables changed with its plugin in 8.0.26.
func (mySQL) observeStatus(ctx context.Context, ss *session, obs *state.Observation) error {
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
	values, names := map[string]string{}, map[string]string{}
	for _, r := range rows {
		name := modernName(r.text("name"))
		values[name], names[name] = r.text("value"), r.text("name")
	}
	up, err := strconv.Atoi(values["uptime"])
	if err != nil {
		return errors.Join(rows.err(), fmt.Errorf("read status: uptime %q is not a number", values["uptime"]))
	}
	obs.StartedAt = obs.At.Add(-time.Duration(up) * time.Second).Truncate(time.Second)
	obs.LoadingBufferPool = isLoadingBufferPool(values["innodb_buffer_pool_load_status"], false)
	obs.GroupMember = values["members"] != "0"
	number := func(name string) int { n, _ := strconv.Atoi(values[name]); return n }
	obs.Connections, obs.MaxConnections = number("threads_connected"), number("most")
	obs.SemiSync = state.SemiSync{
		On:              isYes(values["rpl_semi_sync_source_enabled"]),
		FellBackToAsync: isYes(values["rpl_semi_sync_source_enabled"]) && !isYes(values["rpl_semi_sync_source_status"]),
		Clients:         number("rpl_semi_sync_source_clients"),
		Waiting:         number("rpl_semi_sync_source_wait_sessions"),
		Acknowledged:    number("rpl_semi_sync_source_yes_tx"),
		RequiredAcks:    number("rpl_semi_sync_source_wait_for_replica_count"),
		Replica:         isYes(values["rpl_semi_sync_replica_status"]),

		SkipsWait:       values[sourceSide+"wait_no_replica"] == "OFF",
		SourceVariable:  names[sourceSide+"enabled"],
		ReplicaVariable: names[replicaSide+"enabled"],
		ReplicaEnabled:  isYes(values[replicaSide+"enabled"]),
	}
	if src := obs.Source(); obs.StartsReplica && src != nil && src.BothStopped() {
		hands, err := ss.query(ctx, "check whether replication was stopped manually", `SHOW GLOBAL STATUS
			WHERE Variable_name IN ('Com_replica_stop', 'Com_change_replication_source') AND Value <> '0'`)
		obs.StartsReplica = err == nil && len(hands) == 0
		return errors.Join(tolerateRefusal(obs, state.ValueManualStop, err), rows.err())
	}
	return rows.err()
}
