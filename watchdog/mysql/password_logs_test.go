package mysql

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/config/quote"
	"resilver/config/secret"
)

// logEverything turns on the general and slow query logs for new sessions, until the test ends.
func (n *node) logEverything(t *testing.T) {
	t.Helper()
	n.mustExec(t,
		"SET GLOBAL general_log_file = "+quote.Literal(filepath.Join(n.dir, "general.log")),
		"SET GLOBAL slow_query_log_file = "+quote.Literal(filepath.Join(n.dir, "slow.log")),
		"SET GLOBAL general_log = ON, GLOBAL slow_query_log = ON, GLOBAL long_query_time = 0, GLOBAL log_slow_admin_statements = ON")
	n.server.closeIdleSessions()
	t.Cleanup(func() {
		_, _ = n.root.Exec("SET GLOBAL general_log = OFF, GLOBAL slow_query_log = OFF, GLOBAL long_query_time = DEFAULT")
	})
}

// logsWith returns the names of the node's logs that contain the text.
func (n *node) logsWith(t *testing.T, text string) []string {
	t.Helper()
	var names []string
	for _, pattern := range []string{n.dir + "/*.log", n.datadir + "/binlog.0*", n.datadir + "/*relay*.0*"} {
		paths, _ := filepath.Glob(pattern)
		for _, path := range paths {
			if content, _ := os.ReadFile(path); strings.Contains(string(content), text) {
				names = append(names, filepath.Base(path))
			}
		}
	}
	return names
}

func TestGrantsLogNoPassword(t *testing.T) {
	const password = "Unlogged-sidecar-1"
	onBothPairs(t, func(t *testing.T, p *pair, flavor string) {
		p.source.logEverything(t)
		if p.source.isMariaDB { // it refuses hashes while it validates passwords
			p.source.mustExec(t, "INSTALL SONAME 'simple_password_check'")
			defer p.source.mustExec(t, "UNINSTALL SONAME 'simple_password_check'")
		}

		account := GrantsOptions{Flavor: flavor, Version: p.source.version, Account: AccountSidecar, Name: "unlogged", Password: pw(password)}
		statements, err := Grants(account)
		if err != nil {
			t.Fatal(err)
		}
		p.source.mustExec(t, AllowPasswordHashes(statements)...)
		defer p.source.mustExec(t, "DROP USER unlogged@localhost")
		if err := p.source.loginAs(t, "root", secret.Secret{}).Install(t.Context(), Installation{Accounts: []GrantsOptions{account}}); err != nil {
			t.Fatal(err)
		}

		p.waitHealthy(t)
		for _, n := range []*node{p.source, p.replica} {
			if logs := n.logsWith(t, password); len(logs) > 0 {
				t.Errorf("the password is in %v", logs)
			}
			if obs := n.loginAs(t, account.Name, account.Password).Observe(t.Context()); !obs.Reachable {
				t.Error(obs.Err)
			}
		}
		if p.source.isMariaDB && p.source.queryValue(t, "SELECT @@GLOBAL.strict_password_validation") != "1" {
			t.Error("strict_password_validation was left off")
		}
	})
}

func TestRepointingLogsNoPassword(t *testing.T) {
	const passwordPart = "word ?; -- x" // of replPassword; quoting leaves it unchanged
	onBothPairs(t, func(t *testing.T, p *pair, _ string) {
		ctx, n := t.Context(), p.replica
		source, err := n.server.SourceConfig(ctx)
		if err != nil {
			t.Fatal(err)
		}
		source.Password = pw(replPassword)
		n.logEverything(t)
		before := n.logsWith(t, passwordPart) // the test servers' own CREATE USER

		err = errors.Join(n.server.Attach(ctx, source), n.server.Repoint(ctx, source, RepointOptions{}))
		p.waitHealthy(t)
		if err := errors.Join(err, n.server.SetSourcePassword(ctx, source)); err != nil {
			t.Fatal(err)
		}

		if logs := n.logsWith(t, passwordPart); slices.ContainsFunc(logs, func(log string) bool { return !slices.Contains(before, log) }) {
			t.Errorf("the password is in %v; it was in %v before", logs, before)
		}
		start := map[bool]string{false: "START REPLICA FOR CHANNEL ''", true: "START SLAVE ''"}[n.isMariaDB]
		if logs := strings.Join(n.logsWith(t, start), " "); !strings.Contains(logs, "general.log") || !strings.Contains(logs, "slow.log") {
			t.Errorf("the statement after the change is only in %q", logs)
		}
	})
}

func TestMariaDBRepointsWithoutSuper(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	n := p.replica
	account := GrantsOptions{Flavor: flavorMariaDB, Account: AccountSidecar, Name: "nosuper", Password: pw("x")}
	statements, err := Grants(account)
	if err != nil {
		t.Fatal(err)
	}
	n.execUnlogged(t, append(statements, "REVOKE SUPER ON *.* FROM nosuper@localhost")...)
	defer n.execUnlogged(t, "DROP USER nosuper@localhost")

	source, err := n.server.SourceConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	source.Password = pw(replPassword)
	if err := n.loginAs(t, account.Name, account.Password).Repoint(t.Context(), source, RepointOptions{}); err != nil {
		t.Fatal(err)
	}
	p.waitHealthy(t)
}
