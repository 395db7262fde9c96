package install

import (
	"fmt"
	"strings"
	"testing"

	"resilver/config"
	"resilver/watchdog/mysql"
)

// TestDropCommandNamesOnlyOwnAccounts also checks that the command disables the binary log. The suites of `make
// systemd` run the command.
func TestDropCommandNamesOnlyOwnAccounts(t *testing.T) {
	for _, c := range []struct{ flavor, user, client, want string }{
		{"mysql", "resilver", "mysql", "resilver@localhost, resilver_clone@localhost"},
		{"", "resilver", "mysql", "resilver@localhost, resilver_clone@localhost"},
		{"mysql", "admin", "mysql", "resilver_clone@localhost"},
		{"mariadb", "resilver", "mariadb", "resilver@localhost"},
		{"mariadb", "root", "", ""},
	} {
		cfg := config.Default()
		cfg.MySQL.User, cfg.MySQL.Replication.User, cfg.MySQL.Socket = c.user, "repl", "/run/my db.sock"
		line := dropAccountsCommand(cfg, c.flavor)
		_, names, _ := strings.Cut(strings.TrimSuffix(line, "'"), "DROP USER IF EXISTS ")
		names, _, _ = strings.Cut(names, ";")
		if names != c.want || line != "" && !strings.HasPrefix(line, c.client+" -S '/run/my db.sock' -e 'SET sql_log_bin=0; ") {
			t.Errorf("%q as %s: %s", c.flavor, c.user, line)
		}
	}
}

func TestOnlyOwnAccountsAreExemptedFromExpiry(t *testing.T) {
	for osUser, want := range map[string]string{
		"":     "[resilver@localhost resilver_replica@10.0.%]",
		"root": "[resilver_replica@10.0.%]",
	} {
		accounts := []mysql.PasswordExpiry{
			{User: "repl", Host: "localhost"},
			{User: "resilver", Host: "%"},
			{User: "resilver", Host: "localhost"},
			{User: "resilver_replica", Host: "10.0.%"},
		}
		if got := fmt.Sprint(ownAccounts(accounts, mysql.GrantsOptions{Name: "resilver", OSUser: osUser})); got != want {
			t.Errorf("system user %q: got %s, want %s", osUser, got, want)
		}
	}
}
