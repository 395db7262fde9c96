package sandbox

import (
	"os/exec"
	"strings"
	"testing"
)

// The logs are those of MySQL 9.7 and MariaDB 10.11.
func TestValidationNamesTheOptionButNotItsValue(t *testing.T) {
	failed := &exec.ExitError{}
	for _, c := range []struct {
		log  string
		exit error
		want string // empty: valid
	}{
		{"0 [ERROR] [MY-000067] [Server] unknown variable 'pasword=hunter2'.\n", failed, "does not know the option pasword"},
		{"0 [Warning] mariadbd: unknown variable 'loose-old=hunter2'\n0 [ERROR] mariadbd: unknown variable 'gone=1'\n", failed, "does not know the option gone"},
		{"0 [Warning] [MY-000067] [Server] unknown variable 'loose_old=hunter2'.\n0 [ERROR] [MY-010088] [Server] Unknown locale: 'x'\n", failed, "Unknown locale"},
		{"0 [ERROR] mariadbd: unknown option '--bogus-flag'\n", failed, "does not know the option bogus_flag"},
		{"0 [ERROR] mariadbd: Error while setting value 'a' to 'hunter2' to 'innodb-flush-method'\n", nil, "value of the option innodb_flush_method"},
		{"mysqld: [ERROR] Wrong group definition in config file /etc/my.cnf at line 6.\n", failed, "/etc/my.cnf at line 6"},
		{"error: Wrong group definition in config file: /etc/my.cnf at line 6\n", failed, "/etc/my.cnf at line 6"},
		{"0 [ERROR] [MY-010088] [Server] Unknown locale: 'hunter2'\n", failed, "Unknown locale"},
		{"0 [ERROR] [MY-013180] [Server] Function 'clone' already exists.\n", nil, ""},
	} {
		got := ""
		if err := validationError(c.log, c.exit); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || strings.Contains(got, "hunter2") {
			t.Errorf("%q gives %q, want %q", c.log, got, c.want)
		}
	}
}

func TestFailedStartNamesEveryErrorButNoValue(t *testing.T) {
	log := "0 [ERROR] mariadbd: Can't open shared library 'hunter2.so'\n0 [ERROR] Failed to setup SSL\n0 [ERROR] Aborting\n"
	got := startError(&ServerError{Tail: log, Err: &exec.ExitError{}}).Error()
	if want := "mariadbd: Can't open shared library '...'; Failed to setup SSL"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
