package binlog

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path/filepath"

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Fingerprint identifies one transaction by its place in the binary logs and by its bytes. Unlike a
// GTID, it does not match another transaction after the logs were reset or truncated by a crash.
type Fingerprint struct {
	GTID   string `json:"gtid"`
	File   string `json:"file"` // without its directory
	Offset int64  `json:"at"`
	Length int64  `json:"length"`
	SHA256 string `json:"sha256"`
}

// FingerprintOf returns a transaction's place in the binary logs and a hash of its bytes. Unlike a GTID, these do not
// match another transaction after the logs were reset.
func FingerprintOf(t Transaction) (Fingerprint, error) {
	part := t.Events[0]
	sum, err := digestOf(part)
	return Fingerprint{GTID: t.GTID, File: filepath.Base(part.File), Offset: part.Offset, Length: part.Length, SHA256: sum}, err
}

// Matches reports whether the logs still hold the transaction that f identifies by its file, byte range and SHA-256.
// The bytes in that range must have that hash. purged is true if the file no longer exists.
func (l Logs) Matches(f Fingerprint) (matches, purged bool, err error) {
	sum, err := digestOf(FileRange{File: filepath.Join(filepath.Dir(l.resolve(l.Basename)), f.File), Offset: f.Offset, Length: f.Length})
	if errors.Is(err, fs.ErrNotExist) {
		return false, true, nil
	}
	return err == nil && sum == f.SHA256, false, err
}

// digestOf returns the SHA-256 of a byte range of a log, in hex. It hashes the bytes as they are stored, so it needs no
// server for an encrypted log. A key rotation does not change them.
func digestOf(p FileRange) (string, error) {
	f, err := safefile.Open(p.File)
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, rowlog.StoredOffset(f, p.Offset), p.Length)); err != nil {
		return "", err
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

var errStopReading = errors.New("the wanted event was read")

// Purged returns the set of all transactions before the oldest log. It reads only that log's first events.
func (l Logs) Purged(ctx context.Context) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("list logs: %w", err)
	}
	if len(files) == 0 {
		return "", errors.New("list logs: no logs found")
	}
	return readPreviousGTIDs(l.opener(ctx), files[0])
}

// readPreviousGTIDs returns the set of all transactions before a log, which is recorded at its beginning.
func readPreviousGTIDs(o opener, path string) (string, error) {
	set, ok := "", false
	_, err := walk(o, path, false, math.MaxInt64, func(e event) error {
		if e.kind != rowlog.PreviousGTIDsEvent && e.kind != rowlog.GTIDListEvent {
			return nil
		}
		set, ok = parsePreviousGTIDs(e)
		return errStopReading
	})
	switch {
	case err != nil && !errors.Is(err, errStopReading):
		return "", err
	case !ok:
		return "", fmt.Errorf("%s does not begin with a GTID set", path)
	}
	return set, nil
}
