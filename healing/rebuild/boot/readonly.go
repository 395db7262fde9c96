package boot

import (
	"cmp"
	"fmt"
	"log/slog"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
)

// EnsureReadOnlyStart removes a persisted read_only=OFF from mysqld-auto.cnf if mysqld must start read-only, for
// example because another node may have become the primary. That setting would override the command line. It returns an
// error only if the setting exists and cannot be removed, in which case mysqld must not start. It runs after
// [StartGuard], right before mysqld starts. datadirArg is the datadir on mysqld's command line, and is used if none is
// recorded.
func EnsureReadOnlyStart(stateDir, datadirArg string, log *slog.Logger) error {
	if !service.ReadOnlyStartEnabled(service.ReadOnlyEnvPath(stateDir)) {
		return nil
	}

	j, _ := journal.Load(stateDir) // StartGuard reports a damaged state directory
	recorded, _ := liveDatadir(stateDir, j)
	dir, err := datadir.Inspect(cmp.Or(recorded, datadirArg))
	if err != nil {
		return nil //nolint:nilerr // without a datadir nothing is persisted
	}

	file := filepath.Join(dir.Path, "mysqld-auto.cnf")
	variable, err := datadir.FindPersistedWritable(dir.Ref)
	if variable == "" {
		if err != nil {
			log.Warn("cannot check for a persisted read_only=OFF", "error", err)
		}
		return nil
	}

	removed, err := datadir.RemovePersistedWritable(dir.Ref)
	if err != nil {
		return fmt.Errorf("mysqld must start read-only because another node may be the primary, but %s sets %s=OFF: remove that entry: %w", file, variable, err)
	}
	log.Warn("removed persisted settings that would have started mysqld writable", "variables", removed, "file", file)
	return nil
}
