package archiver

import (
	"context"
	"errors"
	"time"
)

// Two nodes can write the same segment: a former primary's request may arrive late, and several replicas supply at once.
// Only a conditional write decides between them without Raft.
const (
	noConditionalWrites = "the server of backup.store has no conditional writes (If-None-Match), so one node could overwrite another's segment"
	overwriteFix        = "Fix: use a store that has them, such as Amazon S3, MinIO or a shared directory, or set `backup.archive_binlogs: false`; full backups work here"
	// probeInterval is how soon a change of the server is noticed.
	probeInterval = time.Hour
)

// storeProbe is the last answer to whether a store overwrites objects.
type storeProbe struct {
	store      string
	at         time.Time
	overwrites bool
}

// probeStore finds out whether the store overwrites objects, unless that is known from a recent probe.
func (a *Archiver) probeStore(ctx context.Context) error {
	cfg := a.opts.Config()
	place := cfg.Store + " " + cfg.S3.Endpoint
	if a.probed.store == place && time.Since(a.probed.at) < probeInterval {
		return nil
	}

	// The probe also needs permissions that the archiver does not.
	result, err := a.probe(a.repo, ctx)
	if !result.Written {
		return err
	}
	a.probed = storeProbe{store: place, at: time.Now(), overwrites: result.Overwrites}
	return nil
}

// refuseNewArchive fails if the store overwrites objects, and has no timeline of the cluster. An existing archive goes on,
// because ending it would lose more than a late request can.
func (a *Archiver) refuseNewArchive() error {
	if a.probed.overwrites && a.timeline == nil {
		return errors.New(noConditionalWrites + ", and resilver starts no archive there. " + overwriteFix)
	}
	return nil
}
