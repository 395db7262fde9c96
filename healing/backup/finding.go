package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"filippo.io/age"

	"resilver/watchdog/model"
)

const (
	findingPrefix = "finding-"
	// maxDetailBytes keeps a server's error message from filling the Raft document.
	maxDetailBytes = 600
)

// finding is an object in the directory of a backup or a timeline, which says what was found against it. It is in the
// store, because a restore must know it without a cluster. An operator withdraws it by deleting it.
type finding struct {
	Kind    model.FaultKind `json:"kind"`
	Segment int             `json:"segment,omitempty"` // only in a timeline
	// Summary names no table. Detail may, so it is stored as Sealed, encrypted with age, if the data is.
	Summary string `json:"summary"`
	Detail  string `json:"detail,omitempty"`
	Sealed  []byte `json:"sealed,omitempty"`

	name string // of the object, within its directory
}

// newFinding returns a finding. key tells it from others of its kind in the same directory.
func newFinding(kind model.FaultKind, key, summary, detail string) finding {
	return finding{
		Kind:    kind,
		Summary: summary,
		Detail:  strings.ToValidUTF8(detail[:min(len(detail), maxDetailBytes)], ""),
		name:    findingPrefix + string(kind) + "-" + key + ".json",
	}
}

func (f finding) fault() model.BackupFault {
	if f.Detail == "" {
		return model.BackupFault{Kind: f.Kind, Text: f.Summary}
	}
	return model.BackupFault{Kind: f.Kind, Text: f.Summary + ": " + f.Detail}
}

// driftFindings returns a finding for each drift of the backup's donor that may be in the backup.
func (b *Backup) driftFindings(evidence model.BackupEvidence) (findings []finding) {
	if b.ClusterID != evidence.ClusterID {
		return nil
	}
	began, known := model.TimeOfID(b.ID)
	if !known {
		began = b.Taken.Time
	}

	for _, d := range evidence.Drifts[b.Donor] {
		if !d.Overlaps(b.DonorClock.Convert(began), b.DonorClock.Convert(b.Taken.Time)) {
			continue
		}
		detail := ""
		if len(d.Tables) > 0 {
			detail = "doubtful tables: " + strings.Join(d.Tables, ", ")
		}
		// A drift gains tables while it lasts. The names sort so that the finding with the most is the last.
		findings = append(findings, newFinding(model.FaultDrift, fmt.Sprintf("%03d", len(d.Tables)),
			"it may have wrong rows, because its donor "+b.Donor+" was later found to differ from the primary", detail))
	}
	return findings
}

// RecordDrift writes into the store which of the backups may have their donors' drift, unless it says so already.
func RecordDrift(ctx context.Context, backups []*Backup, evidence model.BackupEvidence) (err error) {
	for _, b := range backups {
		for _, f := range b.driftFindings(evidence) {
			if b.Archive != nil && !slices.ContainsFunc(b.findings, func(stored finding) bool { return stored.name == f.name }) {
				err = errors.Join(err, b.repo.createFinding(ctx, b.dir, f, b.Archive.Encrypted))
			}
		}
	}
	return err
}

// RecordDamage writes into the store that a restore has failed on a damaged segment, or on b, so that the next restore and
// the status know. It does nothing if cause is another error. b may be nil.
func RecordDamage(ctx context.Context, b *Backup, cause error) error {
	const summary = "a restore found it damaged"
	switch damage, inArchive := errors.AsType[archiveDamage](cause); {
	case inArchive && damage.timeline != nil && !damage.isMissing:
		return damage.timeline.condemn(ctx, damage.segment, model.FaultDamaged, summary, "")
	case !inArchive && errors.Is(cause, ErrDamaged) && b != nil && b.Archive != nil:
		return b.condemn(ctx, model.FaultDamaged, summary, "")
	}
	return nil
}

// condemn stores a finding against the backup.
func (b *Backup) condemn(ctx context.Context, kind model.FaultKind, summary, detail string) error {
	return b.repo.createFinding(ctx, b.dir, newFinding(kind, "backup", summary, detail), b.Archive != nil && b.Archive.Encrypted)
}

// condemn stores a finding against a segment.
func (t *Timeline) condemn(ctx context.Context, segment int, kind model.FaultKind, summary, detail string) error {
	f := newFinding(kind, fmt.Sprintf("%0*d", segmentDigits, segment), summary, detail)
	f.Segment = segment
	return t.repo.createFinding(ctx, t.dir(), f, t.repo.Encrypts() || t.Last.Archive != nil && t.Last.Archive.Encrypted)
}

// createFinding stores f in dir, unless that has it already. If secret is set, the detail is encrypted, or else left out.
func (r *Repository) createFinding(ctx context.Context, dir string, f finding, secret bool) error {
	if secret && f.Detail != "" {
		f.Sealed, f.Detail = r.seal(f.Detail), ""
	}
	if err := r.createJSON(ctx, dir+"/"+f.name, f); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("record a finding in %s: %w", dir, err)
	}
	return nil
}

// seal encrypts text with age. It returns nil if the repository has no recipients.
func (r *Repository) seal(text string) []byte {
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, r.recipients...)
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	if err != nil || w.Close() != nil {
		return nil
	}
	return sealed.Bytes()
}

// unseal decrypts the result of seal. Without the age identity, it says so.
func (r *Repository) unseal(sealed []byte) string {
	plain, err := r.decrypt(bytes.NewReader(sealed))
	if err == nil {
		if text, err := io.ReadAll(plain); err == nil {
			return string(text)
		}
	}
	return "the details are encrypted with age"
}

// readFindings returns the findings among the objects of a directory, sorted by name. One that cannot be read still counts.
func (r *Repository) readFindings(ctx context.Context, objects contents) (findings []finding, _ error) {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(objects)), func(name string) bool { return !strings.HasPrefix(name, findingPrefix) })
	for _, name := range slices.Sorted(slices.Values(names)) {
		f, err := readOnce(r.memory, objects[name], func() (f finding, _ error) {
			err := r.readJSON(ctx, objects[name].Name, maxMarkerBytes, &f)
			return f, err
		})
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case errors.Is(err, errUnparsable), errors.Is(err, fs.ErrPermission), err == nil && f.Summary == "":
			f = finding{Kind: model.FaultTestFailed, Summary: "something was found against it, but " + name + " cannot be read"}
			// In a timeline, the name ends with the segment's number.
			f.Segment, _ = strconv.Atoi(strings.TrimSuffix(name[strings.LastIndex(name, "-")+1:], ".json"))
		case err != nil:
			return nil, err
		case f.Sealed != nil:
			f.Detail = r.unseal(f.Sealed)
		}
		f.name = name
		findings = append(findings, f)
	}
	return findings, nil
}

// withdrawFindings deletes those of dir's findings for which isRefuted holds.
func (r *Repository) withdrawFindings(ctx context.Context, dir string, findings []finding, isRefuted func(finding) bool) (err error) {
	for _, f := range findings {
		if isRefuted(f) {
			err = errors.Join(err, r.store.Delete(ctx, dir+"/"+f.name))
		}
	}
	return err
}
