package mysql

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// mariadbColumnRenamer gives the columns of MariaDB's status the names of MySQL's, too.
var mariadbColumnRenamer = strings.NewReplacer("Master", "Source", "Slave", "Replica", "Connection_name", "Channel_Name")

// replicaStatus reads the status of all channels.
func (ss *session) replicaStatus(ctx context.Context) (resultSet, error) {
	rows, err := ss.query(ctx, "read replica status", ss.version.syntax().replicaStatus)
	for _, r := range rows {
		for name, cell := range r.cells {
			r.cells[mariadbColumnRenamer.Replace(name)] = cell
		}
	}
	return rows, err
}

// parseSourceStatus is what both engines tell of a channel.
func parseSourceStatus(r *row) state.SourceStatus {
	return state.SourceStatus{
		Channel: r.text("Channel_Name"), Host: r.text("Source_Host"), Port: r.int("Source_Port"), User: r.text("Source_User"), Log: r.text("Relay_Source_Log_File"),
		LogPosition: r.text("Exec_Source_Log_Pos"),
		Read:        r.text("Source_Log_File") + ":" + r.text("Read_Source_Log_Pos"),
		Receiver: state.ThreadStatus{Running: parseThreadState(r.text("Replica_IO_Running")),
			State: r.text("Replica_IO_State"), Errno: r.int("Last_IO_Errno"), Message: r.text("Last_IO_Error")},
		Applier: state.ThreadStatus{Running: parseThreadState(r.text("Replica_SQL_Running")),
			State: r.text("Replica_SQL_Running_State"), Errno: r.int("Last_SQL_Errno"), Message: r.text("Last_SQL_Error")},
		Delay: time.Duration(r.int("SQL_Delay")) * time.Second,
		Lag: state.Lag{Behind: time.Duration(r.int("Seconds_Behind_Source")) * time.Second,
			Known: !r.isNull("Seconds_Behind_Source")},
	}
}

// observeSources reads every channel, and where one has an error its detail:
// the words of the failing worker, which SHOW REPLICA STATUS does not have.
// SHOW REPLICA STATUS is refused without REPLICATION CLIENT, and the tables
// without SELECT on performance_schema, so an empty answer means no channel.
func (mySQL) observeSources(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	failed := false
	for _, r := range rows {
		src := parseSourceStatus(r)
		src.UUID, src.Retrieved = r.text("Source_UUID"), r.gtids("Retrieved_Gtid_Set")
		src.AutoPosition, src.Filters = r.yes("Auto_Position"), formatFilters(r, "Replicate_Rewrite_DB")
		src.Applier.GTID = failedGTID(src.Applier.Message)
		obs.Sources = append(obs.Sources, src)
		failed = failed || src.Receiver.Errno != 0 || src.Applier.Errno != 0
	}
	if !failed || rows.err() != nil {
		return rows.err()
	}
	return tolerateRefusal(obs, state.ValueErrorDetails, ss.addErrorDetails(ctx, obs.Sources))
}

func parseThreadState(word string) state.Thread {
	switch t := state.Thread(strings.ToLower(word)); t {
	case state.ThreadRunning, state.ThreadStopped, state.ThreadConnecting:
		return t
	case "preparing": // MariaDB: connected, and asking the source for its settings
		return state.ThreadConnecting
	}
	return state.ThreadUnknown
}

// formatFilters is the replication filters of a channel in one line: those that
// every version shows, and more.
func formatFilters(r *row, more ...string) string {
	var set []string
	for _, name := range append([]string{"Replicate_Do_DB", "Replicate_Ignore_DB", "Replicate_Do_Table",
		"Replicate_Ignore_Table", "Replicate_Wild_Do_Table", "Replicate_Wild_Ignore_Table"}, more...) {
		if v := r.text(name); v != "" {
			set = append(set, name+"="+v)
		}
	}
	return strings.Join(set, "; ")
}

// errorDetail is one error as the performance schema words it.
type errorDetail struct {
	thread, channel, message, applying string
	errno                              int
	at                                 time.Time
}

// addErrorDetails gives the errors the worker's text, the failed transaction and the
// time. A row counts only where its number is the thread's, or the cause of it:
// between two statements the threads may have been started again.
func (ss *session) addErrorDetails(ctx context.Context, sources []state.SourceStatus) error {
	rows, err := ss.query(ctx, "read replication errors", `SELECT 'receiver' AS place, CHANNEL_NAME AS channel,
			LAST_ERROR_NUMBER AS errno, LAST_ERROR_MESSAGE AS message, LAST_ERROR_TIMESTAMP AS at, '' AS applying
			FROM performance_schema.replication_connection_status WHERE LAST_ERROR_NUMBER <> 0
		UNION ALL SELECT 'applier', CHANNEL_NAME, LAST_ERROR_NUMBER, LAST_ERROR_MESSAGE, LAST_ERROR_TIMESTAMP,
			APPLYING_TRANSACTION FROM performance_schema.replication_applier_status_by_worker WHERE LAST_ERROR_NUMBER <> 0`)
	if err != nil {
		return err
	}
	var details []errorDetail
	for _, r := range rows {
		details = append(details, errorDetail{thread: r.text("place"), channel: r.text("channel"), errno: r.int("errno"),
			message: r.text("message"), applying: r.text("applying"), at: r.timestamp("at")})
	}
	if rows.err() != nil {
		return rows.err()
	}
	// Of several workers the first to fail is the cause.
	slices.SortStableFunc(details, func(a, b errorDetail) int { return a.at.Compare(b.at) })
	for i := range sources {
		src := &sources[i]
		refineThreadError(&src.Receiver, "receiver", src.Channel, details)
		refineThreadError(&src.Applier, "applier", src.Channel, details)
	}
	return nil
}

// errnoStoppedByOtherWorker is what a worker says that stopped only because another one
// had failed before it, where commits keep the source's order
// (ER_REPLICA_WORKER_STOPPED_PREVIOUS_THD_ERROR). When it is the last to stop,
// SHOW REPLICA STATUS shows it instead of the cause. interrupted is what the coordinator
// says then, where it was just handing a transaction out: as of a damaged relay log
// (ER_REPLICA_RELAY_LOG_READ_FAILURE; tried on 9.7.4).
const (
	errnoStoppedByOtherWorker = 3030
	errnoRelayLogReadFailure  = 13121
)

func refineThreadError(t *state.ThreadStatus, place, channel string, details []errorDetail) {
	for _, d := range details {
		follows := (t.Errno == errnoStoppedByOtherWorker || t.Errno == errnoRelayLogReadFailure) && d.errno != 0
		if t.Errno == 0 || d.thread != place || d.channel != channel || d.errno == errnoStoppedByOtherWorker || (d.errno != t.Errno && !follows) {
			continue
		}
		t.Errno, t.Since = d.errno, state.StampOf(d.at)
		if d.message != "" {
			t.Message = d.message
		}
		if id := failedGTID(d.message); id != "" {
			t.GTID = id
		} else if gtidset.IsSingleMySQL(d.applying) {
			t.GTID = d.applying
		}
		return
	}
}

// A worker names the transaction it failed at; so does the coordinator's
// generic text, in the same words. Tagged ones read uuid:tag:number.
var failedTransactionPattern = regexp.MustCompile(`failed executing transaction '([^']+)'`)

func failedGTID(message string) string {
	if m := failedTransactionPattern.FindStringSubmatch(message); m != nil && gtidset.IsSingleMySQL(m[1]) {
		return m[1]
	}
	return ""
}
