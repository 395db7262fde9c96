package mysql

import (
	"context"
	"strings"

	"resilver/watchdog/state"
)

// MariaDB does not sync master.info, relay-log.info or the relay logs. If a crash has damaged one of them, it starts
// with both threads stopped and no error, or with no source at all.

// ReplicaStart holds facts about MariaDB's start that its files show and SQL does not. It is zero if they are unknown.
type ReplicaStart struct {
	Automatic     bool // skip_slave_start is off
	SourceDamaged bool // master.info exists, but is incomplete
}

// isMetadataUnloaded reports whether MariaDB failed to initialise a replication connection. An initialised connection
// has a relay log, which is never empty.
func isMetadataUnloaded(status *row) bool {
	src := parseSourceStatus(status)
	return src.BothStopped() && status.text("Relay_Log_Space") == "0"
}

// observeFailedStart detects that replication did not start with mysqld because its metadata files are damaged. It then
// sets obs.StartsReplica, to show that replication should have started. If master.info is the damaged file, it also
// sets obs.SourceLost and clears obs.Sources. The status argument is the result of SHOW ALL SLAVES STATUS.
//
// That result looks the same after an operator has stopped or removed replication. obs is therefore left unchanged if
// the server's counters show a statement such as STOP SLAVE.
func (mariaDB) observeFailedStart(ctx context.Context, ss *session, obs *state.Observation, status resultSet) error {
	looksDamaged := len(status) == 0 || len(status) == 1 && isMetadataUnloaded(status[0])
	if !looksDamaged || !obs.ReadOnly || ss.server.opts.ReplicaStart == nil {
		return nil
	}
	start := ss.server.opts.ReplicaStart(*obs)
	if !start.Automatic || len(status) == 0 && !start.SourceDamaged {
		return nil
	}

	counters := "'Com_stop_slave', 'Com_stop_all_slaves'"
	if start.SourceDamaged {
		counters += ", 'Com_change_master', 'Com_reset'" // either replaces the file
	}
	used, err := ss.query(ctx, "check whether replication was stopped manually",
		"SHOW GLOBAL STATUS WHERE Variable_name IN ("+counters+") AND Value <> '0'")
	if err != nil || len(used) > 0 {
		return tolerateRefusal(obs, state.ValueManualStop, err)
	}

	obs.StartsReplica = true
	if start.SourceDamaged {
		obs.SourceLost = true
		obs.Sources = nil // the server shows defaults for the settings that it could not read
	}
	return nil
}

// resetMetadata fixes a MariaDB replication connection whose metadata files could not be loaded. MariaDB refuses to
// change such a connection until RESET SLAVE has run. That statement keeps the account and gtid_slave_pos, but discards
// the relay logs and some settings. resetMetadata runs it, and then restores those settings from status, the
// connection's row of the replica status.
func (ss *session) resetMetadata(ctx context.Context, status *row) error {
	source, err := parseMariaDBSourceConfig(status)
	if err != nil {
		return err
	}

	var opts changeSourceOptions
	opts.addVerbatim("MASTER_USE_GTID", "slave_pos")
	opts.add("MASTER_DELAY", source.Delay)
	opts.addSeconds("MASTER_HEARTBEAT_PERIOD", source.Heartbeat)
	opts.addBool("MASTER_SSL_VERIFY_SERVER_CERT", source.TLSVerify)
	restore := statement{
		what: "restore the replication settings",
		text: "CHANGE MASTER ? TO " + strings.Join(opts.assignments, ", "),
		args: append([]any{source.Channel}, opts.args...),
	}
	return ss.run(ctx, slowTimeout, statement{"reset replica", "RESET SLAVE ?", []any{source.Channel}}, restore)
}
