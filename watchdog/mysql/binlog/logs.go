package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/safefile"
)

// Logs are the binary logs of a server, or the relay logs of one channel.
type Logs struct {
	Datadir  string // relative paths start here
	Basename string // path of the files without their number
	Index    string // path of the index file
	Relay    bool
	Server   rowlog.Server // decrypts encrypted logs; if it is nil, reading one fails with rowlog.ErrEncrypted
}

// Through returns the same binary logs, of which the encrypted ones are read through server.
func (l Logs) Through(server rowlog.Server) Logs {
	l.Server = server
	return l
}

// LogsOf returns the logs that the server variables KIND_basename and KIND_index name, where kind is "log_bin" or
// "relay_log".
func LogsOf(datadir string, paths map[string]string, kind string, relay bool) Logs {
	base, index := paths[kind+"_basename"], paths[kind+"_index"]
	if index == "" {
		index = base + ".index"
	}
	return Logs{Datadir: datadir, Basename: base, Index: index, Relay: relay}
}

// GTIDs returns the set of all transactions in the logs and before them. It reads the files from the newest backwards,
// and stops at the first one that records the GTIDs that precede it. MariaDB's relay logs have no such record, so all
// of them are read. For other logs, finding no such record is an error.
func (l Logs) GTIDs(ctx context.Context, flavor string) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("list logs: %w", err)
	}

	var logged gtidset.Builder
	var next *fileSummary
	for _, path := range slices.Backward(files) {
		var parseErr error
		summary, err := summarizeFile(l.opener(ctx), path, l.Relay, next, func(text string) bool {
			gtid, err := gtidset.ParseGTID(text)
			parseErr = cmp.Or(parseErr, err)
			logged.Add(gtid)
			return false // a log may have millions of transactions, too many to keep individually
		})
		if err := cmp.Or(err, parseErr, ctx.Err()); err != nil {
			return "", err
		}

		if summary.previousGTIDs != nil {
			return gtidset.Union(logged.Set().String(), *summary.previousGTIDs)
		}
		next = &summary
	}

	if flavor != "mariadb" || !l.Relay {
		return "", fmt.Errorf("read the logs in %s: none begins with the GTID set of the previous logs", l.Index)
	}
	return logged.Set().String(), nil
}

// maxIndexBytes limits the size of an index file.
const maxIndexBytes = 64 << 20

// files returns the paths of the logs, oldest first. It includes files with a higher number than the last in the index,
// because the server may have crashed before listing them.
func (l Logs) files() ([]string, error) {
	index, err := safefile.ReadFile(l.resolve(l.Index), maxIndexBytes)
	if err != nil {
		return nil, err
	}

	var listed []string
	for line := range strings.Lines(string(index)) {
		if line = strings.TrimSpace(line); line != "" {
			listed = append(listed, l.resolve(line))
		}
	}

	var last uint64
	if len(listed) > 0 {
		if last, err = sequenceNumber(listed[len(listed)-1]); err != nil {
			return nil, err
		}
	}
	unlisted, err := l.filesAfter(last)
	if err != nil {
		return nil, err
	}
	return append(listed, unlisted...), nil
}

// filesAfter returns the logs in the directory whose sequence number exceeds last, oldest first.
func (l Logs) filesAfter(last uint64) ([]string, error) {
	base := l.resolve(l.Basename)
	entries, err := os.ReadDir(filepath.Dir(base))
	if err != nil {
		return nil, err
	}

	var paths []string
	for _, entry := range entries {
		path := filepath.Join(filepath.Dir(base), entry.Name())
		digits, hasBase := strings.CutPrefix(path, base+".")
		if n, err := strconv.ParseUint(digits, 10, 64); hasBase && err == nil && n > last {
			paths = append(paths, path)
		}
	}

	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b)) })
	return paths, nil
}

// resolve makes a path absolute, relative to the datadir.
func (l Logs) resolve(path string) string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(l.Datadir, path)
	}
	return filepath.Clean(path)
}

func sequenceNumber(path string) (uint64, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(filepath.Ext(path), "."), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("log file name %s has no sequence number", path)
	}
	return n, nil
}

// Channels returns the relay logs of each replication channel that has an index file. l describes the relay logs of the
// default channel. The files of a named channel have "-NAME" appended to that base name.
func Channels(l Logs) ([]Logs, error) {
	namedIndexes, err := filepath.Glob(quote.Glob(l.resolve(l.Basename)) + "-*.index")
	if err != nil {
		return nil, err
	}

	channels := []Logs{}
	if _, err := os.Stat(l.resolve(l.Index)); err == nil {
		channels = append(channels, l)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, index := range namedIndexes {
		if index != l.resolve(l.Index) {
			channels = append(channels, Logs{Datadir: l.Datadir, Index: index, Basename: strings.TrimSuffix(index, ".index"), Relay: true})
		}
	}
	return channels, nil
}
