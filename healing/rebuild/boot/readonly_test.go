package boot

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/service"
)

func TestEnsureReadOnlyStart(t *testing.T) {
	const (
		other    = `"max_connections":{"Metadata":{"Timestamp":1798401916123456},"Value":"99"}`
		writable = `{"Version":2,"mysql_dynamic_variables":{` + other + `,"read_only":{"Value":"OFF"},"super_read_only":{"Value":"OFF"}}}`
		readOnly = `{"Version": 2, "mysql_dynamic_variables": {"read_only": {"Value": "ON"}}}`
	)
	for name, c := range map[string]struct {
		leased     bool
		file, want string
	}{
		"OFF is removed": {true, writable, `{"Version":2,"mysql_dynamic_variables":{` + other + `}}`},
		"ON stays":       {true, readOnly, readOnly},
		"no lease":       {false, writable, writable},
		"invalid JSON is left for mysqld to report": {true, "{", "{"},
	} {
		stateDir, dir := t.TempDir(), t.TempDir()
		files := map[string]string{filepath.Join(dir, "mysql.ibd"): "", filepath.Join(dir, "mysqld-auto.cnf"): c.file}
		if c.leased {
			files[service.ReadOnlyEnvPath(stateDir)] = service.ReadOnlyEnv
		}
		for path, text := range files {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := EnsureReadOnlyStart(stateDir, dir, slog.New(slog.DiscardHandler))
		if got, _ := os.ReadFile(filepath.Join(dir, "mysqld-auto.cnf")); err != nil || string(got) != c.want {
			t.Errorf("%s: got %s, %v; want %s", name, got, err, c.want)
		}
	}
}
