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

// testimonyVersion is the version of witness.json.
const testimonyVersion = 1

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

func testimonyPath(stateDir string) string { return filepath.Join(stateDir, "witness.json") }

func loadTestimony(stateDir string) (persistentState, error) {
	t := persistentState{Version: testimonyVersion, Losses: map[string]model.HistoryLoss{}}
	was := t
	_, err := statedir.Load(testimonyPath(stateDir), &was)
	if err == nil && was.Version != testimonyVersion {
		err = fmt.Errorf("%s has version %d, but this release reads version %d", testimonyPath(stateDir), was.Version, testimonyVersion)
	}
	if err != nil {
		return t, err
	}
	if was.Losses == nil {
		was.Losses = t.Losses
	}
	return was, nil
}

// savePace is how often sets are written down that only grow.
const savePace = 30 * time.Second

// change is kept on disk before it counts, but for sets that have grown.
func (w *Detector) change(do func(*persistentState)) error {
	next := w.is
	next.Losses = maps.Clone(w.is.Losses)
	do(&next)
	for data := range next.Losses {
		if len(next.Losses) > maxLosses && data != next.DataID {
			delete(next.Losses, data)
		}
	}
	if next.steady() != w.is.steady() || time.Since(w.saved) >= savePace {
		if err := statedir.Store(testimonyPath(w.o.StateDir), next); err != nil {
			return fmt.Errorf("save the primary's GTID history: %w", err)
		}
		w.saved = time.Now()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.is = next
	return nil
}

// steady is all of it but what moves with every transaction.
func (t persistentState) steady() string {
	t.LocalExecuted, t.Primary.Executed = "", ""
	b, err := json.Marshal(t)
	if err != nil {
		return err.Error()
	}
	return string(b)
}
