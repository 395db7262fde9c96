package sandbox

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/watchdog/mysql"
)

// initFileName is the init_file with which a test-start writes this node's extensions and maintenance login into the
// clone.
const initFileName = "own.sql"

// writeInitFile writes the SQL script that a temporary mysqld runs when it starts on a clone (--init-file). The script
// gives the clone this node's plugins, components and the like (o.Extensions). It also sets up the host's maintenance
// login, such as Debian's debian-sys-maint. mysqld runs the script itself, so no account needs privileges for these
// changes. writeInitFile returns the options that run the script, or nil if there is nothing to write. The options also
// load the plugins first, because mysqld exits if an option file sets a variable of a plugin that is not loaded.
func (o *Options) writeInitFile(work *workDir) ([]string, error) {
	if o.noInitFile {
		return o.Extensions.PluginLoadOptions(), nil
	}
	if len(o.Extensions) == 0 && o.Maintenance.IsZero() && o.firstSQL.IsZero() {
		return nil, nil
	}

	file, err := work.root.Create(initFileName, 0o600)
	if err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}
	// The option files may turn autocommit off, which would leave these changes in an open transaction.
	_, err = file.WriteString("SET SESSION autocommit = 1;\n" + o.firstSQL.Reveal() + o.Extensions.InitFileSQL() + o.maintenanceScript())
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("test-start: %w", err)
	}

	return append(o.Extensions.PluginLoadOptions(), "--init-file="+work.paths.Work+"/"+initFileName), nil
}

// compareExtensions compares this node's extensions (o.Extensions) with those of the clone. Extensions are the plugins,
// components and similar rows in the mysql schema. The result kept lists this node's extensions that the clone has too.
// The result differingTables lists the tables of the mysql schema in which the two differ. If the clone's extensions
// cannot be read, it logs a warning and treats the clone as having none.
func (o *Options) compareExtensions(ctx context.Context, db *mysql.Server) (kept, differingTables []string) {
	if len(o.Extensions) == 0 {
		return nil, nil
	}

	inClone, err := db.Extensions(ctx)
	if err != nil {
		o.Logger.Warn("cannot read the clone's plugins", "error", err)
	}
	return o.Extensions.Compare(inClone)
}

// maintenanceScript returns the SQL that gives a clone the host's maintenance login, such as Debian's debian-sys-maint.
// The SQL is for mysqld's --init-file. mysqld runs that file with all privileges, so the sidecar's account needs no
// privilege to manage accounts. This SQL must come last in the file, because mysqld skips the rest after an error.
func (o *Options) maintenanceScript() string {
	if o.Maintenance.IsZero() {
		return ""
	}
	return strings.Join(o.Maintenance.Statements(detectEngine(o.Paths).flavor), ";\n") + ";\n"
}
