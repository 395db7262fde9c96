package mysql

import (
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

func TestReplicationAccountIsLoggedDespiteBinlogDoDB(t *testing.T) {
	testtier.Integration(t)
	n := mariaNode(t, "filtered", 81, "binlog_do_db=absent", "binlog_do_db=app")
	if err := n.initMariaDBDatadir(); err != nil {
		t.Fatal(err)
	}
	mustStart(t, n)

	create := func() error {
		return n.server.CreateReplicationAccounts(t.Context(), "first", pw("secret"), []string{"%"})
	}
	write := func() error { return n.server.WriteReplicationAccount(t.Context(), "second", pw("secret")) }

	if err := create(); err == nil || !strings.Contains(err.Error(), "CREATE DATABASE `absent`") {
		t.Errorf("no schema is logged, but the result is %v", err)
	}

	n.execUnlogged(t, "CREATE DATABASE app")
	for name, change := range map[string]func() error{"create": create, "write": write} {
		before := n.queryValue(t, "SELECT @@GLOBAL.gtid_binlog_pos")
		if err := change(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if n.queryValue(t, "SELECT @@GLOBAL.gtid_binlog_pos") == before {
			t.Errorf("%s: the account did not reach the binary log", name)
		}
	}
}
