package mysql

import (
	"os/user"
	"slices"
	"testing"
)

// openRepairAccounts creates an account with the privileges for row repair, and opens a Server with it on both nodes.
// The test must create the schema cmp, which is dropped afterwards.
func openRepairAccounts(t *testing.T, p *pair) (source, replica *Server) {
	t.Helper()
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	o := GrantsOptions{Flavor: "mysql", Version: p.source.version, Account: AccountSidecar, Name: "repairs", OSUser: me.Username, Repair: true}
	if p != &lab.pair {
		o.Flavor, o.OSUser, o.Password = "mariadb", "", pw(sidecarPassword)
	}
	statements, err := Grants(o)
	if err != nil {
		t.Fatal(err)
	}
	p.source.mustExec(t, statements...)
	t.Cleanup(func() {
		if err := execAll(p.source.root, "DROP DATABASE cmp", "DROP USER repairs@localhost"); err != nil {
			t.Error(err)
		}
	})
	return openServer(t, Options{User: o.Name, Password: o.Password, Socket: p.source.socket}), openServer(t, Options{User: o.Name, Password: o.Password, Socket: p.replica.socket})
}

// divergeReplica runs statements on the replica alone, without writing to its binary log.
func (p *pair) divergeReplica(t *testing.T, statements ...string) {
	t.Helper()
	begin, end := []string{"SET SESSION sql_log_bin = 0, sql_mode = ''"}, []string(nil)
	if !p.replica.isMariaDB {
		begin, end = append(begin, "SET GLOBAL super_read_only = OFF"), []string{"SET GLOBAL super_read_only = ON"}
	}
	p.replica.mustExec(t, slices.Concat(begin, statements, end)...)
}
