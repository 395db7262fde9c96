package sidecar

import (
	"context"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/state"
)

// primarySettingsTimeout leaves time for the rest of a manifest if the primary does not answer.
const primarySettingsTimeout = 10 * time.Second

// describeSettings adds the primary's settings to a manifest, because the transactions that a restore replays run there
// first. If the primary is down or runs release 0.6, this node's stand in. primary may be nil.
func (s *Sidecar) describeSettings(ctx context.Context, m *backup.Manifest, primary *state.PrimaryRecord) error {
	if primary != nil && primary.Node != s.cfg.Node.Name {
		ctx, cancel := context.WithTimeout(ctx, primarySettingsTimeout)
		defer cancel()
		settings, err := s.peerPort.Client().DataSettings(ctx, primary.Node)
		if err == nil {
			m.SetSettings(settings)
			return nil
		}
		s.opts.Logger.Warn("cannot read the primary's settings; the backup records this node's instead", "error", err)
	}

	settings, err := s.server.DataSettings(ctx)
	if err == nil {
		m.SetSettings(settings)
	}
	return err
}
