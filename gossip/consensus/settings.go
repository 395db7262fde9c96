package consensus

import (
	"context"
	"errors"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Setting is the value of a key of the configuration that holds for all nodes.
type Setting struct {
	Value string      `json:"value"` // as in YAML
	By    string      `json:"by"`
	At    state.Stamp `json:"at"`
}

// clusterSettings are all of them. What they mean is not for this package.
type clusterSettings struct {
	Keys map[string]Setting `json:"keys"`
	// Index is the number of the command that made them, by which they are told apart and ordered.
	Index uint64 `json:"index"`
}

// epochOrZero is 0 where nothing was ever set.
func (c *clusterSettings) epochOrZero() uint64 {
	if c == nil {
		return 0
	}
	return c.Index
}

// maxSettings bounds the settings: there are fewer keys than that.
const maxSettings = 256

// configure sets some keys for all nodes, and takes others back.
func (s *clusterState) configure(serial uint64, c command) commandResult {
	if c.Epoch != s.Config.epochOrZero() {
		return commandResult{Code: codeStale}
	}
	next := clusterSettings{Keys: map[string]Setting{}, Index: serial}
	if was := s.Config; was != nil {
		maps.Copy(next.Keys, was.Keys)
		next.Index = max(serial, was.Index+1) // see appoint
	}
	for key, value := range c.Set {
		if value == nil {
			delete(next.Keys, key)
			continue
		}
		if len(key) > maxTextBytes || len(*value) > maxTextBytes {
			return invalid("the setting is too long")
		}
		if was, set := next.Keys[key]; set && was.Value == *value {
			continue
		}
		next.Keys[key] = Setting{Value: *value, By: truncateText(c.Reason), At: s.now()}
	}
	if len(next.Keys) > maxSettings {
		return invalid("there are too many settings")
	}
	s.Config = &next
	return commandResult{Code: codeOK}
}

// Settings are the keys that were set for all nodes, as far as this node knows. Their
// version is another one after each change.
func (n *Node) Settings() (keys map[string]Setting, version uint64) {
	c := n.config.Load()
	if c == nil {
		return nil, 0
	}
	return c.Keys, c.Index
}

// Configure sets keys for all nodes; nil takes one back.
func (n *Node) Configure(ctx context.Context, set map[string]*string, by string) error {
	ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
	defer cancel()
	for {
		_, was := n.Settings()
		err := n.submitAndWait(ctx, "change the cluster-wide settings", command{Op: opConfigure, Set: set, Reason: by, Epoch: was})
		if _, now := n.Settings(); !errors.Is(err, model.ErrStateChanged) || now == was && !sleep(ctx, time.Second) {
			return err
		}
	}
}
