package service

import "testing"

func TestReadOnlyStartIsUnsupportedThroughAScript(t *testing.T) {
	for _, c := range []struct {
		command []string
		closes  bool
	}{
		{[]string{"/usr/sbin/mariadbd", "--defaults-file=/etc/my.cnf"}, true},
		{[]string{"numactl", "--interleave=all", "mysqld"}, true},
		{[]string{"/bin/sh", "-c", "exec /usr/sbin/mariadbd"}, false},
		{[]string{"/bin/sh", "-ec", "exec /usr/sbin/mariadbd"}, false},
		{[]string{"/bin/sh", "-c", "mariadbd"}, false},
		{[]string{"/usr/local/bin/start-database"}, false},
	} {
		s := &Supervisor{opts: SupervisorOptions{Command: c.command, ReadOnlyEnvFile: ReadOnlyEnvPath(t.TempDir())}}
		if got := s.status().SupportsReadOnlyStart; got != c.closes {
			t.Errorf("%q: closes: %t", c.command, got)
		}
	}
}
