//go:build proof

package sandbox

import (
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/mysql"
)

const maintenanceAccount = "'debian-sys-maint'@'localhost'"

func TestMaintenancePasswordReplacesTheDonors(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		c.options.Extensions = execInClone(t, c.options, c.root, "CREATE USER "+maintenanceAccount+" IDENTIFIED BY 'of the donor'",
			"GRANT RELOAD ON *.* TO "+maintenanceAccount, "ALTER USER "+maintenanceAccount+" PASSWORD EXPIRE", c.installValidation)
		c.options.CommandLine.Args = append(c.options.CommandLine.Args, "--loose-password-history=3", "--loose-password-require-current=ON",
			"--autocommit=0", "--sql-mode=ANSI,NO_BACKSLASH_ESCAPES")

		if result := c.testStart(t); result.MaintenanceErr != nil {
			t.Fatal(result.MaintenanceErr)
		}
		check(t, filepath.WalkDir(c.options.StagingArea, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			content, err := os.ReadFile(path)
			if strings.Contains(string(content), hostPassword) {
				t.Errorf("the password is in %s", path)
			}
			return err
		}))

		got := c.asMaintenance(t, "SHOW GRANTS", c.executed)
		if !strings.HasPrefix(got[0], "GRANT RELOAD ON") || got[1] != c.options.ReportedGTIDs {
			t.Errorf("privileges %s, GTIDs %s; want only RELOAD and %s", got[0], got[1], c.options.ReportedGTIDs)
		}
	})
}

func TestDeniedMaintenanceLoginDoesNotFailTheTestStart(t *testing.T) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) {
		execInClone(t, c.options, c.root, "CREATE USER "+maintenanceAccount+" ACCOUNT LOCK")
		if err := c.testStart(t).MaintenanceErr; !errors.Is(err, mysql.ErrDenied) {
			t.Errorf("a locked account: %v", err)
		}
	})
}

// asMaintenance starts the clone without changing it, and returns the results of queries that the host's login runs.
func (c maintenanceCase) asMaintenance(t *testing.T, queries ...string) []string {
	t.Helper()
	s, err := StartOnClone(t.Context(), c.options.Options, c.options.Datadir)
	check(t, err)
	defer func() { _ = s.Kill() }()
	db, err := sql.Open("mysql", "debian-sys-maint:"+hostPassword+"@unix("+s.Socket()+")/")
	check(t, err)
	defer func() { _ = db.Close() }()

	results := make([]string, len(queries))
	for i, query := range queries {
		check(t, db.QueryRowContext(t.Context(), query).Scan(&results[i]))
	}
	return results
}
