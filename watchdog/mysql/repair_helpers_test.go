package mysql

import (
	"os/user"
	"slices"
	"testing"
)

// openRepairAccounts is an account with the rights that a repair needs, on both nodes.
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

// divergeReplica changes a replica without its source, and past its binary log.
func (p *pair) divergeReplica(t *testing.T, statements ...string) {
	t.Helper()
	begin, end := []string{"SET SESSION sql_log_bin = 0, sql_mode = ''"}, []string(nil)
	if !p.replica.isMariaDB {
		begin, end = append(begin, "SET GLOBAL super_read_only = OFF"), []string{"SET GLOBAL super_read_only = ON"}
	}
	p.replica.mustExec(t, slices.Concat(begin, statements, end)...)
}
