package mysql

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/sys/testtier"
)

// Install creates no GTID, and super_read_only is on again afterwards.
func TestInstallCreatesAccountsOnAReadOnlyReplica(t *testing.T) {
	testtier.Integration(t)
	n := lab.replica
	waitHealthy(t) // what other tests have left is applied
	ctx := t.Context()
	root, err := Open(Options{Socket: n.socket, User: "root", Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = root.Disconnect() })
	n.mustExec(t, "SET GLOBAL super_read_only=ON")
	before, err := root.ExecutedGTIDs(ctx)
	if err != nil {
		t.Fatal(err)
	}
	account := GrantsOptions{Flavor: "mysql", Account: AccountSidecar, Name: "equipped", Password: secret.New("it's a secret")}
	if err := root.Install(ctx, Installation{Accounts: []GrantsOptions{account}, Globals: map[string]string{"super_read_only": "ON"}}); err != nil {
		t.Fatal(err)
	}
	as, err := Open(Options{Socket: n.socket, User: "equipped", Password: account.Password, Timeout: 5 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = as.Disconnect() })
	obs := as.Observe(ctx)
	if !obs.Reachable || !obs.SuperReadOnly || obs.Executed != before {
		t.Errorf("afterwards the account sees %+v; before, the server had %s", obs, before)
	}
	missing, err := root.InactivePlugins(ctx)
	if err != nil || slices.Contains(missing, "auth_socket") {
		t.Errorf("inactive plugins: %v, %v", missing, err)
	}
	n.execUnlogged(t, "DROP USER equipped@localhost")
}
