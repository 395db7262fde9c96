package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/mysql"
)

// debianConfigPath returns the path of debian.cnf. Tests replace it with RESILVER_DEBIAN_CNF.
func (a *app) debianConfigPath() string {
	for _, variable := range slices.Backward(a.Environ) {
		if path, ok := strings.CutPrefix(variable, "RESILVER_DEBIAN_CNF="); ok {
			return path
		}
	}
	return mysql.DebianConfig
}

// printMaintenanceGrants prints the SQL that makes the local server accept the login in a debian.cnf.
func (a *app) printMaintenanceGrants(path, flavor string) error {
	login, err := mysql.ReadMaintenanceLogin(path, "")
	if err != nil {
		return fmt.Errorf("read the maintenance login: %w", err)
	}
	if login.IsZero() {
		return &usageError{fmt.Errorf("%q does not exist or has no password for %s in its [client] group", path, mysql.MaintenanceAccount)}
	}

	statements := login.RepairStatements(flavor)
	if a.wantsJSON() {
		return a.printJSON([]grantsOutput{{Role: "maintenance", Account: mysql.MaintenanceAccount, Statements: statements}})
	}
	text := quote.Comment("Run these on this host's server only, in one session. They do not replicate.")
	for _, statement := range statements {
		text += quote.Statement(statement)
	}
	_, err = io.WriteString(a.Stdout, text)
	return err
}
