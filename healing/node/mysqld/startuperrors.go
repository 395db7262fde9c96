package mysqld

import (
	"context"
	"path/filepath"
	"regexp"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// StartupErrors returns the errors that mysqld has logged since its last start, to explain why it did not come up. It
// returns "" if the log cannot be read. logError is the value of log_error, and since is a time before that start.
//
// If hasExited is true and mysqld has logged no error, the result is the last line of its log. If mysqld is still
// starting, that line only shows its progress, and is not returned.
func (m *Instance) StartupErrors(ctx context.Context, datadir, logError string, since time.Time, hasExited bool) string {
	log := m.logSinceLastStart(ctx, datadir, logError, since)
	if hasExited {
		return sandbox.FailureSummary(log)
	}
	return sandbox.FirstErrors(log)
}

// logTailer is a service manager that captures mysqld's standard error.
type logTailer interface {
	LogTail(ctx context.Context, since time.Time) string
}

// logSinceLastStart returns the last lines that mysqld has logged since its last start, or "" if they are not
// available. logError is the value of log_error, and since is a time before that start. If mysqld logs to standard
// error instead of a file, the lines come from the service manager.
func (m *Instance) logSinceLastStart(ctx context.Context, datadir, logError string, since time.Time) string {
	// Opening /dev/stderr here would yield the sidecar's standard error, not mysqld's.
	logsToFile := logError != "" && logError != "stderr" && logError != "/dev/stderr"
	if logsToFile {
		if !filepath.IsAbs(logError) {
			logError = filepath.Join(datadir, logError)
		}
		return afterLastStart(service.ReadLogTail(logError))
	}

	if tailer, ok := m.Service.(logTailer); ok {
		return afterLastStart(tailer.LogTail(ctx, since))
	}
	return ""
}

// startupLinePattern matches the line that mysqld logs at the beginning of each start.
var startupLinePattern = regexp.MustCompile(`(?i)start(?:ing|ed)\b.* as process \d+`)

// afterLastStart returns the part of an error log after the last startup line, or all of it if there is no such line.
func afterLastStart(log string) string {
	matches := startupLinePattern.FindAllStringIndex(log, -1)
	if len(matches) == 0 {
		return log
	}
	endOfLastMatch := matches[len(matches)-1][1]
	return log[endOfLastMatch:]
}
