package mysql

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"fmt"
	"os"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/safefile"
)

// readRunID identifies the process at the other end of a connection, or returns "" if it cannot. A connection does not
// outlive its server, so the result holds for every later answer on it. The error is that of a query.
func readRunID(ctx context.Context, conn *sql.Conn, listenerPID int) (state.RunID, error) {
	if listenerPID > 1 {
		process, err := proc.RecordOf(listenerPID)
		if err != nil {
			return "", nil // the connection is still good
		}
		return runIDOf(process.Boot, process.PID, process.Start), nil
	}

	// mysqld is in another PID namespace, or the service manager may have opened the socket for it (socket activation).
	// It writes its pid file at each start, before it accepts connections.
	var pidFile string
	if err := conn.QueryRowContext(ctx, "SELECT @@GLOBAL.pid_file").Scan(&pidFile); err != nil {
		return "", err
	}
	return runIDOfPIDFile(pidFile), nil
}

const maxPIDFileBytes = 32

func runIDOfPIDFile(path string) state.RunID {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	pid, err := safefile.ReadFile(path, maxPIDFileBytes)
	if err != nil {
		return ""
	}
	return runIDOf(proc.BootID(), string(pid), info.ModTime().UnixNano())
}

// runIDOf returns a digest that is short enough for every gossip packet.
func runIDOf(parts ...any) state.RunID {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return state.RunID(base64.RawURLEncoding.EncodeToString(sum[:6]))
}
