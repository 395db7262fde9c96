package install

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// TestUnsuitableHostIsRefused checks that each problem of the host is reported with a fix, without inspecting the
// server.
func TestUnsuitableHostIsRefused(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"/usr/bin", "/etc", "/var/lib"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	properties := ".ExecStart property a(sasbttttuii) 1\n"
	run := func(context.Context, ...string) (string, error) { return properties, nil }
	p := &planner{Options: Options{Machine: Machine{Root: root, Run: run}, Process: &Process{}}}
	refuses := func(want string) {
		t.Helper()
		if err := p.refuseMachine(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
	refuses("this host does not run systemd")
	if err := os.MkdirAll(filepath.Join(root, "/run/systemd/system"), 0o700); err != nil {
		t.Fatal(err)
	}
	refuses("is not managed by systemd")
	p.Process.Unit = "mysql.service"
	refuses("this systemd lacks ExecCondition=")
	properties += ".ExecCondition property a(sasbttttuii) 0\n"
	if err := p.refuseMachine(t.Context()); err != nil {
		t.Error(err)
	}
	if err := p.checkFreeSpace(1<<62, "/etc"); err == nil || !strings.Contains(err.Error(), "MiB are free in /etc") {
		t.Errorf("a full disk: %v", err)
	}
}

// TestUnsupportedServerIsRefused covers servers that a sidecar could not manage.
func TestUnsupportedServerIsRefused(t *testing.T) {
	for want, change := range map[string]func(*Server){
		"member of a replication group":                             func(s *Server) { s.Observation.GroupMember = true },
		"gtid_mode is OFF_PERMISSIVE":                               func(s *Server) { s.Variables["gtid_mode"] = "OFF_PERMISSIVE" },
		"on that server: SET GLOBAL master_info_repository='TABLE'": func(s *Server) { s.Variables["master_info_repository"] = "FILE" },
		"on that server: STOP REPLICA; SET GLOBAL super_read_only=OFF; SET GLOBAL master_info_repository='TABLE'; SET GLOBAL super_read_only=ON; START REPLICA": func(s *Server) {
			s.Variables["master_info_repository"], s.Observation.SuperReadOnly, s.Observation.Sources = "FILE", true, []state.SourceStatus{{AutoPosition: true}}
		},
		"gtid_mode is OFF, but resilver requires GTIDs": func(s *Server) {
			s.Variables["gtid_mode"], s.Observation.Sources = "OFF", []state.SourceStatus{{Host: "db1"}}
		},
		"=1 FOR CHANNEL 'east'; START": func(s *Server) { s.Observation.Sources = []state.SourceStatus{{Channel: "east"}} },
		"CHANGE MASTER 'east' TO": func(s *Server) {
			s.Observation.Flavor, s.Observation.Sources = "mariadb", []state.SourceStatus{{Channel: "east"}}
		},
		"SOURCE_AUTO_POSITION=1": func(s *Server) { s.Observation.Sources = []state.SourceStatus{{Host: "db1"}} },
		"":                       func(s *Server) { s.Observation.Sources = []state.SourceStatus{{Host: "db1", AutoPosition: true}} },
	} {
		s := &Server{Variables: map[string]string{"gtid_mode": "ON"}}
		s.Observation.Flavor, s.Observation.VersionNumber = "mysql", 80400
		change(s)
		p := &planner{Options: Options{Server: s}}
		err := p.checkServerAndChooseRole(context.Background())
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
