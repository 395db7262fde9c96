package historyloss

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

const (
	// stateVersion is the format version of witness.json.
	stateVersion = 1
	// maxLosses limits the number of datadirs for which a loss is kept.
	maxLosses = 16
	// saveInterval is how often the state is written if only its GTID sets have changed.
	saveInterval = 30 * time.Second
)

// persistentState is the content of witness.json.
type persistentState struct {
	Version int `json:"version"`
	// DataID identifies this node's data. A rebuild changes it.
	DataID string `json:"data"`
	// LocalExecuted and LocalBinlog are this node's GTID set and newest binary log at the time when
	// Primary or the loss was recorded.
	LocalExecuted string             `json:"own"`
	LocalBinlog   string             `json:"own_log"`
	Primary       primaryObservation `json:"primary"`
	// Accepted is the time of the last `resilver accept` that was applied.
	Accepted state.Stamp `json:"accepted"`
	// DiscardsApplied is the time of the last one whose list of discarded transactions was applied.
	DiscardsApplied state.Stamp `json:"discards_applied,omitzero"`
	// Contested is the first GTID of this node that a read-only primary has lost; see trackContested.
	Contested string `json:"contested,omitempty"`
	// LastWritable is from the last time that writes stopped; see trackLastWritable.
	LastWritable model.LastWritable `json:"last_writable,omitzero"`
	// Losses is keyed by data ID, because a rollback restores an old datadir and with it its loss.
	Losses map[string]model.HistoryLoss `json:"losses"`
}

// primaryObservation is the identity and position of the primary at one check.
type primaryObservation struct {
	Node       string `json:"node"`
	ServerUUID string `json:"server"`
	Executed   string `json:"executed"`
	Binlog     string `json:"log"` // see binlog.Logs.Newest
	// PrimarySinceMillis is the Unix time since which the primary record has named it, or 0 if unknown.
	PrimarySinceMillis int64 `json:"reign,omitempty"`
}

// loss returns the primary's loss of transactions that was recorded while this node had its current datadir, or nil.
func (s *persistentState) loss() *model.HistoryLoss {
	if loss, found := s.Losses[s.DataID]; found {
		return &loss
	}
	return nil
}

// loadState returns the Detector's saved state. If there is none that it can use, it returns an empty one, so that
// future losses are still detected.
func loadState(file *statedir.File[persistentState], log *slog.Logger) persistentState {
	saved := file.Get()
	if saved.Version != stateVersion {
		if saved.Version != 0 {
			log.Warn("the primary's saved GTID history has an unknown format; starting a new one", "version", saved.Version)
		}
		saved = persistentState{Version: stateVersion}
	}

	if saved.Losses == nil {
		saved.Losses = map[string]model.HistoryLoss{}
	}
	return saved
}

// update applies change to the Detector's persistent state, d.state. It writes the result to disk before the result
// takes effect. If only GTID sets have changed, it writes at most every saveInterval.
func (d *Detector) update(change func(*persistentState)) error {
	next := d.state
	next.Losses = maps.Clone(d.state.Losses)
	change(&next)

	for id := range next.Losses { // beyond maxLosses, forget the losses recorded for earlier datadirs
		if len(next.Losses) > maxLosses && id != next.DataID {
			delete(next.Losses, id)
		}
	}

	if next.withoutGTIDSets() != d.state.withoutGTIDSets() || time.Since(d.savedAt) >= saveInterval {
		if err := d.file.Commit(statedir.NoTimeout, func(s *persistentState) { *s = next }); err != nil {
			return fmt.Errorf("save the primary's GTID history: %w", err)
		}
		d.savedAt = time.Now()
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.state = next
	return nil
}

// withoutGTIDSets serializes the state for comparison, omitting what changes with every transaction.
func (s persistentState) withoutGTIDSets() string {
	s.LocalExecuted = ""
	s.Primary.Executed = ""

	data, err := json.Marshal(s)
	if err != nil {
		return err.Error()
	}
	return string(data)
}
