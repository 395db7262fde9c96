package historyloss

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// stateVersion is the version of witness.json.
const stateVersion = 1

// persistentState is what a Witness keeps.
type persistentState struct {
	Version       int                `json:"version"`
	DataID        string             `json:"data"` // which data this node has: a rebuild brings others
	LocalExecuted string             `json:"own"`  // what they had executed when the primary was seen last, or the loss
	LocalBinlog   string             `json:"own_log"`
	Primary       primaryObservation `json:"primary"`
	// Accepted is the last decision of an operator that was taken up.
	Accepted state.Stamp `json:"accepted"`
	// Losses are by the data that they concern: a rollback brings old ones back.
	Losses map[string]model.HistoryLoss `json:"losses"`
}

// primaryObservation is a primary as it was seen last.
type primaryObservation struct {
	Node       string `json:"node"`
	ServerUUID string `json:"server"` // its server_uuid
	Executed   string `json:"executed"`
	Binlog     string `json:"log"` // see binlog.Logs.Newest
	// PrimarySinceMillis is since when the group has had it on record, in milliseconds; 0: not known.
	PrimarySinceMillis int64 `json:"reign,omitempty"`
}

// maxLosses bounds how many old datadirs are remembered.
const maxLosses = 16

func (t *persistentState) loss() *model.HistoryLoss {
	if l, lost := t.Losses[t.DataID]; lost {
		return &l
	}
	return nil
}

func statePath(stateDir string) string { return filepath.Join(stateDir, "witness.json") }

func loadState(stateDir string) (persistentState, error) {
	t := persistentState{Version: stateVersion, Losses: map[string]model.HistoryLoss{}}
	was := t
	_, err := statedir.Load(statePath(stateDir), &was)
	if err == nil && was.Version != stateVersion {
		err = fmt.Errorf("%s has version %d, but this release reads version %d", statePath(stateDir), was.Version, stateVersion)
	}
	if err != nil {
		return t, err
	}
	if was.Losses == nil {
		was.Losses = t.Losses
	}
	return was, nil
}

// saveInterval is how often sets are written down that only grow.
const saveInterval = 30 * time.Second

// update is kept on disk before it counts, but for sets that have grown.
func (w *Detector) update(do func(*persistentState)) error {
	next := w.state
	next.Losses = maps.Clone(w.state.Losses)
	do(&next)
	for data := range next.Losses {
		if len(next.Losses) > maxLosses && data != next.DataID {
			delete(next.Losses, data)
		}
	}
	if next.withoutGTIDSets() != w.state.withoutGTIDSets() || time.Since(w.savedAt) >= saveInterval {
		if err := statedir.Store(statePath(w.opts.StateDir), next); err != nil {
			return fmt.Errorf("save the primary's GTID history: %w", err)
		}
		w.savedAt = time.Now()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state = next
	return nil
}

// withoutGTIDSets is all of it but what moves with every transaction.
func (t persistentState) withoutGTIDSets() string {
	t.LocalExecuted, t.Primary.Executed = "", ""
	b, err := json.Marshal(t)
	if err != nil {
		return err.Error()
	}
	return string(b)
}
