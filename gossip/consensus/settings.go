package consensus

import (
	"context"
	"errors"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxSettings limits the number of cluster-wide settings. The configuration has fewer keys than that.
const maxSettings = 256

// Setting is the cluster-wide value of a configuration key.
type Setting struct {
	Value string      `json:"value"` // in YAML syntax
	By    string      `json:"by"`    // the operator who set it
	At    state.Stamp `json:"at"`
}

// clusterSettings holds all cluster-wide settings. This package does not interpret them.
type clusterSettings struct {
	Keys map[string]Setting `json:"keys"`
	// Index is the version of the settings. It is derived from the serial of the command that last changed them.
	Index uint64 `json:"index"`
}

// epochOrZero returns c.Index, which is the epoch (version number) of the settings. It returns 0 if c is nil, which
// means that nothing was ever set.
func (c *clusterSettings) epochOrZero() uint64 {
	if c == nil {
		return 0
	}
	return c.Index
}

// configure sets or unsets the cluster-wide settings in cmd.Set. It is a compare-and-swap: cmd.Epoch must be the
// current version of the settings. The new version is normally serial, the command's sequence number.
func (s *clusterState) configure(serial uint64, cmd command) commandResult {
	if cmd.Epoch != s.Config.epochOrZero() {
		return commandResult{Code: codeStale}
	}

	next := clusterSettings{Keys: map[string]Setting{}, Index: serial}
	if s.Config != nil {
		maps.Copy(next.Keys, s.Config.Keys)
		// The version must increase. If the cluster was re-formed after a loss of quorum, the previous version may
		// exceed serial.
		next.Index = max(serial, s.Config.Index+1)
	}

	for key, value := range cmd.Set {
		if value == nil {
			delete(next.Keys, key)
			continue
		}
		if len(key) > maxTextBytes || len(*value) > maxTextBytes {
			return invalid("the setting is too long")
		}
		if current, exists := next.Keys[key]; exists && current.Value == *value {
			continue // keep who set it and when
		}
		next.Keys[key] = Setting{Value: *value, By: truncateText(cmd.Operator), At: s.now()}
	}
	if len(next.Keys) > maxSettings {
		return invalid("there are too many settings")
	}

	s.Config = &next
	return commandResult{Code: codeOK}
}

// Settings returns this node's latest copy of the cluster-wide settings. The version increases with every change.
func (n *Node) Settings() (keys map[string]Setting, version uint64) {
	settings := n.config.Load()
	if settings == nil {
		return nil, 0
	}
	return settings.Keys, settings.Index
}

// UpdateSettings changes cluster-wide settings on behalf of the named operator. The map newValues has the new value of
// each key to change, or nil to unset the key. It retries if the settings were changed concurrently.
func (n *Node) UpdateSettings(ctx context.Context, newValues map[string]*string, operator string) error {
	ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
	defer cancel()

	for {
		_, expectedVersion := n.Settings()
		cmd := command{Op: opConfigure, Set: newValues, Operator: operator, Epoch: expectedVersion}
		err := n.submitAndWait(ctx, "change the cluster-wide settings", cmd)
		if !errors.Is(err, model.ErrStateChanged) {
			return err
		}

		// If the newer settings have not reached this node yet, wait before retrying.
		_, currentVersion := n.Settings()
		if currentVersion == expectedVersion && !sleep(ctx, time.Second) {
			return err
		}
	}
}
