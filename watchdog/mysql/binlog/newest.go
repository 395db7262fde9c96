package binlog

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"resilver/watchdog/sys/safefile"
)

// idPrefixSize is the first event's time and the magic number before it.
const idPrefixSize = 8

// Newest names the log that is written now, and when it was begun: by both it is
// seen that logs were removed and are numbered anew.
func (l Logs) Newest() (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("find the newest log: %w", err)
	}
	if len(files) == 0 {
		return "", errors.New("find the newest log: no logs found")
	}
	newest, err := logID(files[len(files)-1])
	if err != nil {
		return "", fmt.Errorf("inspect the newest log: %w", err)
	}
	return newest, nil
}

// End returns the name and size of the newest log. It changes whenever anything is written.
func (l Logs) End() (string, error) {
	files, err := l.files()
	if err != nil || len(files) == 0 {
		return "", cmp.Or(err, errors.New("no logs found"))
	}
	info, err := os.Stat(files[len(files)-1])
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s:%d", info.Name(), info.Size()), nil
}

func logID(path string) (string, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	head := make([]byte, idPrefixSize)
	if _, err := io.ReadFull(f, head); err != nil {
		return "", err
	}
	return filepath.Base(path) + "@" + hex.EncodeToString(head[4:]), nil
}

// ContinuesFrom says that a log that was the newest is still there, so that the logs
// were not reset since: a transaction is what it was then.
func (l Logs) ContinuesFrom(newest string) bool {
	name, _, _ := strings.Cut(newest, "@")
	is, err := logID(filepath.Join(filepath.Dir(l.resolve(l.Basename)), name))
	return err == nil && is == newest
}

// ResetSince says that the logs are known to have been reset since one was the newest. That it has
// expired does not say so.
func (l Logs) ResetSince(newest string) bool {
	name, _, _ := strings.Cut(newest, "@")
	if is, err := logID(filepath.Join(filepath.Dir(l.resolve(l.Basename)), name)); err == nil {
		return is != newest
	}
	now, err := l.Newest()
	return err == nil && WasReset(newest, now)
}

// WasReset says that logs were numbered anew between two answers of Newest.
func WasReset(was, now string) bool {
	wasFile, wasBegun, ok1 := strings.Cut(was, "@")
	nowFile, nowBegun, ok2 := strings.Cut(now, "@")
	before, err1 := sequenceNumber(wasFile)
	after, err2 := sequenceNumber(nowFile)
	if !ok1 || !ok2 || err1 != nil || err2 != nil || strings.TrimSuffix(wasFile, filepath.Ext(wasFile)) != strings.TrimSuffix(nowFile, filepath.Ext(nowFile)) {
		return false
	}
	return after < before || after == before && wasBegun != nowBegun
}
