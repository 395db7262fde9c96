package mysql

import (
	"maps"
	"testing"
)

// Each case holds what a real server without these options reported, and where its files were.
func TestFillDefaultPaths(t *testing.T) {
	for name, c := range map[string]struct{ reported, want map[string]string }{
		"MariaDB by Debian": {
			map[string]string{"datadir": "/d/", "pid_file": "/run/mysqld/mysqld.pid", "relay_log_basename": "", "relay_log_index": ""},
			map[string]string{"datadir": "/d/", "pid_file": "/run/mysqld/mysqld.pid", "relay_log_basename": "/d/mysqld-relay-bin", "relay_log_index": "/d/mysqld-relay-bin.index"},
		},
		"MariaDB without options": {
			map[string]string{"datadir": "/d/", "pid_file": "/d/db1.pid", "relay_log_basename": "", "relay_log_index": ""},
			map[string]string{"datadir": "/d/", "pid_file": "/d/db1.pid", "relay_log_basename": "/d/db1-relay-bin", "relay_log_index": "/d/db1-relay-bin.index"},
		},
		"MariaDB, a pid file with dots": {
			map[string]string{"datadir": "/d/", "pid_file": "/d/foo.bar.pid", "relay_log_basename": "", "relay_log_index": ""},
			map[string]string{"datadir": "/d/", "pid_file": "/d/foo.bar.pid", "relay_log_basename": "/d/foo-relay-bin", "relay_log_index": "/d/foo-relay-bin.index"},
		},
		"MySQL, a relative pid file": {
			map[string]string{"datadir": "/d/", "pid_file": "mysqld.pid", "relay_log_basename": "/d/db1-relay-bin", "relay_log_index": "/l/x.index"},
			map[string]string{"datadir": "/d/", "pid_file": "/d/mysqld.pid", "relay_log_basename": "/d/db1-relay-bin", "relay_log_index": "/l/x.index"},
		},
		"never read": {nil, nil},
	} {
		if FillDefaultPaths(c.reported); !maps.Equal(c.reported, c.want) {
			t.Errorf("%s: %v, wanted %v", name, c.reported, c.want)
		}
	}
}
