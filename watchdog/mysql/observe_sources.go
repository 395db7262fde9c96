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

// mariadbColumnRenamer converts the column names of MariaDB's replica status to MySQL's.
var mariadbColumnRenamer = strings.NewReplacer("Master", "Source", "Slave", "Replica", "Connection_name", "Channel_Name")

// replicaStatus returns SHOW REPLICA STATUS, with one row for each channel. MariaDB's columns are also available under
// MySQL's names.
func (ss *session) replicaStatus(ctx context.Context) (resultSet, error) {
	rows, err := ss.query(ctx, "read replica status", ss.version.syntax().replicaStatus)
	for _, r := range rows {
		for name, cell := range r.cells {
			r.cells[mariadbColumnRenamer.Replace(name)] = cell
		}
	}
	return rows, err
}

// parseSourceStatus converts the columns of SHOW REPLICA STATUS that both engines have.
func parseSourceStatus(r *row) state.SourceStatus {
	return state.SourceStatus{
		Channel:     r.text("Channel_Name"),
		Host:        r.text("Source_Host"),
		Port:        r.int("Source_Port"),
		User:        r.text("Source_User"),
		Log:         r.text("Relay_Source_Log_File"),
		LogPosition: r.text("Exec_Source_Log_Pos"),
		Read:        r.text("Source_Log_File") + ":" + r.text("Read_Source_Log_Pos"),
		Receiver: state.ThreadStatus{
			Running: parseThreadState(r.text("Replica_IO_Running")),
			State:   r.text("Replica_IO_State"),
			Errno:   r.int("Last_IO_Errno"),
			Message: r.text("Last_IO_Error"),
		},
		Applier: state.ThreadStatus{
			Running: parseThreadState(r.text("Replica_SQL_Running")),
			State:   r.text("Replica_SQL_Running_State"),
			Errno:   r.int("Last_SQL_Errno"),
			Message: r.text("Last_SQL_Error"),
		},
		Delay: time.Duration(r.int("SQL_Delay")) * time.Second,
		Lag: state.Lag{
			Behind: time.Duration(r.int("Seconds_Behind_Source")) * time.Second,
			Known:  !r.isNull("Seconds_Behind_Source"),
		},
	}
}

// observeSources adds the status of every replication channel to obs.Sources. If one has an error, it also reads the
// failed worker's message from performance_schema, because SHOW REPLICA STATUS does not show it.
//
// A missing privilege cannot hide a channel or a message. Without REPLICATION CLIENT, or SELECT on performance_schema,
// the queries fail rather than return no rows.
func (mySQL) observeSources(ctx context.Context, ss *session, obs *state.Observation) error {
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}

	hasError := false
	for _, r := range rows {
		source := parseSourceStatus(r)
		source.UUID = r.text("Source_UUID")
		source.Retrieved = r.gtids("Retrieved_Gtid_Set")
		source.AutoPosition = r.yes("Auto_Position")
		source.Filters = formatFilters(r, "Replicate_Rewrite_DB")
		source.Applier.GTID = failedGTID(source.Applier.Message)
		obs.Sources = append(obs.Sources, source)
		hasError = hasError || source.Receiver.Errno != 0 || source.Applier.Errno != 0
	}

	if !hasError || rows.err() != nil {
		return rows.err()
	}
	return tolerateRefusal(obs, state.ValueErrorDetails, ss.addErrorDetails(ctx, obs.Sources))
}

// parseThreadState converts a value of Replica_IO_Running or Replica_SQL_Running.
func parseThreadState(value string) state.Thread {
	switch thread := state.Thread(strings.ToLower(value)); thread {
	case state.ThreadRunning, state.ThreadStopped, state.ThreadConnecting:
		return thread
	case "preparing": // MariaDB has connected, and is asking the source for its settings
		return state.ThreadConnecting
	}
	return state.ThreadUnknown
}

