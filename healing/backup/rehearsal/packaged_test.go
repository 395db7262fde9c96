package rehearsal

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOptionsThatNewPackagesRemove(t *testing.T) {
	etc, root := t.TempDir(), t.TempDir()
	for path, text := range map[string]string{
		etc + "/my.cnf":                      "!includedir " + etc + "/conf.d\n",
		etc + "/conf.d/50-server.cnf":        "[mysqld]\ncollation-server = utf8mb4_general_ci\nexpire_logs_days = 10\nsql_mode = ''\n",
		etc + "/conf.d/90-own.cnf":           "[mysqld]\nsql_mode = ''\nold_mode = ''\n",
		root + etc + "/conf.d/50-server.cnf": "[mariadbd]\nexpire_logs_days = 10\n#collation-server = utf8mb4_general_ci\n",
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for name, want := range map[string]bool{"collation_server": true, "expire_logs_days": false, "sql_mode": false, "old_mode": false, "port": false} {
		if got := removedByPackages(name, []string{"--defaults-file=" + etc + "/my.cnf"}, root); got != want {
			t.Errorf("%s: removed is %t, want %t", name, got, want)
		}
	}
}
