package fence

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"sync"

	"resilver/watchdog/state"
)

// SkippedAcks remembers whether MariaDB has answered OK to commits that no replica is known to have.
//
// KILL QUERY ends a commit's wait for semi-sync, and the commit succeeds. Any account may kill its own statements, and
// drivers do so on a query timeout. The only trace is a status counter, which is gone once fencing has killed mysqld.
// Both holders therefore save it in one record, which also survives a reboot.
type SkippedAcks struct {
	Store FileStore
	// ReadCounters returns the server's current counts of acknowledged and unacknowledged commits.
	ReadCounters func(context.Context) (state.SemiSync, error)

	updating sync.Mutex
}

// ackRecord holds the server's counters as of the last change of Unacknowledged. The field order is the file format.
type ackRecord struct {
	Acknowledged   int64
	Unacknowledged int64
	Outstanding    bool
}

// ackRecordOffset is the record's place in the slots file, which can be written on a full disk.
const ackRecordOffset = drainedOffset + slotSize

func (r ackRecord) next(counters state.SemiSync) ackRecord {
	now := ackRecord{Acknowledged: int64(counters.Acknowledged), Unacknowledged: int64(counters.Unacknowledged)}
	if now.Unacknowledged != r.Unacknowledged {
		// A restart or FLUSH STATUS resets the counters, which settles nothing.
		now.Outstanding = r.Outstanding || now.Unacknowledged > 0
		return now
	}

	// A replica that acknowledges a commit has all earlier ones too.
	if now.Acknowledged > r.Acknowledged {
		r.Outstanding = false
	}
	return r
}

// afterBarrier settles the commits that the counters include. A probe may have counted more meanwhile.
func (r ackRecord) afterBarrier(counters state.SemiSync) ackRecord {
	covered := int64(counters.Unacknowledged)
	if r.Unacknowledged > covered || r.Unacknowledged == covered && !r.Outstanding {
		return r
	}
	return ackRecord{Acknowledged: int64(counters.Acknowledged), Unacknowledged: covered}
}

// Outstanding reports whether a commit has skipped its acknowledgement, and no replica is known to have received it.
func (s *SkippedAcks) Outstanding() (bool, error) {
	record, err := s.load()
	return record.Outstanding, err
}

func (s *SkippedAcks) load() (record ackRecord, err error) {
	file, err := s.Store.openSlots(os.O_RDONLY)
	if errors.Is(err, os.ErrNotExist) {
		return record, nil
	}
	if err != nil {
		return record, err
	}
	defer func() { _ = file.Close() }()

	err = binary.Read(io.NewSectionReader(file, ackRecordOffset, slotSize), binary.BigEndian, &record)
	if errors.Is(err, io.EOF) { // never written
		return record, nil
	}
	return record, err
}

// update writes to the disk only if the record changes.
func (s *SkippedAcks) update(change func(ackRecord) ackRecord) error {
	record, err := s.load()
	next := change(record)
	if err != nil || next == record {
		return err
	}

	file, err := s.Store.openSlots(os.O_WRONLY | os.O_CREATE)
	if err != nil {
		return err
	}
	err = binary.Write(io.NewOffsetWriter(file, ackRecordOffset), binary.BigEndian, next)
	return errors.Join(err, file.Sync(), file.Close())
}

// noteCounters saves a probe's counters in the background, because a hung disk must not delay the probes. If an update
// is still running, the next probe makes up for this one.
func (h *LeaseHolder) noteCounters(counters state.SemiSync) {
	skipped := h.opts.SkippedAcks
	if skipped == nil || !skipped.updating.TryLock() {
		return
	}

	h.tasks.Go(func() {
		defer skipped.updating.Unlock()
		h.saveCounters(counters)
	})
}

// noteFinalCounters covers the time between the last probe and the kill of mysqld. ctx ends when the kill is due.
func (h *LeaseHolder) noteFinalCounters(ctx context.Context, lease *LeaseConfig) {
	skipped := h.opts.SkippedAcks
	if skipped == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, lease.interval()/2)
	defer cancel()
	h.tasks.Go(func() {
		counters, err := skipped.ReadCounters(ctx)
		cancel()
		if err != nil {
			h.opts.Logger.Debug("cannot read the semi-sync counters while fencing", "error", err)
			return
		}
		if h.drained(lease) { // its commits answer no client
			return
		}

		skipped.updating.Lock()
		defer skipped.updating.Unlock()
		h.saveCounters(counters)
	})
	<-ctx.Done()
}

func (h *LeaseHolder) saveCounters(counters state.SemiSync) {
	h.saveAckRecord(func(r ackRecord) ackRecord { return r.next(counters) })
}

func (h *LeaseHolder) saveAckRecord(change func(ackRecord) ackRecord) {
	if err := h.opts.SkippedAcks.update(change); err != nil {
		h.opts.Logger.Warn("cannot record whether commits have skipped their semi-sync acknowledgement", "error", err)
	}
}
