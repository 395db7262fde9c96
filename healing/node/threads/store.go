package threads

import (
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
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
	// Until is set if the applier may be running, but is bound to stop: it has an UNTIL condition, or is rolling back.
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
	// Settings are the replica's settings, such as its delay, which the change removes and then sets again. They are
	// stored without passwords. Settings is nil if the server had no source, and in the records of earlier releases.
	Settings *mysql.SourceConfig `json:"settings,omitempty"`
	// Abandoned means that the change is not retried, and is only kept for the replica's settings.
	Abandoned bool `json:"abandoned,omitempty"`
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

// Load reads the records of stopped replication threads and source changes from the directory, including those in the
// files of earlier releases. It returns all records that can be read, even with an error.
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

// Save writes records to [StateFile]. They say which operations have stopped replication threads or begun to change the
// replication source. If there are none, Save removes the file. It then removes the files in which earlier resilver
// releases kept such records.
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

// loadRecords returns the saved records of stopped replication threads, and never nil. It logs an error of the store,
// and returns the records that could be read.
func loadRecords(store Store, log *slog.Logger) Records {
	saved, err := store.Load()
	if err != nil {
		log.Warn("cannot read which replication threads resilver had stopped; check `resilver status` for stopped threads", "error", err)
	}

	records := Records{}
	maps.Copy(records, saved)
	return records
}

// update changes the records of stopped replication threads under o.mu, and saves them. If the write fails, the change
// still applies in memory, and [Owner.Run] saves it later.
func (o *Owner) update(change func(Records)) { _ = o.updateWithin(saveTimeout, change) }

// updateWithin changes the records of stopped replication threads under o.mu, and saves them if they differ from those
// on disk. It waits for at most timeout for the write, and returns the write's error. The change applies in memory in
// any case.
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

// save writes the records of what operations have changed in replication to the store. It sets o.unsaved if the write
// fails, or if the records have changed meanwhile.
func (o *Owner) save() error {
	records := o.copyRecords()
	err := o.opts.Store.Save(records)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.unsaved = err != nil || !maps.Equal(records, o.records)
	return err
}

// copyRecords returns a copy of the records of what each operation has changed in replication.
func (o *Owner) copyRecords() Records {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.records)
}

// add merges addition into the record of what one operation (holder) has changed in replication. It creates the record
// if it is missing. An existing record keeps its Primary field.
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
