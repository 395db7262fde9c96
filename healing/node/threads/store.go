package threads

import (
	"errors"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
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

// importLegacyRecords adds the records that earlier releases kept in separate files, during a source change and a
// password change. updateWithin removes those files.
func (o *Owner) importLegacyRecords() {
	records := Records{}
	if file := o.legacyRepoint; file.Exists() && file.Err() == nil {
		records[Repoint] = Record{SourceChange: file.Get()}
	}
	if file := o.legacyPassword; file.Exists() && file.Err() == nil {
		records[Password] = Record{Stopped: Set{Receiver: true, Applier: file.Get()}}
	}

	if len(records) > 0 {
		maps.Copy(records, o.records.Get())
		o.records.Set(records)
	}
}

// update changes the records of stopped replication threads, and saves them. If the write fails, the change still
// applies in memory, and [Owner.Run] saves it later.
func (o *Owner) update(change func(Records)) { _ = o.updateWithin(saveTimeout, change) }

// updateWithin changes the records of stopped replication threads, and saves them if they differ from those on disk. It
// waits for at most timeout for each write, and returns its error. The change applies in memory in any case.
func (o *Owner) updateWithin(timeout time.Duration, change func(Records)) error {
	err := o.records.Commit(timeout, func(r *Records) {
		if *r == nil {
			*r = Records{}
		}
		change(*r)
	})
	if err != nil {
		return err
	}

	// The files of earlier releases are removed only once their records are saved.
	return errors.Join(
		o.legacyRepoint.Commit(timeout, func(c *SourceChange) { *c = SourceChange{} }),
		o.legacyPassword.Commit(timeout, func(applier *bool) { *applier = false }))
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
