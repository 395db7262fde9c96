package sandbox

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/mysql"
)

// initFileName is the init_file of a rehearsal that gets tables of its own.
const initFileName = "own.sql"

// writeInitFile are the options by which a rehearsal gets what schema mysql says of the
// live server alone (Options.Extensions). The server itself writes it, right after it
// has come up: no account needs a right for that. Plugins are loaded before,
// as a server without them ends at option files that set their variables.
func (o *Options) writeInitFile(w *workDir) ([]string, error) {
	if len(o.Extensions) == 0 && o.Maintenance.IsZero() {
		return nil, nil
	}
	f, err := w.root.Create(initFileName, 0o600)
	if err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}
	// The option files may turn autocommit off, which would leave these changes in an open transaction.
	_, err = f.WriteString("SET SESSION autocommit = 1;\n" + o.Extensions.Script() + o.maintenanceScript())
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}
	return append(o.Extensions.PluginLoadOptions(), "--init-file="+w.paths.Work+"/"+initFileName), nil
}

// checkExtensions says what of it the copy has. Where that cannot be read it has nothing,
// which is no reason to do without the copy.
func (o *Options) checkExtensions(ctx context.Context, db *mysql.Server) (kept, foreign []string) {
	if len(o.Extensions) == 0 {
		return nil, nil
	}
	now, err := db.Extensions(ctx)
	if err != nil {
		o.Logger.Warn("cannot read the clone's plugins", "error", err)
	}
	return o.Extensions.Compare(now)
}
