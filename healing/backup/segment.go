package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"

	"github.com/klauspost/compress/zstd"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

const (
	segmentDigits       = 9
	segmentSuffix       = ".binlog.zst"
	maxSegmentJSONBytes = 16 << 20
)

// Segment describes the next transactions of a timeline. It is stored in plain text, and so names no schema or table.
type Segment struct {
	Number int         `json:"number"`
	Node   string      `json:"node"` // wrote the segment
	Before gtidset.Set `json:"gtids_before"`
	After  gtidset.Set `json:"gtids_after"`
	// Until is a time before which every committed transaction is in this segment or an earlier one. From is the Until of
	// the previous segment.
	From         state.Stamp `json:"from"`
	Until        state.Stamp `json:"until"`
	Transactions int         `json:"transactions"`
	Bytes        int64       `json:"bytes"` // of the transactions, uncompressed
	// Commits says when the transactions were committed, in their order. The times never go back within a timeline.
	Commits []Commits `json:"commits,omitempty"`
	// Gapless means that the writer has checked that no transaction is missing before any of these. 0.6 did not.
	Gapless bool `json:"gapless,omitempty"`
	// TemporaryTables means that a transaction creates a temporary table.
	TemporaryTables bool     `json:"temporary_tables,omitempty"`
	Archive         *Archive `json:"archive"`
	// Checkpoint lets the primary verify that its binary log still has what it has archived.
	Checkpoint *Checkpoint `json:"checkpoint,omitempty"`
	// Origin lets the timeline outlive its timeline.json. 0.6 did not store it.
	Origin *TimelineOrigin `json:"timeline,omitempty"`
}

// storedSegment is the content of a segment's description.
type storedSegment struct {
	Segment
	// Checksum covers the timeline's directory and this JSON, without spaces and with an empty checksum. A changed digit
	// could otherwise move the target of a restore.
	Checksum string `json:"checksum"`
}

