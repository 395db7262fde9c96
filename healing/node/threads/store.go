package threads

import (
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/statedir"
)

// StateFile is the file in state_dir that has the records. It exists only while there are any.
const StateFile = "threads.json"

// Earlier releases wrote these files during a source change and a password change.
const (
	legacyRepointFile  = "follow.json"
	legacyPasswordFile = "threads-stopped.json"
)

const (
	// saveTimeout is how long a holder that can do without its record waits for the disk.
	saveTimeout = time.Second
	// requiredSaveTimeout is the same for the others.
	requiredSaveTimeout = 30 * time.Second
)

// Record is the part of a hold that survives a crash.
type Record struct {
	// Stopped are the threads that the holder may have stopped, and that must be started again.
	Stopped Set `json:"stopped,omitzero"`
	// Until is set if the applier may be running with an UNTIL condition.
	Until bool `json:"until,omitempty"`
	// Primary is the recorded primary when the hold was taken; empty if unknown.
	Primary string `json:"primary,omitempty"`
	// SourceChange is set in the record of [Repoint].
	SourceChange SourceChange `json:"source_change,omitzero"`
}

// SourceChange describes a change of the replication source that has not been completed.
type SourceChange struct {
	Primary string `json:"primary"`
	// Host and Port are those of the new source. Earlier releases did not record them.
	Host string `json:"host,omitempty"`
	Port int    `json:"port,omitempty"`
	// Repoint is set if a switchover or failover requested the change.
	Repoint *model.RepointOptions `json:"repoint,omitempty"`
}

// Records has at most one record for each holder.
type Records map[Holder]Record

// Store keeps the records across restarts of the sidecar.
type Store interface {
	// Load returns all records that can be read, even with an error.
	Load() (Records, error)
	Save(Records) error
}

// StateDir is a [Store] in a directory.
type StateDir string

func (d StateDir) path(name string) string { return filepath.Join(string(d), name) }

// Load implements [Store]. It includes the files of earlier releases.
func (d StateDir) Load() (Records, error) {
	records := Records{}

	var change SourceChange
	found, repointErr := statedir.Load(d.path(legacyRepointFile), &change)
	if found && repointErr == nil {
		records[Repoint] = Record{SourceChange: change}
	}

	var applier bool
	found, passwordErr := statedir.Load(d.path(legacyPasswordFile), &applier)
	if found && passwordErr == nil {
		records[Password] = Record{Stopped: Set{Receiver: true, Applier: applier}}
	}

	var saved Records
	_, err := statedir.Load(d.path(StateFile), &saved)
	maps.Copy(records, saved)
	return records, errors.Join(repointErr, passwordErr, err)
}

// Save implements [Store]. It replaces the files of earlier releases.
func (d StateDir) Save(records Records) (err error) {
	if len(records) == 0 {
		err = statedir.Remove(d.path(StateFile))
	} else {
		err = statedir.Store(d.path(StateFile), records)
	}
	if err != nil {
		return err
	}
	return errors.Join(statedir.Remove(d.path(legacyRepointFile)), statedir.Remove(d.path(legacyPasswordFile)))
}

func loadRecords(store Store, log *slog.Logger) Records {
	saved, err := store.Load()
	if err != nil {
		log.Warn("cannot read which replication threads resilver had stopped; check `resilver status` for stopped threads", "error", err)
	}

	records := Records{}
	maps.Copy(records, saved)
	return records
}

// update changes the records under o.mu, and saves them. If that fails, the change still applies in this process, and
// [Owner.Run] saves it later.
func (o *Owner) update(change func(Records)) { _ = o.updateWithin(saveTimeout, change) }

// updateWithin is [Owner.update] with a timeout for the write, and returns the write's error.
func (o *Owner) updateWithin(timeout time.Duration, change func(Records)) error {
	o.mu.Lock()
	before := maps.Clone(o.records)
	change(o.records)
	o.unsaved = o.unsaved || !maps.Equal(before, o.records)
	unsaved := o.unsaved
	o.mu.Unlock()

	if !unsaved {
		return nil
	}
	return o.writes.Write(timeout, o.save)
}

func (o *Owner) save() error {
	records := o.snapshot()
	err := o.opts.Store.Save(records)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.unsaved = err != nil || !maps.Equal(records, o.records)
	return err
}

func (o *Owner) snapshot() Records {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.records)
}

// add merges addition into the holder's record. An existing record keeps its primary.
func (r Records) add(holder Holder, addition Record) {
	record, exists := r[holder]
	if !exists {
		record.Primary = addition.Primary
	}
	if addition.SourceChange.Primary != "" {
		record.SourceChange = addition.SourceChange
	}
	record.Stopped = record.Stopped.union(addition.Stopped)
	record.Until = record.Until || addition.Until
	r[holder] = record
}
