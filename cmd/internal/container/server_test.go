package container

import (
	"slices"
	"strings"
	"testing"

	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/healing/rebuild/boot"
)

// TestOnlyMissingOptionsAreAdded checks that a configured option is kept whatever its value, except for the
// bind_address and log_error that packages set for an ordinary host.
func TestOnlyMissingOptionsAreAdded(t *testing.T) {
	for _, c := range []struct {
		flavor   string
		given    map[string]string
		has, not []string
	}{
		{flavorMySQL, nil, []string{"--gtid_mode=ON", "--report_host=db1", "--socket=" + defaultSocket}, []string{"--bind-address=*", "--skip-log-error"}},
		{flavorMySQL, map[string]string{"gtid_mode": "OFF", "server_id": "7", "socket": "/run/x.sock"}, nil, []string{"--gtid_mode=ON", "--socket="}},
		{flavorMariaDB, nil, []string{"--log_bin=binlog", "--log_slave_updates=ON", "--ignore-db-dirs=.resilver"}, []string{"--gtid_mode=ON"}},
		{flavorMariaDB, map[string]string{"log_bin": "mysql-bin", "bind_address": "127.0.0.1", "log_error": "/var/log/x"}, []string{"--bind-address=*", "--skip-log-error"}, []string{"--log_bin="}},
	} {
		s := &server{flavor: c.flavor}
		s.addMissingOptions(c.given, "db1")
		all := strings.Join(s.addedOptions, " ") + " "
		for _, want := range c.has {
			if !strings.Contains(all, want+" ") {
				t.Errorf("%s with %v lacks %s: %s", c.flavor, c.given, want, all)
			}
		}
		for _, no := range c.not {
			if strings.Contains(all, no) {
				t.Errorf("%s with %v has %s: %s", c.flavor, c.given, no, all)
			}
		}
	}
}

func TestNonServerCommandsArePassedThrough(t *testing.T) {
	for command, other := range map[string]bool{"mysqld": false, "mysqld --max-connections=5": false, "--max-connections=5": false, "": false,
		"bash": true, "mysqld --verbose --help": true, "--version": true, "mysqldump --all-databases": true} {
		argv, is := Passthrough(strings.Fields(command))
		if is != other || is && !strings.HasSuffix(strings.Join(argv, " "), command) {
			t.Errorf("%q: other %t, %q", command, is, argv)
		}
	}
}

// TestAccountStatementsDependOnPhase checks in particular that a server that awaits a clone gets no account that would
// prevent its provisioning.
func TestAccountStatementsDependOnPhase(t *testing.T) {
	cfg, environ := config.Default(), func(name string) string {
		return map[string]string{entrypointVariable: "none", "MYSQL_ROOT_PASSWORD": `o'brien\`, "MYSQL_DATABASE": "my_shop", "MYSQL_USER": "app", "MYSQL_PASSWORD": "x"}[name]
	}
	s := &server{flavor: flavorMySQL, version: 90799}
	statements := func(phase boot.Phase) string {
		t.Helper()
		all, err := s.accountStatements(cfg, phase, environ)
		if err != nil || slices.Index(all, "SET SESSION sql_log_bin=0") != 0 {
			t.Fatalf("%s: %q, %v", phase, all, err)
		}
		return strings.Join(all, "\n")
	}
	if joins := statements(boot.PhaseJoining); strings.Contains(joins, "app") || strings.Contains(joins, "root@") {
		t.Errorf("an empty server gets\n%s", joins)
	}
	leads := statements(boot.PhaseBootstrapped)
	for _, want := range []string{`ALTER USER root@localhost IDENTIFIED BY 'o''brien\\'`, "CREATE DATABASE IF NOT EXISTS `my_shop`", "GRANT ALL ON `my\\_shop`.* TO 'app'@'%'"} {
		if !strings.Contains(leads, want) {
			t.Errorf("the first server lacks %s:\n%s", want, leads)
		}
	}
	if later := statements(boot.PhaseNone); strings.Contains(later, "root@") {
		t.Errorf("a later start sets the password again:\n%s", later)
	}

	cfg.MySQL.Replication.User = clustersecret.ReplicationUser
	if later := statements(boot.PhaseNone); !strings.Contains(later, "'resilver_replica'@'%' PASSWORD EXPIRE NEVER") {
		t.Errorf("an existing replication account can still expire:\n%s", later)
	}
}
