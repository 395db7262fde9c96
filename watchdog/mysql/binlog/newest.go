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

// idPrefixSize covers the magic number and the first event's timestamp.
const idPrefixSize = 8

// Newest returns an id for the log that is being written, which consists of its name and creation time. Names are
// reused after the logs are reset, and the time tells such logs apart.
func (l Logs) Newest() (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("find the newest log: %w", err)
	}
	if len(files) == 0 {
		return "", errors.New("find the newest log: no logs found")
	}

	id, err := logID(files[len(files)-1])
	if err != nil {
		return "", fmt.Errorf("inspect the newest log: %w", err)
	}
	return id, nil
}

// End returns the name and size of the newest log, as "name:size". The result changes whenever anything is written.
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

// logID returns "name@timestamp" for a log, with the bytes of its first event's timestamp in hex.
func logID(path string) (string, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	prefix := make([]byte, idPrefixSize)
	if _, err := io.ReadFull(f, prefix); err != nil {
		return "", err
	}
	return filepath.Base(path) + "@" + hex.EncodeToString(prefix[4:]), nil
}

// ContinuesFrom reports whether the log with the id earlierLogID still exists. The id comes from an earlier call of
// [Logs.Newest], and consists of the log's name and creation time. If the log exists, the logs have not been reset
// since, and their GTIDs still identify the same transactions.
func (l Logs) ContinuesFrom(earlierLogID string) bool {
	id, err := l.logIDOfSameName(earlierLogID)
	return err == nil && id == earlierLogID
}

// logIDOfSameName takes a log id of the form "name@timestamp", and returns the current id of the file with that name.
// The two ids differ if the logs have been reset since, and a new log has reused the name.
func (l Logs) logIDOfSameName(id string) (string, error) {
	name, _, _ := strings.Cut(id, "@")
	return logID(filepath.Join(filepath.Dir(l.resolve(l.Basename)), name))
}

// ResetSince reports whether the logs are known to have been reset since earlierLogID was obtained from [Logs.Newest].
// That log's absence alone is no evidence, because it may have been purged.
func (l Logs) ResetSince(earlierLogID string) bool {
	if id, err := l.logIDOfSameName(earlierLogID); err == nil {
		return id != earlierLogID
	}
	newestID, err := l.Newest()
	return err == nil && WasReset(earlierLogID, newestID)
}

// WasReset reports whether the numbering of the binary logs has restarted, as after RESET MASTER. It compares the ids
// of the logs that were in use at two times. Each id comes from [Logs.Newest], and has the form "name@timestamp".
func WasReset(earlierLogID, laterLogID string) bool {
	earlierFile, earlierTime, ok1 := strings.Cut(earlierLogID, "@")
	laterFile, laterTime, ok2 := strings.Cut(laterLogID, "@")
	earlierNumber, err1 := sequenceNumber(earlierFile)
	laterNumber, err2 := sequenceNumber(laterFile)
	if !ok1 || !ok2 || err1 != nil || err2 != nil {
		return false
	}

	baseName := func(file string) string { return strings.TrimSuffix(file, filepath.Ext(file)) }
	if baseName(earlierFile) != baseName(laterFile) {
		return false
	}
	return laterNumber < earlierNumber || laterNumber == earlierNumber && earlierTime != laterTime
}
