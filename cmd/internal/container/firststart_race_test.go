package container

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/config"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeSidecar is a sidecar that assigns a role to a waiting node.
type fakeSidecar struct {
	admin.Daemon
	role         state.Role
	beforeAnswer func() // runs before each answer
}

func (a fakeSidecar) Status(context.Context) (admin.Status, error) {
	a.beforeAnswer()
	return admin.Status{FirstStart: &policy.FirstStart{Role: a.role, Reason: "as the test says"}}, nil
}

// TestDataCopiedIntoWaitingVolumeIsPreserved copies data into the volume of a waiting node at various moments. The data
// must stay unchanged, and the node must stop reporting that it is empty.
func TestDataCopiedIntoWaitingVolumeIsPreserved(t *testing.T) {
	const later = `echo old > "$dir/../ibdata1"; mkdir "$dir/../mysql"`
	for name, c := range map[string]struct {
		marked    bool   // an old datadir with a rebuild's no-start marker is copied in
		meanwhile bool   // data is copied in while the sidecar is queried
		install   string // shell commands that run while a new datadir is initialized
		role      state.Role
	}{
		"an old datadir, with its marker":                      {marked: true, role: state.RoleReplica},
		"an old datadir with its marker, on the first primary": {marked: true, role: state.RolePrimary},
		"while it waits":                                 {meanwhile: true, role: state.RoleReplica},
		"while the first primary waits":                  {meanwhile: true, role: state.RolePrimary},
		"while a new datadir is made":                    {install: later, role: state.RoleReplica},
		"while the first datadir of the cluster is made": {install: later, role: state.RolePrimary},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			program := "#!/bin/sh\nset -e\ndir=${1#--datadir=}\nmkdir -p \"$dir/mysql\"\necho new > \"$dir/ibdata1\"\n" + c.install + "\n"
			if err := os.WriteFile(filepath.Join(dir, "mariadb-install-db"), []byte(program), 0o755); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			n := &node{cfg: config.Default(), environ: func(string) string { return "none" }, server: &server{flavor: flavorMariaDB,
				datadir: filepath.Join(dir, "data"), CommandLine: sandbox.CommandLine{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}}}
			n.opts.Logger = slog.New(slog.DiscardHandler)
			n.cfg.StateDir, n.cfg.Admin.Socket = filepath.Join(dir, "state"), filepath.Join(dir, "s")
			createFiles(t, dir, "state/", "data/")
			if err := n.recordStartPhase(); err != nil || !boot.AwaitsFirstStart(n.cfg.StateDir) {
				t.Fatalf("an empty volume does not wait: %v", err)
			}
			ibdata := filepath.Join(n.server.datadir, "ibdata1")
			arrive := func() {
				createFiles(t, n.server.datadir, "mysql/")
				if err := os.WriteFile(ibdata, []byte("old\n"), 0o600); err != nil {
					t.Error(err)
				}
			}
			if c.marked {
				arrive()
				if err := datadir.MarkNoStart(n.server.datadir, "kept by a rebuild"); err != nil {
					t.Fatal(err)
				}
				if err := n.recordStartPhase(); err != nil {
					t.Error(err)
				}
			}
			sidecar, err := admin.Listen(admin.Options{Socket: n.cfg.Admin.Socket, Logger: n.opts.Logger, Daemon: fakeSidecar{role: c.role, beforeAnswer: func() {
				if c.meanwhile {
					arrive()
				}
			}}})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			served := make(chan error, 1)
			go func() { served <- sidecar.Serve(ctx) }()
			started := n.runFirstStart(ctx)
			cancel()
			if err := <-served; err != nil {
				t.Error(err)
			}
			if text, err := os.ReadFile(ibdata); string(text) != "old\n" {
				t.Errorf("the data were replaced: %q, %v", text, err)
			}
			if boot.AwaitsFirstStart(n.cfg.StateDir) {
				t.Error("the others hear that there are no data")
			}
			if !c.marked && started == nil {
				t.Error("a server is started on data that may not be complete yet")
			}
			if err := n.recordStartPhase(); err != nil {
				t.Errorf("the next start: %v", err)
			}
			if has, _, err := inspectVolume(n.server.datadir); has != hasData || err != nil {
				t.Errorf("the datadir counts as %s, %v", has, err)
			}
		})
	}
}
