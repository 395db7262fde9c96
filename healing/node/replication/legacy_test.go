package replication

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"resilver/watchdog/model/modeltest"
)

// The files are as earlier releases wrote them, after a failover from db1 to db2 that began at epoch 7.
func TestStateOfEarlierReleasesIsHonoured(t *testing.T) {
	const settings = `"primary": "db2", "host": "db2", "settings": {"host": "db2", "delay": 3600}`
	type files = map[string]string
	type server struct {
		source  string
		running Set
	}

	for name, c := range map[string]struct {
		files           files
		before, after   server
		delay           int
		semiSyncEnabled bool
	}{
		"a scan":                 {files: files{"threads.json": `{"scan": {"stopped": {"applier": true}, "until": true, "primary": "db2"}}`}, before: server{"db2", receiver}, after: server{"db2", Both}},
		"two holders":            {files: files{"threads.json": `{"donor backup": {"stopped": {"applier": true}}, "semi-sync change": {"stopped": {"receiver": true}}}`}, before: server{"db2", Set{}}, after: server{"db2", Both}},
		"a failover":             {files: files{"threads.json": `{"role change": {"stopped": {"receiver": true, "applier": true}, "primary": "db1"}}`}, before: server{"db1", applier}, after: server{"db2", Both}},
		"a stopped applier":      {files: files{"threads.json": `{"role change": {"stopped": {"receiver": true}, "primary": "db1"}}`}, before: server{"db1", Set{}}, after: server{"db2", receiver}},
		"a candidate's catch-up": {files: files{"threads.json": `{"role change": {"stopped": {"receiver": true, "applier": true}, "primary": "db1"}}`}, before: server{"db4", Both}, after: server{"db2", Both}},
		"a missed failover":      {files: files{"threads.json": `{"restart": {"stopped": {"receiver": true, "applier": true}, "primary": "db1"}}`}, before: server{"db1", Set{}}, after: server{"db2", Both}},
		"a removed source": {
			files: files{"threads.json": `{"role change": {"stopped": {"receiver": true}}, "source change": {"source_change": {` + settings + `, "repoint": {"leave_applier_stopped": true}}}}`},
			after: server{"db2", receiver}, delay: 3600,
		},
		"an abandoned change":      {files: files{"threads.json": `{"source change": {"source_change": {` + settings + `, "abandoned": true}}}`}},
		"a change in its own file": {files: files{"follow.json": `{"primary": "db1"}`, "threads.json": `{"scan": {"stop`}, after: server{"db2", Both}},
		"a password change":        {files: files{"threads-stopped.json": "false\n"}, before: server{"db2", Set{}}, after: server{"db2", receiver}},
		"a failover in role.json":  {files: files{"role.json": `{"stopped": true, "applied": true}`}, before: server{"db1", Set{}}, after: server{"db2", Both}},
		"a reconnect in role.json": {files: files{"role.json": `{"reconnecting": true}`}, before: server{"db2", applier}, after: server{"db2", Both}},
		"a deliberate chain":       {files: files{"role.json": `{"followed": 7}`}, before: server{"db1", Both}, after: server{"db1", Both}},
		"a repoint that was given up": {
			files:  files{"role.json": `{"followed": 7, "semi_sync_off_for_source": "db1:0"}`},
			before: server{"db1", Both}, after: server{"db2", Both}, semiSyncEnabled: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNode(t)
			n.obs.SemiSync.ReplicaVariable = "replica"
			if source := c.before.source; source != "" {
				n.setSource(source, map[string]string{"db1": modeltest.UUID("old"), "db2": "p", "db4": "other"}[source], c.before.running)
			}
			for name, text := range c.files {
				if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}

			var old LegacyState
			if text, found := c.files["role.json"]; found && json.Unmarshal([]byte(text), &old) != nil {
				t.Fatal("role.json is invalid")
			}
			n.restartSidecar()
			n.sidecar.Import(old)
			if err := n.sidecar.saveIntent(saveTimeout); err != nil {
				t.Fatal(err)
			}
			n.restartSidecar() // the converted state must do as well

			err := n.sidecar.Sync(t.Context())
			got := server{running: n.running()}
			if src := n.obs.Source(); src != nil {
				got.source = src.Host
			}
			if err != nil || got != c.after || n.source.Delay != c.delay || n.obs.SemiSync.ReplicaEnabled != c.semiSyncEnabled {
				t.Errorf("got %+v with %+v, %v", got, n.source, err)
			}
			if left, _ := filepath.Glob(filepath.Join(n.dir, "[ft]*.json")); len(left) > 0 != (n.sidecar.RemovedSettings() != nil) {
				t.Errorf("left: %v", left)
			}
		})
	}
}

func TestReplicaThatAnEarlierReleaseHasStoppedAcknowledgesNoFormerPrimary(t *testing.T) {
	n := newFakeNode(t)
	n.setSource("db0", "earlier", applier)
	n.obs.SemiSync.ReplicaVariable, n.obs.SemiSync.ReplicaEnabled, n.hiddenErrant = "replica", true, "0-1-70"
	n.sidecar.Import(LegacyState{ReceiverStopped: true, ApplierWasRunning: true})

	if err := n.sidecar.Sync(t.Context()); err == nil || n.running() != Both || n.obs.SemiSync.ReplicaEnabled {
		t.Errorf("running: %+v, with %+v, after %v", n.running(), n.obs.SemiSync, err)
	}
}