// formatFilters returns the replication filters in a row of SHOW REPLICA STATUS as one line. It reads the columns that
// every version has, and extraColumns.
func formatFilters(status *row, extraColumns ...string) string {
	commonColumns := []string{
		"Replicate_Do_DB", "Replicate_Ignore_DB", "Replicate_Do_Table",
		"Replicate_Ignore_Table", "Replicate_Wild_Do_Table", "Replicate_Wild_Ignore_Table",
	}

	var filters []string
	for _, name := range append(commonColumns, extraColumns...) {
		if rule := status.text(name); rule != "" {
			filters = append(filters, name+"="+rule)
		}
	}
	return strings.Join(filters, "; ")
}

// errorDetail is a replication error as performance_schema reports it.
type errorDetail struct {
	thread   string // "receiver" or "applier"
	channel  string
	errno    int
	message  string
	applying string // the transaction that the worker was applying
	at       time.Time
}

// addErrorDetails adds the worker's message, the failed transaction and the time to the errors in sources.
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
		details = append(details, errorDetail{
			thread:   r.text("place"),
			channel:  r.text("channel"),
			errno:    r.int("errno"),
			message:  r.text("message"),
			applying: r.text("applying"),
			at:       r.timestamp("at"),
		})
	}
	if rows.err() != nil {
		return rows.err()
	}

	// If several workers have failed, the first failure is the cause.
	slices.SortStableFunc(details, func(a, b errorDetail) int { return a.at.Compare(b.at) })
	for i := range sources {
		src := &sources[i]
		refineThreadError(&src.Receiver, "receiver", src.Channel, details)
		refineThreadError(&src.Applier, "applier", src.Channel, details)
	}
	return nil
}

// SHOW REPLICA STATUS may show these errors instead of the failure that has caused them.
const (
	// errnoStoppedByOtherWorker is ER_REPLICA_WORKER_STOPPED_PREVIOUS_THD_ERROR. If commits keep the source's order, a
	// worker reports it when an earlier worker has failed. It is shown if that worker is the last to stop.
	errnoStoppedByOtherWorker = 3030
	// errnoRelayLogReadFailure is ER_REPLICA_RELAY_LOG_READ_FAILURE, which normally means a damaged relay log. The
	// coordinator also reports it if a worker fails while it is assigning a transaction (seen on MySQL 9.7.4).
	errnoRelayLogReadFailure = 13121
)

// refineThreadError replaces a replication thread's error from SHOW REPLICA STATUS with the first matching entry of
// details, which come from performance_schema. thread is "receiver" or "applier". The threads may have been restarted
// between the two queries, so an entry must have the same error number. The exceptions are errnoStoppedByOtherWorker
// and errnoRelayLogReadFailure. They can hide the real failure, so an entry with another number may replace them.
func refineThreadError(status *state.ThreadStatus, thread, channel string, details []errorDetail) {
	if status.Errno == 0 {
		return
	}
	mayHideCause := status.Errno == errnoStoppedByOtherWorker || status.Errno == errnoRelayLogReadFailure

	for _, detail := range details {
		if detail.thread != thread || detail.channel != channel || detail.errno == errnoStoppedByOtherWorker {
			continue
		}
		isCause := mayHideCause && detail.errno != 0
		if detail.errno != status.Errno && !isCause {
			continue
		}

		status.Errno = detail.errno
		status.Since = state.StampOf(detail.at)
		if detail.message != "" {
			status.Message = detail.message
		}
		if gtid := failedGTID(detail.message); gtid != "" {
			status.GTID = gtid
		} else if gtidset.IsSingleMySQL(detail.applying) {
			status.GTID = detail.applying
		}
		return
	}
}

// failedTransactionPattern finds the GTID in a worker's error message. The coordinator's generic message uses the same
// words. A tagged GTID has the form uuid:tag:number.
var failedTransactionPattern = regexp.MustCompile(`failed executing transaction '([^']+)'`)

// failedGTID returns the GTID that an applier's error message names, or "".
func failedGTID(message string) string {
	if m := failedTransactionPattern.FindStringSubmatch(message); m != nil && gtidset.IsSingleMySQL(m[1]) {
		return m[1]
	}
	return ""
}
