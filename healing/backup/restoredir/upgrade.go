package restoredir

import (
	"context"

	"resilver/healing/backup"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/series"
)

// Upgrade describes the upgrade of a restored backup to a later release series.
type Upgrade struct {
	ServerVersion string `json:"server_version"`
	// Finished is false after an interruption. The backup's own series can then no longer use the data either.
	Finished bool `json:"finished"`
}

// DataVersion returns the version of the server that last ran on the data of the backup m.
func (t *Target) DataVersion(m *backup.Manifest) string {
	if t.Upgrade != nil {
		return t.Upgrade.ServerVersion
	}
	return m.ServerVersion
}

// NeedsUpgrade reports whether the server must upgrade the data of the backup m before it can use it.
func (t *Target) NeedsUpgrade(m *backup.Manifest, server sandbox.ServeOptions) bool {
	return series.Of(t.DataVersion(m)) < series.Of(server.Version) || t.Upgrade != nil && !t.Upgrade.Finished
}

// RunUpgrade upgrades the backup m. datadir is t.Path, or the directory in which [Target.Unpack] still has the data.
func (t *Target) RunUpgrade(ctx context.Context, server sandbox.ServeOptions, datadir string, m *backup.Manifest) error {
	record := func(finished bool) error {
		t.Upgrade = &Upgrade{ServerVersion: server.Version, Finished: finished}
		if t.Restored == nil {
			return nil
		}
		return t.writeRecord(t.Restored)
	}

	if err := record(false); err != nil {
		return err
	}
	server.Settings = m.Settings
	if err := sandbox.UpgradeInDirectory(ctx, server, datadir); err != nil {
		return err
	}
	return record(true)
}