// checksum returns the right checksum of a description, which contains the given one.
func (t *Timeline) checksum(description []byte, contained string) string {
	var compact bytes.Buffer
	_ = json.Compact(&compact, description) // invalid JSON gets a wrong checksum
	covered := bytes.Replace(compact.Bytes(), []byte(`"checksum":"`+contained+`"`), []byte(`"checksum":""`), 1)
	sum := sha256.New()
	sum.Write([]byte(t.dir()))
	sum.Write(covered)
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// Commits counts the transactions that were committed in one second.
type Commits struct {
	Second int64 `json:"second"` // Unix time
	Count  int   `json:"count"`
}

// Checkpoint identifies the last transaction that a primary has archived from its own binary log.
type Checkpoint struct {
	Node string `json:"node"`
	// PrimarySince is when the node became the primary. Once it has been a replica, it may have other logs.
	PrimarySince state.Stamp        `json:"primary_since"`
	Transaction  binlog.Fingerprint `json:"transaction"`
}

// CountBefore returns how many of the segment's transactions were committed before t, which is a whole second.
func (s *Segment) CountBefore(t time.Time) (count int) {
	for _, commits := range s.Commits {
		if commits.Second < t.Unix() {
			count += commits.Count
		}
	}
	return count
}

// CommitTime returns the second in which the segment's transaction with this index was committed.
func (s *Segment) CommitTime(index int) time.Time {
	for _, commits := range s.Commits {
		if index -= commits.Count; index < 0 {
			return time.Unix(commits.Second, 0)
		}
	}
	return s.Until.Time
}

func (t *Timeline) segmentJSON(number int) string { return segmentJSON(t.dir(), number) }

// segmentName names a segment in messages.
func (t *Timeline) segmentName(number int) string {
	return fmt.Sprintf("segment %d in %s", number, t.Location())
}

// archiveDamage is an error in the binary log archive. It is also [ErrDamaged].
type archiveDamage struct {
	error
	timeline  *Timeline // nil if it is in no one segment
	segment   int
	isMissing bool // which a listing shows, so that it needs no finding
}

func (archiveDamage) Is(target error) bool { return target == ErrDamaged }

func (t *Timeline) missingError(number int) error {
	return archiveDamage{fmt.Errorf("%s is missing", t.segmentName(number)), t, number, true}
}

func (t *Timeline) damagedError(number int, format string, args ...any) error {
	return archiveDamage{fmt.Errorf("%s is damaged: %s", t.segmentName(number), fmt.Sprintf(format, args...)), t, number, false}
}

func (t *Timeline) findingError(f finding) error {
	return archiveDamage{fmt.Errorf("%s: %s", t.segmentName(f.Segment), f.fault().Text), t, f.Segment, false}
}

// Segment reads the description of a segment. The error is [ErrDamaged] if it is missing or invalid.
func (t *Timeline) Segment(ctx context.Context, number int) (Segment, error) {
	s, err := t.readSegment(ctx, number)
	if errors.Is(err, fs.ErrNotExist) {
		return s, t.missingError(number)
	}
	return s, err
}

func (t *Timeline) readSegment(ctx context.Context, number int) (Segment, error) {
	var description json.RawMessage
	err := t.repo.readJSON(ctx, t.segmentJSON(number), maxSegmentJSONBytes, &description)
	if err != nil && !errors.Is(err, errUnparsable) {
		return Segment{}, err
	}
	// The checksum comes first, because a stray file could decode to a huge value.
	var stored struct {
		Checksum string `json:"checksum"`
	}
	var s Segment
	if err != nil || json.Unmarshal(description, &stored) != nil || stored.Checksum != t.checksum(description, stored.Checksum) ||
		json.Unmarshal(description, &s) != nil {
		return Segment{}, t.damagedError(number, "its description does not match its checksum")
	}

	counted := 0
	for _, commits := range s.Commits {
		counted += commits.Count
	}
	if s.Number != number || s.Until.IsZero() || counted != s.Transactions || s.Archive == nil || path.Base(s.Archive.Name) != s.Archive.Name {
		return s, t.damagedError(number, "its description is inconsistent")
	}
	return s, nil
}

// Refresh moves Last to the newest segment, which another node may have written. Unlike a listing, it costs little. The
// error is [ErrDamaged] if Last is gone, as it is from an unmounted store.
func (t *Timeline) Refresh(ctx context.Context) error {
	if t.hasHole {
		return nil
	}
	if t.Last.Number > 0 {
		// On a store without conditional writes, a late request may have replaced it.
		stored, err := t.Segment(ctx, t.Last.Number)
		if err != nil {
			return err
		}
		t.Last = stored
	}
	for {
		next, err := t.readSegment(ctx, t.Last.Number+1)
		if errors.Is(err, fs.ErrNotExist) {
			return t.endAtSkippedNumber(ctx)
		}
		if err != nil {
			return err
		}
		t.Last = next
	}
}

// Append stores the segment that follows Last. write yields its transactions as a binary log. Append fills in the number,
// Before, From, Origin and Archive. The error is fs.ErrExist if another writer was first.
func (t *Timeline) Append(ctx context.Context, s Segment, write func(io.Writer) error) (err error) {
	r := t.repo
	s.Number, s.Before, s.From = t.Last.Number+1, t.Last.After, t.Last.Until
	s.Origin = &TimelineOrigin{Cluster: t.Cluster, Started: t.Started, History: t.History}

	name := fmt.Sprintf("%0*d-%s%s", segmentDigits, s.Number, rand.Text()[:8], segmentSuffix)
	if r.Encrypts() {
		name += ".age"
	}
	s.Archive, err = r.createArchive(ctx, t.dir(), name, s.Bytes+s.Bytes/100+1<<20, func(_ context.Context, w io.Writer) error {
		return r.compress(w, 1, write)
	})
	if err != nil {
		return err
	}

	// After any other error the description may exist. If not, the transactions stay until their number expires.
	if err = t.describe(ctx, s); errors.Is(err, fs.ErrExist) {
		// A repeated request finds its own first attempt.
		if stored, readErr := t.Segment(ctx, s.Number); readErr == nil && stored.Archive.Name != name {
			_ = r.store.Delete(ctx, t.dir()+"/"+name)
		}
	}
	if err == nil {
		t.Last = s
	}
	return err
}

// describe stores the description of a segment, which adds it to the timeline.
func (t *Timeline) describe(ctx context.Context, s Segment) error {
	description, err := json.Marshal(storedSegment{Segment: s})
	if err != nil {
		return err
	}
	return t.repo.createJSON(ctx, t.segmentJSON(s.Number), storedSegment{s, t.checksum(description, "")})
}

// RemoveUnfinished removes what killed uploads have left. Uploads that are still running fail.
func (t *Timeline) RemoveUnfinished(ctx context.Context) error {
	return t.repo.store.DeleteUnfinished(ctx, t.dir())
}

// Read calls use with the segment's binary log, and then verifies its checksum. So what use has read is valid only if the
// result is nil. The error is [ErrDamaged] if the object is missing or damaged, and [ErrIdentity] without the key.
func (t *Timeline) Read(ctx context.Context, s Segment, use func(log io.Reader) error) error {
	var useErr error
	err := t.repo.readArchive(ctx, t.dir(), s.Archive, func(compressed io.Reader, stored *hashingReader) error {
		decoder, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
		if err != nil {
			return err
		}
		defer decoder.Close()

		// use cannot tell damage from its own failures, such as a full disk. The checksum can.
		useErr = use(decoder)
		if _, err := io.Copy(io.Discard, stored); err != nil {
			return err
		}
		if stored.checksum() != s.Archive.SHA256 {
			return readError{errors.New("its checksum is wrong")}
		}
		return nil
	})

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return t.missingError(s.Number)
	case errors.Is(err, ErrDamaged), errors.Is(err, ErrIdentity) && errors.Is(t.repo.checkStored(ctx, t.dir(), s.Archive, nil), ErrDamaged): // no identity fits a damaged header
		return t.damagedError(s.Number, "%s does not match its checksum", s.Archive.Name)
	case err == nil:
		err = useErr
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", t.segmentName(s.Number), err)
	}
	return nil
}
