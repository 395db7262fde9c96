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

	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// idPrefixSize covers the magic number and the first event's timestamp.
const idPrefixSize = 8

// Newest returns an id for the log that is being written, which consists of its name and creation time. Names are
// reused after the logs are reset, and the time tells such logs apart.
//
// In an encrypted MySQL log, the bytes at the place of the time are constant, so the id does not tell such logs apart.
// It stays so because nodes of different releases compare these ids. [Logs.NewestUnique] has no such limit.
func (l Logs) Newest() (string, error) { return l.newest(logID) }

// NewestUnique is like [Logs.Newest], but also tells encrypted MySQL logs of the same name apart. The id is only for
// [Logs.ContinuesFrom] and [Logs.ResetSince].
func (l Logs) NewestUnique() (string, error) { return l.newest(uniqueLogID) }

// OldestUnique returns an id for the oldest log, which changes when that log is purged or the logs are reset.
func (l Logs) OldestUnique() (string, error) {
	files, err := l.files()
	if err != nil || len(files) == 0 {
		return "", cmp.Or(err, errors.New("no logs found"))
	}
	return uniqueLogID(files[0])
}

func (l Logs) newest(idOf func(path string) (string, error)) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("find the newest log: %w", err)
	}
	if len(files) == 0 {
		return "", errors.New("find the newest log: no logs found")
	}

	id, err := idOf(files[len(files)-1])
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
	return readLogID(path, func(io.ReaderAt, int64) int64 { return 0 })
}

// uniqueLogID is like logID, but takes the encrypted timestamp from an encrypted MySQL log. Each file has its own key,
// which a rotation of the master key does not change.
func uniqueLogID(path string) (string, error) { return readLogID(path, rowlog.StoredOffset) }

// readLogID returns the id of a log. storedOffset tells where in the file a position of the log is.
func readLogID(path string, storedOffset func(f io.ReaderAt, position int64) int64) (string, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	prefix := make([]byte, idPrefixSize)
	if _, err := io.ReadFull(io.NewSectionReader(f, storedOffset(f, 0), idPrefixSize), prefix); err != nil {
		return "", err
	}
	return filepath.Base(path) + "@" + hex.EncodeToString(prefix[4:]), nil
}

// ContinuesFrom reports whether the log with the id earlierLogID still exists. The id comes from an earlier call of
// [Logs.Newest], and consists of the log's name and creation time. If the log exists, the logs have not been reset
// since, and their GTIDs still identify the same transactions.
func (l Logs) ContinuesFrom(earlierLogID string) bool {
	same, err := l.hasSameLog(earlierLogID)
	return err == nil && same
}

// hasSameLog takes a log id of the form "name@timestamp", and reports whether the file with that name still has that
// id. It has another one if the logs have been reset since, and a new log has reused the name.
func (l Logs) hasSameLog(id string) (bool, error) {
	name, _, _ := strings.Cut(id, "@")
	path := filepath.Join(filepath.Dir(l.resolve(l.Basename)), name)
	current, err := logID(path)
	if err == nil && current != id {
		current, err = uniqueLogID(path)
	}
	return current == id, err
}

// ResetSince reports whether the logs are known to have been reset since earlierLogID was obtained from [Logs.Newest].
// That log's absence alone is no evidence, because it may have been purged.
func (l Logs) ResetSince(earlierLogID string) bool {
	if same, err := l.hasSameLog(earlierLogID); err == nil {
		return !same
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
