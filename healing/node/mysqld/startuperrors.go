package mysqld

import (
	"context"
	"path/filepath"
	"regexp"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
)

// StartupErrors is why a server that was started since then did not come up, in its own
// words: the errors that it logged after its last start. They are in the file of
// log_error, or where its manager has put its standard error; empty where neither
// can be read. Of a server that has ended the last line counts where none is an error;
// one that is still starting has only come that far.
func (m *Instance) StartupErrors(ctx context.Context, datadir, logError string, since time.Time, ended bool) string {
	log := m.logSinceLastStart(ctx, datadir, logError, since)
	if ended {
		return sandbox.FailureSummary(log)
	}
	return sandbox.Errors(log)
}

// logSinceLastStart is what it has logged since its last start, as far as that is at hand.
func (m *Instance) logSinceLastStart(ctx context.Context, datadir, logError string, since time.Time) string {
	if logError != "" && logError != "stderr" && logError != "/dev/stderr" { // which here is ours
		if !filepath.IsAbs(logError) {
			logError = filepath.Join(datadir, logError)
		}
		return afterLastStart(service.Tail(logError))
	}
	if manager, ok := m.Service.(interface {
		LogTail(ctx context.Context, since time.Time) string
	}); ok {
		return afterLastStart(manager.LogTail(ctx, since))
	}
	return ""
}

// startupLinePattern is the line that each start of a server begins with.
var startupLinePattern = regexp.MustCompile(`(?i)start(?:ing|ed)\b.* as process \d+`)

// afterLastStart is what of a log comes after its last start.
func afterLastStart(log string) string {
	if all := startupLinePattern.FindAllStringIndex(log, -1); len(all) > 0 {
		log = log[all[len(all)-1][1]:]
	}
	return log
}
